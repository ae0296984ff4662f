//! Orders certificates from an ACME server, with HTTP-01 challenges that the proxy serves.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{HOST, USER_AGENT};
use http::{HeaderValue, Request};
use http_body_util::Limited;
use hyper_util::rt::TokioIo;
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, HttpClient,
    Identifier, NewAccount, NewOrder, OrderStatus, RetryPolicy,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;

use crate::config::Certificate;

const RESPONSE_MAX: usize = 1 << 20;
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

/// An HTTPS client with one connection per request.
#[derive(Clone)]
struct Client(tokio_rustls::TlsConnector);

impl Client {
    fn new(directory: &Directory) -> Result<Self, Error> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(match &directory.ca_file {
            Some(path) => CertificateDer::pem_file_iter(path)
                .and_then(Iterator::collect)
                .map_err(|error| format!("cannot read {}: {error}", path.display()))?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = rustls::ClientConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions()?;
        Ok(Self(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()).into()))
    }

    async fn send(self, mut request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, Error> {
        let uri = request.uri().clone();
        let authority = uri.authority().ok_or("the ACME URL has no host")?;
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let stream = TcpStream::connect((host.as_str(), uri.port_u16().unwrap_or(443))).await?;
        let stream = self.0.connect(ServerName::try_from(host)?, stream).await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        *request.uri_mut() = uri.path_and_query().map_or("/", |path| path.as_str()).parse()?;
        request.headers_mut().insert(HOST, authority.as_str().parse()?);
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static("novacron"));
        let response = sender.send_request(request).await?;
        Ok(response.map(|body| Limited::new(body, RESPONSE_MAX)).into())
    }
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
