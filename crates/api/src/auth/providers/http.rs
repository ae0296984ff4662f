//! HTTP requests to a provider. Unauthenticated clients can trigger them, so they are limited in
//! number, time and size, and do not follow redirects.

use std::sync::LazyLock;
use std::time::Duration;

use novacron_model::identity::provider::is_confidential;
use novacron_model::{Error, Result};
use reqwest::redirect::Policy;
use reqwest::{Client, Method, RequestBuilder, StatusCode, Url, header};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::Semaphore;

const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 2 << 20;

static PERMITS: Semaphore = Semaphore::const_new(256);
/// Trusts the host's CA certificates.
static CLIENT: LazyLock<reqwest::Result<Client>> = LazyLock::new(|| {
    let client = Client::builder().redirect(Policy::none()).timeout(TIMEOUT);
    client.user_agent(concat!("novacron/", env!("CARGO_PKG_VERSION"))).build()
});

/// Parses a URL that is safe for secrets and browser redirects.
pub fn url(text: &str) -> Result<Url> {
    let url = Url::parse(text).ok().filter(|url| is_confidential(url.as_str()));
    url.ok_or_else(|| unusable(format!("{text:?} is not an https URL")))
}

pub fn request(method: Method, to: &str) -> Result<RequestBuilder> {
    let client = CLIENT.as_ref().map_err(unreachable)?;
    Ok(client.request(method, url(to)?).header(header::ACCEPT, "application/json"))
}

/// Fetches a JSON document, optionally with an access token.
pub async fn get<T: DeserializeOwned>(url: &str, token: Option<&str>) -> Result<T> {
    let request = token.into_iter().fold(request(Method::GET, url)?, RequestBuilder::bearer_auth);
    read(url, send(request).await?)
}

/// Returns status and body; the body is null if it is not JSON.
pub async fn send(request: RequestBuilder) -> Result<(StatusCode, Value)> {
    let busy = |_| Error::unavailable("too many concurrent sign-ins").hint("try again");
    let _permit = PERMITS.try_acquire().map_err(busy)?;
    let mut response = request.send().await.map_err(|error| unreachable(&error))?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| unreachable(&error))? {
        body.extend(chunk);
        if body.len() > RESPONSE_BYTES_MAX {
            return Err(unusable(format!("its response exceeds {RESPONSE_BYTES_MAX} bytes")));
        }
    }
    Ok((response.status(), serde_json::from_slice(&body).unwrap_or_default()))
}

/// Decodes a response. Errors never quote the body, which may hold tokens.
pub fn read<T: DeserializeOwned>(url: &str, (status, body): (StatusCode, Value)) -> Result<T> {
    if !status.is_success() {
        return Err(unusable(format!("{url} returned {status}")));
    }
    serde_json::from_value(body)
        .map_err(|_| unusable(format!("{url} returned an unexpected response")))
}

pub fn unusable(why: impl std::fmt::Display) -> Error {
    Error::unavailable(format!("the identity provider cannot be used: {why}"))
        .hint("try again, or ask an administrator to check `novacron provider list`")
}

fn unreachable(error: &reqwest::Error) -> Error {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |it| it.source());
    unusable(causes.last().unwrap_or(error))
}
