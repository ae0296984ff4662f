//! HTTP requests to a provider. Unauthenticated clients can trigger them, so they are limited in
//! number, time and size, and do not follow redirects.

use std::sync::LazyLock;
use std::time::Duration;

use novacron_http::{
    Addresses, BodyError, Policy, Proxy, Redirects, Timeouts, Trust, read_body, root_cause,
};
use novacron_model::identity::provider::is_confidential;
use novacron_model::{Error, Result};
use reqwest::{Client, Method, RequestBuilder, StatusCode, Url, header};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::Semaphore;

const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: u64 = 2 << 20;

static PERMITS: Semaphore = Semaphore::const_new(256);
static CLIENT: LazyLock<Result<Client, String>> = LazyLock::new(|| {
    let policy = Policy {
        trust: Trust::System,
        proxy: Proxy::Environment,
        addresses: Addresses::Any,
        redirects: Redirects::None,
        timeouts: Timeouts { total: Some(TIMEOUT), ..Timeouts::default() },
    };
    policy.client().map_err(root_cause)
});

/// Parses a URL that is safe for secrets and browser redirects.
pub fn url(text: &str) -> Result<Url> {
    let url = Url::parse(text).ok().filter(|url| is_confidential(url.as_str()));
    url.ok_or_else(|| unusable(format!("{text:?} is not an https URL")))
}

pub fn request(method: Method, to: &str) -> Result<RequestBuilder> {
    let client = CLIENT.as_ref().map_err(unusable)?;
    Ok(client.request(method, url(to)?).header(header::ACCEPT, "application/json"))
}

/// Fetches a JSON document, optionally with an access token.
pub async fn get<T: DeserializeOwned>(url: &str, token: Option<&str>) -> Result<T> {
    let mut request = request(Method::GET, url)?;
    if let Some(token) = token {
        request = request.bearer_auth(token);
    }
    read(url, send(request).await?)
}

/// Returns status and body; the body is null if it is not JSON.
pub async fn send(request: RequestBuilder) -> Result<(StatusCode, Value)> {
    let busy = |_| Error::unavailable("too many concurrent sign-ins").hint("try again");
    let _permit = PERMITS.try_acquire().map_err(busy)?;

    let response = request.send().await.map_err(unreachable)?;
    let status = response.status();
    let body = read_body(response, RESPONSE_BYTES_MAX).await.map_err(|error| match error {
        BodyError::TooLarge => unusable(format!("its response exceeds {RESPONSE_BYTES_MAX} bytes")),
        BodyError::Transport(error) => unreachable(error),
    })?;
    Ok((status, serde_json::from_slice(&body).unwrap_or_default()))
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

fn unreachable(error: reqwest::Error) -> Error {
    unusable(root_cause(error))
}
