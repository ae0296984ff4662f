//! A client for the pull side of the OCI distribution API, with basic and token authentication.
//!
//! Users choose the registry, so no response text reaches a user, and [`guard`] restricts the
//! addresses.

mod guard;

use std::sync::Arc;

use novacron_driver::RegistryCredentials;
use novacron_http::{BodyError, read_body, root_cause};
use novacron_model::compute::vm::container::ImageReference;
use novacron_model::{Code, Error, Result};
use reqwest::header::{ACCEPT, WWW_AUTHENTICATE};
use reqwest::{Method, RequestBuilder, Response, StatusCode, Url};
use sha2::{Digest, Sha256};
use tokio::sync::OnceCell;

use super::archive::ArchiveWriter;
use super::manifest::{self, DEPTH_MAX, DOCUMENT_MAX, Descriptor, Document, Parts};
use super::{damaged, digest_of, hex};
use guard::GuardedClient;

pub use guard::RegistryPolicy;

const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, \
     application/vnd.oci.image.manifest.v1+json, \
     application/vnd.docker.distribution.manifest.list.v2+json, \
     application/vnd.docker.distribution.manifest.v2+json";

pub struct Registries {
    policy: Arc<RegistryPolicy>,
    /// For the registries that the settings list.
    listed: OnceCell<GuardedClient>,
    unlisted: OnceCell<GuardedClient>,
}

impl Registries {
    pub fn new(policy: RegistryPolicy) -> Self {
        Self { policy: Arc::new(policy), listed: OnceCell::new(), unlisted: OnceCell::new() }
    }

    /// Prepares a session with the image's repository, without contacting the registry.
    pub async fn open(
        &self,
        reference: &ImageReference,
        credentials: Option<RegistryCredentials>,
    ) -> Result<Repository> {
        let policy = self.policy.clone();
        let is_listed = self.policy.insecure.contains(&reference.registry);
        let (cell, scheme) =
            if is_listed { (&self.listed, "http") } else { (&self.unlisted, "https") };
        // Building a client reads the host's CA certificates.
        let build = move || crate::blocking(move || GuardedClient::new(policy, is_listed));

        let host = match reference.registry.as_str() {
            "docker.io" => "registry-1.docker.io",
            other => other,
        };
        let base = Url::parse(&format!("{scheme}://{host}/v2/{}", reference.repository));
        let invalid = |_| Error::invalid("spec.container.image", "the registry's name is invalid");

        Ok(Repository {
            client: cell.get_or_try_init(build).await?.clone(),
            base: base.map_err(invalid)?,
            reference: reference.clone(),
            credentials,
            authorization: Authorization::Anonymous,
        })
    }
}

enum Authorization {
    Anonymous,
    Basic,
    Bearer(String),
}

/// A session with one repository of a registry.
pub struct Repository {
    client: GuardedClient,
    base: Url,
    reference: ImageReference,
    credentials: Option<RegistryCredentials>,
    authorization: Authorization,
}

impl Repository {
    /// The digest of the image's manifest, if the registry tells it in response to `HEAD`. Fails if
    /// the registry denies access.
    pub async fn manifest_digest(&mut self) -> Result<Option<String>> {
        let version = self.reference.version.clone();
        let response = self.request(&Method::HEAD, &format!("manifests/{version}")).await?;
        match response.status() {
            StatusCode::OK if ImageReference::is_digest(&version) => Ok(Some(version)),
            StatusCode::OK => {
                let digest = response.headers().get("docker-content-digest");
                Ok(digest.and_then(|digest| digest.to_str().ok()).map(str::to_owned))
            }
            StatusCode::UNAUTHORIZED => self.check(response).map(|_| None),
            _ => Ok(None),
        }
    }

    /// The image's configuration and layers, and the digest of the manifest that its name leads to.
    pub async fn describe(&mut self) -> Result<(Parts, String)> {
        let mut version = self.reference.version.clone();
        let mut first_digest = None;
        for _ in 0..DEPTH_MAX {
            let bytes = self.document(&format!("manifests/{version}")).await?;
            let digest =
                first_digest.get_or_insert_with(|| format!("sha256:{}", digest_of(&bytes)));
            if ImageReference::is_digest(&version) {
                manifest::verify(&bytes, &version)?;
            }

            match manifest::parse(&bytes)? {
                Document::Index(entry) => version = entry.digest,
                Document::Manifest { config, layers } => {
                    let bytes = self.document(&format!("blobs/{}", config.digest)).await?;
                    manifest::verify(&bytes, &config.digest)?;
                    return Ok(((bytes, layers), digest.clone()));
                }
            }
        }

        Err(damaged("its indexes are nested too deeply"))
    }

