//! Requests a datastore's file from an ESXi host, so that vCenter need not relay the data.

use std::ops::Range;

use novacron_model::Result;
use reqwest::{Response, Url};

use super::datastore::{file_url, send};
use super::lease::pinned;
use crate::objects::HOST;
use crate::soap::{Client, http_client};
use crate::xml::tag;

pub(super) struct HostFile {
    /// Accepts only the certificate that vCenter knows for the host.
    http: reqwest::Client,
    url: Url,
}

impl HostFile {
    /// `None` if the server is the host itself, or does not tell its address and its certificate.
    pub async fn locate(
        client: &Client,
        host: &str,
        datastore: &str,
        path: &str,
    ) -> Result<Option<Self>> {
        if !client.session().await?.is_vcenter() {
            return Ok(None);
        }

        let mut host = client.get(HOST, host, &["summary.config"]).await?;
        let config = host.values.remove("summary.config").unwrap_or_default();
        let thumbprint = config.text_at("sslThumbprint");
        if thumbprint.is_empty() {
            return Ok(None);
        }

        let address = format!("https://{}:{}", config.text_at("name"), config.text_at("port"));
        let Ok(server) = Url::parse(&address) else { return Ok(None) };
        let http = http_client(pinned(thumbprint)?)?;
        Ok(Some(Self { http, url: file_url(&server, None, datastore, path) }))
    }

    /// The host gets a ticket for this one request, and never the session or the password.
    pub async fn request(&self, client: &Client, range: &Range<u64>) -> Result<Response> {
        let this = client.session().await?.this("sessionManager");
        let spec = [tag("method", "httpGet"), tag("url", &self.url)].concat();
        let arguments =
            format!("{this}<spec xsi:type=\"SessionManagerHttpServiceRequestSpec\">{spec}</spec>");
        let ticket = client.call("AcquireGenericServiceTicket", &arguments).await?;

        let cookie = format!("vmware_cgi_ticket={}", ticket.text_at("returnval.id"));
        send(&self.http, &self.url, &cookie, range).await
    }
}
