//! Orders certificates from an ACME server, with HTTP-01 challenges that the proxy serves.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{Request, Response};
use http_body_util::{BodyExt, Limited};
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, HttpClient,
    Identifier, Key, NewOrder, OrderStatus, RetryPolicy,
};
use novacron_http::{Addresses, Options, Policy, Proxy, Redirects, Timeouts, Trust, root_cause};
use rustls::pki_types::PrivatePkcs8KeyDer;

use crate::config::Certificate;

const RESPONSE_MAX: usize = 1 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_TIMEOUT: Duration = Duration::from_mins(1);
/// The longest period of Let's Encrypt's rate limits.
const RETRY_AFTER_MAX: Duration = Duration::from_hours(7 * 24);

pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// The ACME server of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directory {
    pub url: String,
    /// The CA of the server's own certificate, if it is not one of the system's.
    pub ca_file: Option<PathBuf>,
}

/// Identifies an account. Both forms include its private key.
#[derive(Clone)]
pub enum AccountSecret {
    /// From [`generate_key`]. The server creates its account when it first sees the key.
    Key(String),
    /// An account at one directory, as JSON.
    Credentials(String),
}

impl AccountSecret {
    /// Returns `None` unless the credentials are for `directory`.
    pub fn from_credentials(credentials: &str, directory: &Directory) -> Option<Self> {
        let parsed: serde_json::Value = serde_json::from_str(credentials).ok()?;
        (parsed["directory"] == directory.url).then(|| Self::Credentials(credentials.to_owned()))
    }
}

/// A new account key, as PKCS #8 in base64.
pub fn generate_key() -> Result<String, Error> {
    Ok(BASE64_STANDARD.encode(Key::generate_pkcs8()?.1.secret_pkcs8_der()))
}

/// A failed step of an order.
#[derive(Debug)]
pub struct OrderError {
    pub message: String,
    /// How long the server has asked to wait before the next attempt.
    pub retry_after: Option<Duration>,
}

/// An order whose challenges the proxy must serve before [`Order::finish`].
pub struct Order {
    inner: instant_acme::Order,
    client: Client,
    /// The account, for [`AccountSecret::from_credentials`].
    pub credentials: String,
    /// For [`crate::Config::challenges`].
    pub challenges: BTreeMap<String, String>,
}

impl Order {
    /// Starts an order. `email` becomes the contact of the account.
    pub async fn start(
        directory: &Directory,
        account: AccountSecret,
        email: Option<&str>,
        domains: &[String],
    ) -> Result<Self, OrderError> {
        let client = Client::new(directory)
            .map_err(|error| OrderError { message: error.to_string(), retry_after: None })?;

        let start = async {
            let (account, credentials) = open_account(&client, directory, account).await?;
            if let Some(email) = email {
                account.update_contacts(&[&format!("mailto:{email}")]).await?;
            }

            let identifiers: Vec<_> = domains.iter().cloned().map(Identifier::Dns).collect();
            let mut inner = account.new_order(&NewOrder::new(&identifiers)).await?;
            let challenges = visit_challenges(&mut inner, false).await?;
            Ok(Self { inner, client: client.clone(), credentials, challenges })
        };
        start.await.map_err(|error| client.order_error(&error))
    }

    /// Lets the server validate the challenges, and fetches the certificate.
    pub async fn finish(&mut self) -> Result<Certificate, OrderError> {
        self.validate_and_fetch().await.map_err(|error| self.client.order_error(&error))
    }

    async fn validate_and_fetch(&mut self) -> Result<Certificate, Error> {
        visit_challenges(&mut self.inner, true).await?;
        let policy = RetryPolicy::new().timeout(POLL_TIMEOUT);
        if self.inner.poll_ready(&policy).await? != OrderStatus::Ready {
            return Err(self.validation_error().await?.into());
        }

        let key = self.inner.finalize().await?;
        Ok(Certificate { chain: self.inner.poll_certificate(&policy).await?, key })
    }

    async fn validation_error(&mut self) -> Result<String, Error> {
        let mut authorizations = self.inner.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            let challenges = &authorization.refresh().await?.challenges;
            if let Some(problem) = challenges.iter().find_map(|challenge| challenge.error.as_ref())
            {
                return Ok(problem.to_string());
            }
        }
        Ok("the server could not validate the domains".to_owned())
    }
}