    pub async fn copy_blob(&mut self, blob: &Descriptor, to: &mut ArchiveWriter) -> Result<()> {
        let mut response = self.get(&format!("blobs/{}", blob.digest)).await?;

        let mut hash = Sha256::new();
        let mut size = 0;
        while let Some(chunk) = response.chunk().await.map_err(|error| self.failed(error))? {
            size += chunk.len() as u64;
            if size > blob.size {
                break;
            }
            hash.update(&chunk);
            to.write(&chunk).await?;
        }

        if size != blob.size || format!("sha256:{}", hex(&hash.finalize())) != blob.digest {
            return Err(damaged(format!("layer {} does not match its digest", blob.digest)));
        }
        Ok(())
    }

    async fn document(&mut self, path: &str) -> Result<Vec<u8>> {
        let response = self.get(path).await?;
        self.read(response).await
    }

    async fn read(&self, response: Response) -> Result<Vec<u8>> {
        read_body(response, DOCUMENT_MAX).await.map_err(|error| match error {
            BodyError::TooLarge => damaged("a manifest is too large"),
            BodyError::Transport(error) => self.failed(error),
        })
    }

    async fn get(&mut self, path: &str) -> Result<Response> {
        let response = self.request(&Method::GET, path).await?;
        self.check(response)
    }

    /// Authenticates when the registry asks for it, which it does again when a token expires.
    async fn request(&mut self, method: &Method, path: &str) -> Result<Response> {
        let mut response = self.send(method, path).await?;

        // A challenge from the target of a redirect must not receive the credentials.
        let is_direct = self.base.origin() == response.url().origin();
        if response.status() == StatusCode::UNAUTHORIZED && is_direct {
            let challenge = response.headers().get(WWW_AUTHENTICATE);
            let challenge = challenge.and_then(|value| value.to_str().ok()).unwrap_or_default();
            let challenge = challenge.to_owned();
            self.authorization = self.authenticate(&challenge).await?;
            response = self.send(method, path).await?;
        }
        Ok(response)
    }

    async fn send(&self, method: &Method, path: &str) -> Result<Response> {
        let mut url = self.base.clone();
        url.set_path(&format!("{}/{path}", self.base.path()));
        let request = self.client.request(method.clone(), url);
        let request = request.map_err(|reason| self.cannot_pull(&reason))?;

        let request = match &self.authorization {
            Authorization::Anonymous => request,
            Authorization::Basic => self.with_credentials(request),
            Authorization::Bearer(token) => request.bearer_auth(token),
        };
        request.header(ACCEPT, MANIFEST_TYPES).send().await.map_err(|error| self.failed(error))
    }

    fn with_credentials(&self, request: RequestBuilder) -> RequestBuilder {
        match &self.credentials {
            Some(credentials) => {
                request.basic_auth(&credentials.username, Some(&credentials.password))
            }
            None => request,
        }
    }

    async fn authenticate(&self, challenge: &str) -> Result<Authorization> {
        if !challenge.to_ascii_lowercase().starts_with("bearer") {
            return Ok(Authorization::Basic);
        }

        let refused = |reason: &str| {
            Error::unavailable(format!("the token service of {} {reason}", self.reference.registry))
        };
        let realm = parameter(challenge, "realm").and_then(|realm| Url::parse(realm).ok());
        let mut url = realm.ok_or_else(|| refused("has no address"))?;
        let scope = format!("repository:{}:pull", self.reference.repository);
        url.query_pairs_mut()
            .append_pair("scope", &scope)
            .extend_pairs(parameter(challenge, "service").map(|service| ("service", service)));

        let request = self.client.request(Method::GET, url);
        let request = request.map_err(|reason| refused(&format!("is refused: {reason}")))?;
        let response = self.with_credentials(request).send().await;
        let response = self.check(response.map_err(|error| self.failed(error))?)?;

        let body: serde_json::Value =
            serde_json::from_slice(&self.read(response).await?).unwrap_or_default();
        let token = body["token"].as_str().or_else(|| body["access_token"].as_str());
        Ok(Authorization::Bearer(token.ok_or_else(|| refused("sent no token"))?.to_owned()))
    }

