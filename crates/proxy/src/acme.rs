//! Orders certificates from an ACME server, with HTTP-01 challenges that the proxy serves.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Limited};
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, HttpClient,
    Identifier, NewAccount, NewOrder, OrderStatus, RetryPolicy,
};
use reqwest::redirect::Policy;

use crate::config::Certificate;

const RESPONSE_MAX: usize = 1 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_TIMEOUT: Duration = Duration::from_mins(1);

pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// The ACME server of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directory {
    pub url: String,
    /// The CA of the server's own certificate, if it is not one of the system's.
    pub ca_file: Option<PathBuf>,
}

/// An order whose challenges the proxy must serve before [`Order::finish`].
pub struct Order {
    inner: instant_acme::Order,
    /// The account's credentials, for the next order. They include its private key.
    pub account: String,
    /// For [`crate::Config::challenges`].
    pub challenges: BTreeMap<String, String>,
}

impl Order {
    /// Starts an order. Creates an account unless `account` is one of this directory.
    pub async fn start(
        directory: &Directory,
        account: Option<String>,
        email: Option<&str>,
        domains: &[String],
    ) -> Result<Self, Error> {
        let builder = Account::builder_with_http(Box::new(Client::new(directory)?));
        let is_own = |account: &String| {
            let parsed = serde_json::from_str::<serde_json::Value>(account);
            parsed.is_ok_and(|parsed| parsed["directory"] == directory.url)
        };
        let (client, account) = if let Some(account) = account.filter(is_own) {
            (builder.from_credentials(serde_json::from_str(&account)?).await?, account)
        } else {
            let contact = email.map(|email| format!("mailto:{email}"));
            let contact: Vec<&str> = contact.iter().map(String::as_str).collect();
            let (terms_of_service_agreed, only_return_existing) = (true, false);
            let new =
                NewAccount { contact: &contact, terms_of_service_agreed, only_return_existing };
            let (client, credentials) = builder.create(&new, directory.url.clone(), None).await?;
            (client, serde_json::to_string(&credentials)?)
        };
        let identifiers: Vec<_> = domains.iter().cloned().map(Identifier::Dns).collect();
        let mut inner = client.new_order(&NewOrder::new(&identifiers)).await?;
        let challenges = visit_challenges(&mut inner, false).await?;
        Ok(Self { inner, account, challenges })
    }

    /// Lets the server validate the challenges, and fetches the certificate.
    pub async fn finish(&mut self) -> Result<Certificate, Error> {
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
            if let Some(problem) = challenges.iter().find_map(|it| it.error.as_ref()) {
                return Ok(problem.to_string());
            }
        }
        Ok("the server could not validate the domains".to_owned())
    }
}

/// The responses to the order's open challenges. With `submit`, asks the server to validate them.
async fn visit_challenges(
    order: &mut instant_acme::Order,
    submit: bool,
) -> Result<BTreeMap<String, String>, Error> {
    let (mut authorizations, mut responses) = (order.authorizations(), BTreeMap::new());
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
struct Client(reqwest::Client);

impl Client {
    fn new(directory: &Directory) -> Result<Self, Error> {
        let mut builder = reqwest::Client::builder()
            .https_only(true)
            .redirect(Policy::none())
            .timeout(REQUEST_TIMEOUT)
            .user_agent("novacron");
        if let Some(path) = &directory.ca_file {
            let pem = std::fs::read(path)
                .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
            builder = builder.tls_certs_only(reqwest::Certificate::from_pem_bundle(&pem)?);
        }
        Ok(Self(builder.build().map_err(root_cause)?))
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, Error> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, body.collect().await?.to_bytes());
        let response = self.0.execute(request.try_into()?).await.map_err(root_cause)?;
        Ok(Response::from(response).map(|body| Limited::new(body, RESPONSE_MAX)).into())
    }
}

/// The outer errors say only that a request failed.
fn root_cause(error: reqwest::Error) -> Error {
    let error = error.without_url();
    let first: &dyn std::error::Error = &error;
    let last = std::iter::successors(Some(first), |cause| cause.source()).last();
    last.unwrap_or(first).to_string().into()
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

    #[tokio::test]
    async fn an_order_goes_through_the_proxy_of_the_environment() {
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", proxy.local_addr().unwrap());
        // SAFETY: nextest runs each test in a process of its own.
        unsafe { std::env::set_var("HTTPS_PROXY", url) };
        let directory = Directory { url: "https://acme.test/directory".to_owned(), ca_file: None };
        let mut request = String::new();
        tokio::select! {
            order = Order::start(&directory, None, None, &[]) => panic!("{:?}", order.err()),
            _ = async { BufReader::new(proxy.accept().await?.0).read_line(&mut request).await } => {}
        }
        assert_eq!(request, "CONNECT acme.test:443 HTTP/1.1\r\n");
    }
}