/// Returns the account and its credentials.
async fn open_account(
    client: &Client,
    directory: &Directory,
    secret: AccountSecret,
) -> Result<(Account, String), Error> {
    let builder = Account::builder_with_http(Box::new(client.clone()));
    match secret {
        AccountSecret::Credentials(credentials) => {
            Ok((builder.from_credentials(serde_json::from_str(&credentials)?).await?, credentials))
        }
        AccountSecret::Key(key) => {
            let der = PrivatePkcs8KeyDer::from(BASE64_STANDARD.decode(key)?);
            let key = (Key::from_pkcs8_der(der.clone_key())?, der.into());
            let (account, credentials) =
                builder.create_from_key(key, directory.url.clone()).await?;
            Ok((account, serde_json::to_string(&credentials)?))
        }
    }
}

/// The responses to the order's open challenges. With `submit`, asks the server to validate them.
async fn visit_challenges(
    order: &mut instant_acme::Order,
    submit: bool,
) -> Result<BTreeMap<String, String>, Error> {
    let mut authorizations = order.authorizations();
    let mut responses = BTreeMap::new();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }

        let challenge = authorization.challenge(ChallengeType::Http01);
        let mut challenge = challenge.ok_or("the server offers no HTTP-01 challenge")?;
        responses
            .insert(challenge.token.clone(), challenge.key_authorization().as_str().to_owned());
        if submit {
            challenge.set_ready().await?;
        }
    }
    Ok(responses)
}

/// An HTTPS client that uses the proxy of the daemon's environment, if there is one.
#[derive(Clone)]
struct Client {
    http: reqwest::Client,
    /// From an error response.
    retry_after: Arc<OnceLock<Duration>>,
}

impl Client {
    fn new(directory: &Directory) -> Result<Self, Error> {
        let trust = match &directory.ca_file {
            Some(path) => {
                let pem = std::fs::read(path)
                    .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
                Trust::Roots(reqwest::Certificate::from_pem_bundle(&pem)?)
            }
            None => Trust::System,
        };

        let policy = Policy {
            trust,
            proxy: Proxy::Environment,
            addresses: Addresses::Any,
            redirects: Redirects::None,
            timeouts: Timeouts { total: Some(REQUEST_TIMEOUT), ..Timeouts::default() },
        };

        let options =
            Options { user_agent: Some("novacron"), https_only: true, ..Options::default() };
        let http = policy.client_with(options).map_err(root_cause)?;
        Ok(Self { http, retry_after: Arc::default() })
    }

    fn order_error(&self, error: &Error) -> OrderError {
        OrderError { message: error.to_string(), retry_after: self.retry_after.get().copied() }
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, Error> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, body.collect().await?.to_bytes());
        let response = self.http.execute(request.try_into()?).await.map_err(root_cause)?;

        let header =
            response.headers().get(RETRY_AFTER).filter(|_| !response.status().is_success());
        let parse = |text| parse_retry_after(text, SystemTime::now());
        if let Some(delay) = header.and_then(|header| header.to_str().ok()).and_then(parse) {
            self.retry_after.get_or_init(|| delay);
        }

        Ok(Response::from(response).map(|body| Limited::new(body, RESPONSE_MAX)).into())
    }
}

fn parse_retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    Some(novacron_http::parse_retry_after(text, now)?.min(RETRY_AFTER_MAX))
}

impl HttpClient for Client {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>> {
        let response = self.clone().send(request);
        Box::pin(async { response.await.map_err(instant_acme::Error::Other) })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let seconds = |text| Some(parse_retry_after(text, SystemTime::UNIX_EPOCH)?.as_secs());
        assert_eq!(seconds("120"), Some(120));
        assert_eq!(seconds("Thu, 01 Jan 1970 01:00:00 GMT"), Some(3600));
        assert_eq!(seconds("18446744073709551615"), Some(RETRY_AFTER_MAX.as_secs()));
        assert_eq!(seconds("soon"), None);
    }

    #[tokio::test]
    async fn an_order_goes_through_the_proxy_of_the_environment() {
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", proxy.local_addr().unwrap());
        // SAFETY: nextest runs each test in a process of its own.
        unsafe { std::env::set_var("HTTPS_PROXY", url) };
        let directory = Directory { url: "https://acme.test/directory".to_owned(), ca_file: None };
        let account = AccountSecret::Key(generate_key().unwrap());
        let mut request = String::new();
        tokio::select! {
            order = Order::start(&directory, account, None, &[]) => panic!("{:?}", order.err()),
            _ = async { BufReader::new(proxy.accept().await?.0).read_line(&mut request).await } => {}
        }
        assert_eq!(request, "CONNECT acme.test:443 HTTP/1.1\r\n");
    }
}
