//! Requests ranges of files from a datastore's HTTP interface.

use std::ops::Range;

use novacron_model::text::excerpt;
use novacron_model::{Error, Result};
use reqwest::header::{COOKIE, RANGE};
use reqwest::{Response, StatusCode, Url};

use crate::soap::{Client, transport_error};

/// The status for a file that a running VM has locked.
pub(super) const LOCKED: StatusCode = StatusCode::INTERNAL_SERVER_ERROR;
pub(super) const FIRST_BYTE: Range<u64> = 0..1;
pub(super) const OVA_HINT: &str =
    "export the VM as an OVA with vSphere's tools, and import that file";

/// The URL of a file on `server`. An ESXi host needs no datacenter.
pub(super) fn file_url(server: &Url, datacenter: Option<&str>, datastore: &str, path: &str) -> Url {
    let mut url = server.clone();
    if let Ok(mut segments) = url.path_segments_mut() {
        segments.clear().push("folder").extend(path.split('/'));
    }

    if let Some(datacenter) = datacenter {
        url.query_pairs_mut().append_pair("dcPath", datacenter);
    }
    url.query_pairs_mut().append_pair("dsName", datastore);
    url
}

/// Requests a range in the client's session, or in a new one if that has expired.
pub(super) async fn request(client: &Client, url: &Url, range: &Range<u64>) -> Result<Response> {
    let session = client.session().await?;
    let response = send(&client.http, url, &session.cookie, range).await?;
    if response.status() != StatusCode::UNAUTHORIZED {
        return Ok(response);
    }

    client.forget(&session).await;
    let session = client.session().await?;
    send(&client.http, url, &session.cookie, range).await
}

pub(super) async fn send(
    http: &reqwest::Client,
    url: &Url,
    cookie: &str,
    range: &Range<u64>,
) -> Result<Response> {
    let bytes = format!("bytes={}-{}", range.start, range.end - 1);
    let request = http.get(url.clone()).header(RANGE, bytes).header(COOKIE, cookie);
    request.send().await.map_err(transport_error)
}

/// The error for a response that does not have the requested range.
pub(super) fn status_error(path: &str, status: StatusCode) -> Error {
    let message = format!("the download of a part of \"{}\" returned {status}", excerpt(path));
    match status {
        _ if status.is_server_error() => Error::unavailable(message),
        StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => Error::conflict(message)
            .hint("the hypervisor's user needs the privilege Datastore.FileManagement"),
        _ => Error::conflict(message).hint(OVA_HINT),
    }
}