    fn check(&self, response: Response) -> Result<Response> {
        let image = &self.reference;
        match response.status() {
            StatusCode::OK => Ok(response),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                Err(Error::conflict(format!("the registry denied access to image {image}"))
                    .hint("check the image's name, and the user name and password"))
            }
            StatusCode::NOT_FOUND => {
                Err(Error::new(Code::NotFound, format!("the registry has no image {image}"))
                    .hint("check the image's name and tag"))
            }
            status => Err(Error::unavailable(format!("cannot pull image {image}: HTTP {status}"))),
        }
    }

    fn failed(&self, error: reqwest::Error) -> Error {
        self.cannot_pull(&root_cause(error))
    }

    fn cannot_pull(&self, cause: &dyn std::fmt::Display) -> Error {
        Error::unavailable(format!("cannot pull image {}: {cause}", self.reference))
            .hint("a registry without TLS must be in the node's insecure_registries")
    }
}

/// The value of a parameter of a `WWW-Authenticate` challenge.
fn parameter<'a>(challenge: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = challenge.split_once(&format!("{name}="))?;
    match rest.strip_prefix('"') {
        Some(quoted) => quoted.split('"').next(),
        None => rest.split(',').next(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    fn registries(insecure: Vec<String>) -> Registries {
        Registries::new(RegistryPolicy { insecure, is_denied: |address| address.is_loopback() })
    }

    /// Responds like Docker Hub: it wants a token, and redirects requests for blobs.
    fn respond(request: &str, address: &str) -> (String, String) {
        let digest = format!("sha256:{}", digest_of(b"{}"));
        let ok = |body: String| ("200 OK".to_owned(), body);
        if request.starts_with("GET /token?") && request.contains("Basic YTpi") {
            ok(json!({"token": "good"}).to_string())
        } else if request.starts_with("GET /storage ") {
            ok("{}".to_owned())
        } else if !request.contains("Bearer good") {
            let challenge = format!("Bearer realm=\"http://{address}/token\",service=\"hub\"");
            (format!("401 Unauthorized\r\nwww-authenticate: {challenge}"), String::new())
        } else if request.contains("/manifests/") {
            ok(json!({"config": {"digest": digest, "size": 2}, "layers": []}).to_string())
        } else {
            ("307 Temporary Redirect\r\nlocation: /storage".to_owned(), String::new())
        }
    }

    async fn serve(listener: TcpListener, address: String) {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut stream, mut request) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut request).await.unwrap() > 2 {}
            let (head, body) = respond(&request, &address);
            let headers = format!("connection: close\r\ncontent-length: {}", body.len());
            let response = format!("HTTP/1.1 {head}\r\n{headers}\r\n\r\n{body}");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn credentials_are_exchanged_for_a_token() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(serve(listener, address.clone()));
        let reference: ImageReference = format!("{address}/app").parse().unwrap();
        let registries = registries(vec![address]);
        let alice = RegistryCredentials { username: "a".to_owned(), password: "b".to_owned() };
        let mut signed_in = registries.open(&reference, Some(alice)).await.unwrap();
        assert_eq!(signed_in.describe().await.unwrap().0.0, b"{}");
        let mut anonymous = registries.open(&reference, None).await.unwrap();
        assert!(anonymous.describe().await.unwrap_err().message.contains("denied access"));
    }

    #[test]
    fn challenge_parameters_may_contain_commas() {
        let challenge = r#"Bearer realm="https://a.test/t?x=1,2",scope="r:pull,push",service=hub"#;
        assert_eq!(parameter(challenge, "realm"), Some("https://a.test/t?x=1,2"));
        assert_eq!(parameter(challenge, "service"), Some("hub"));
    }

    #[tokio::test]
    async fn an_unlisted_registry_on_a_denied_address_gets_no_connection() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let (port, registries) = (listener.local_addr().unwrap().port(), registries(Vec::new()));
        for host in ["127.0.0.1", "localhost", "0x7f.1"] {
            let reference: ImageReference = format!("{host}:{port}/app").parse().unwrap();
            let mut repository = registries.open(&reference, None).await.unwrap();
            let error = repository.describe().await.unwrap_err();
            assert!(error.message.contains("loopback"), "{error}");
        }
        assert!(listener.accept().is_err());
    }
}
