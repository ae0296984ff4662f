//! The HTTPS transport of WinRM, with Basic authentication.

use std::time::Duration;

use async_trait::async_trait;
use novacron_driver::remote::Endpoint;
use novacron_http::{
    Addresses, BodyError, Options, Policy, Proxy, Redirects, Timeouts, Trust, read_body, root_cause,
};
use novacron_model::{Code, Error, Result};
use reqwest::header::CONTENT_TYPE;
use reqwest::{StatusCode, Url};

use super::Transport;
use super::request::OPERATION_TIMEOUT_SECONDS;

const DEFAULT_PORT: u16 = 5986;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(OPERATION_TIMEOUT_SECONDS + 15);
const MAX_RESPONSE: u64 = 1 << 20;

pub struct Https {
    client: reqwest::Client,
    url: Url,
    user: String,
    password: String,
}

impl Https {
    pub fn new(endpoint: Endpoint, tls: rustls::ClientConfig) -> Result<Self> {
        let url = listener_url(&endpoint.url)?;
        let policy = Policy {
            trust: Trust::Custom(Box::new(tls)),
            proxy: Proxy::None,
            addresses: Addresses::Any,
            redirects: Redirects::None,
            timeouts: Timeouts {
                connect: Some(CONNECT_TIMEOUT),
                read: None,
                total: Some(REQUEST_TIMEOUT),
                // Windows closes a connection after two idle minutes.
                idle: Some(Duration::from_mins(1)),
            },
        };

        let client = policy
            .client_with(Options { user_agent: None, ..Options::default() })
            .map_err(|error| Error::internal(format!("cannot create an HTTPS client: {error}")))?;
        Ok(Self { client, url, user: endpoint.user, password: endpoint.password })
    }

    fn request_error(&self, error: reqwest::Error) -> Error {
        let code = if error.is_timeout() { Code::Timeout } else { Code::Unavailable };
        Error::new(code, format!("cannot reach WinRM at {}: {}", self.url, root_cause(error)))
    }
}

#[async_trait]
impl Transport for Https {
    fn url(&self) -> &str {
        self.url.as_str()
    }

    async fn post(&self, envelope: String) -> Result<String> {
        let request = self
            .client
            .post(self.url.clone())
            .basic_auth(&self.user, Some(&self.password))
            .header(CONTENT_TYPE, "application/soap+xml;charset=UTF-8")
            .body(envelope);
        let response = request.send().await.map_err(|error| self.request_error(error))?;

        let status = response.status();
        let body = read_body(response, MAX_RESPONSE).await.map_err(|error| match error {
            BodyError::TooLarge => Error::unavailable("the WinRM response is larger than 1 MiB"),
            BodyError::Transport(error) => self.request_error(error),
        })?;

        if status == StatusCode::UNAUTHORIZED {
            let message = format!("WinRM rejected the credentials of user \"{}\"", self.user);
            return Err(Error::new(Code::Unauthenticated, message).hint(
                "use a local account and enable Basic authentication; see docs/compute/hyperv.md",
            ));
        }

        // A SOAP fault comes with an error status, and the caller needs its envelope.
        let is_fault = matches!(status.as_u16(), 400 | 500) && !body.is_empty();
        if status != StatusCode::OK && !is_fault {
            return Err(Error::unavailable(format!("{} responded with HTTP {status}", self.url))
                .hint("check that the URL is that of a WinRM listener"));
        }

        Ok(String::from_utf8_lossy(&body).into_owned())
    }
}

/// Adds WinRM's default port and path to a URL that lacks them.
pub fn listener_url(text: &str) -> Result<Url> {
    let invalid = || {
        Error::invalid("spec.url", "the URL of a Hyper-V host must be https://HOST[:PORT][/PATH]")
    };
    let mut url = Url::parse(text).map_err(|_| invalid())?;
    if url.scheme() != "https" || !url.username().is_empty() || url.password().is_some() {
        return Err(invalid());
    }

    // The parser drops an explicit port 443.
    let has_port_443 = text.split('/').nth(2).is_some_and(|host| host.ends_with(":443"));
    if url.port().is_none() && !has_port_443 {
        url.set_port(Some(DEFAULT_PORT)).map_err(|()| invalid())?;
    }
    if url.path() == "/" {
        url.set_path("/wsman");
    }
    Ok(url)
}
