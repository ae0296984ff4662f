//! Keeps a registry that a user has named from directing the daemon to loopback, link-local or
//! metadata addresses.
//!
//! Every request, also after a redirect or to a token service, needs verified TLS and an allowed
//! address. The registries that the node's settings list are exempt. A proxy resolves names itself,
//! so its own rules must keep it from internal addresses.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use novacron_model::{Error, Result};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, Url};

const REDIRECTS_MAX: usize = 5;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const READ_TIMEOUT: Duration = Duration::from_mins(1);
const PROXY_VARIABLES: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"];
const DENIED: &str = "loopback, link-local and metadata addresses are not allowed";

/// The registries that a node contacts.
pub struct RegistryPolicy {
    /// `HOST:PORT` of the registries that are reached without TLS, at any address.
    pub insecure: Vec<String>,
    /// Whether other registries must not have this address.
    pub is_denied: fn(IpAddr) -> bool,
}

impl RegistryPolicy {
    /// Checks a URL that a listed or an unlisted registry has led to. [`Resolver`] checks names.
    fn check(&self, url: &Url, is_listed: bool) -> Result<(), &'static str> {
        let is_exempt = is_listed && self.insecure.iter().any(|it| it == url.authority());
        if url.scheme() != "https" && !is_exempt {
            return Err("an address without TLS is not allowed");
        }
        let literal = url.host_str().and_then(|host| host.trim_matches(['[', ']']).parse().ok());
        if !is_listed && url.host_str().is_some_and(is_proxy) {
            return Err("the host of the node's proxy is not allowed");
        }
        if !is_listed && literal.is_some_and(self.is_denied) { Err(DENIED) } else { Ok(()) }
    }
}

/// Whether the daemon's environment names this host as its proxy. The operator has chosen it, so it
/// may be on a loopback address, but it is no registry for users.
fn is_proxy(host: &str) -> bool {
    let proxies = PROXY_VARIABLES.iter().filter_map(|name| std::env::var(name).ok());
    let mut urls = proxies.filter_map(|proxy| {
        let without_scheme = proxy.split_once("://").map_or(proxy.as_str(), |(_, rest)| rest);
        Url::parse(&format!("http://{without_scheme}")).ok()
    });
    urls.any(|url| url.domain() == Some(host))
}

/// An HTTP client that follows a [`RegistryPolicy`].
#[derive(Clone)]
pub struct GuardedClient {
    client: Client,
    policy: Arc<RegistryPolicy>,
    is_listed: bool,
}

impl GuardedClient {
    pub fn new(policy: Arc<RegistryPolicy>, is_listed: bool) -> Result<Self> {
        let shared = policy.clone();
        let redirects =
            Policy::custom(move |attempt| match shared.check(attempt.url(), is_listed) {
                Ok(()) if attempt.previous().len() <= REDIRECTS_MAX => attempt.follow(),
                Ok(()) => attempt.error("it redirects too often"),
                Err(reason) => attempt.error(format!("a redirect is refused: {reason}")),
            });
        let mut builder = Client::builder()
            .redirect(redirects)
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT)
            .user_agent(concat!("novacron/", env!("CARGO_PKG_VERSION")));
        if !is_listed {
            builder = builder.dns_resolver(Arc::new(Resolver { is_denied: policy.is_denied }));
        }
        let failed = |error| Error::unavailable(format!("cannot create an HTTPS client: {error}"));
        Ok(Self { client: builder.build().map_err(failed)?, policy, is_listed })
    }

    /// Fails with the reason why the URL is refused.
    pub fn get(&self, url: Url) -> Result<RequestBuilder, &'static str> {
        self.policy.check(&url, self.is_listed).map(|()| self.client.get(url))
    }
}

/// Checks the addresses that the connection will use, so a second DNS response cannot differ.
struct Resolver {
    is_denied: fn(IpAddr) -> bool,
}

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let is_denied = self.is_denied;
        Box::pin(async move {
            let found: Vec<SocketAddr> =
                tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            if !is_proxy(name.as_str()) && found.iter().any(|address| is_denied(address.ip())) {
                return Err(DENIED.into());
            }
            let addresses: Addrs = Box::new(found.into_iter());
            Ok(addresses)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_proxy_on_the_loopback_is_used_but_is_no_registry() {
        use tokio::io::{AsyncBufReadExt, BufReader};
        let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = proxy.local_addr().unwrap().port();
        // SAFETY: nextest runs each test in a process of its own.
        unsafe { std::env::set_var("HTTPS_PROXY", format!("http://localhost:{port}")) };
        let policy =
            RegistryPolicy { insecure: Vec::new(), is_denied: |address| address.is_loopback() };
        let client = GuardedClient::new(Arc::new(policy), false).unwrap();
        assert!(client.get("https://localhost:5000/".parse().unwrap()).is_err());
        let mut request = String::new();
        tokio::select! {
            sent = client.get("https://registry.test/".parse().unwrap()).unwrap().send() => panic!("{sent:?}"),
            _ = async { BufReader::new(proxy.accept().await?.0).read_line(&mut request).await } => {}
        }
        assert_eq!(request, "CONNECT registry.test:443 HTTP/1.1\r\n");
    }

    #[test]
    fn only_a_listed_registry_leads_to_plain_http() {
        let insecure = vec!["a.test:5000".to_owned()];
        let policy = RegistryPolicy { insecure, is_denied: |address| address.is_loopback() };
        let allowed = |url: &str| {
            [true, false].map(|is_listed| policy.check(&url.parse().unwrap(), is_listed).is_ok())
        };
        assert_eq!(allowed("https://b.test/"), [true, true]);
        assert_eq!(allowed("http://a.test:5000/token"), [true, false]);
        assert_eq!(allowed("https://[::1]/"), [true, false]);
        assert_eq!(allowed("http://a.test/"), [false, false]);
        assert_eq!(allowed("http://a.test:5000@b.test/"), [false, false]);
    }
}
