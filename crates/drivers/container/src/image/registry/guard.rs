//! Keeps a registry that a user has named from directing the daemon to loopback, link-local or
//! metadata addresses.
//!
//! Every request, also after a redirect or to a token service, needs verified TLS and an allowed
//! address. The registries that the node's settings list are exempt. A proxy resolves names itself,
//! so its own rules must keep it from internal addresses.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use novacron_http::address::check_host;
use novacron_http::{Addresses, Policy, Proxy, Redirect, Redirects, Timeouts, Trust};
use novacron_model::{Error, Result};
use reqwest::{Client, Method, RequestBuilder, Url};

const REDIRECTS_MAX: usize = 5;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const READ_TIMEOUT: Duration = Duration::from_mins(1);

/// The registries that a node contacts.
pub struct RegistryPolicy {
    /// `HOST:PORT` of the registries that are reached without TLS, at any address.
    pub insecure: Vec<String>,
    /// Whether other registries must not have this address.
    pub is_denied: fn(IpAddr) -> bool,
}

impl RegistryPolicy {
    /// Checks a URL that a listed or an unlisted registry has led to. The client checks names.
    fn check(&self, url: &Url, is_listed: bool) -> Result<(), &'static str> {
        let is_exempt = is_listed && self.insecure.iter().any(|listed| listed == url.authority());
        if url.scheme() != "https" && !is_exempt {
            return Err("an address without TLS is not allowed");
        }
        if is_listed { Ok(()) } else { check_host(url, self.is_denied) }
    }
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
        let check_redirect =
            move |redirect: &Redirect<'_>| match shared.check(redirect.target, is_listed) {
                Ok(()) if redirect.previous.len() <= REDIRECTS_MAX => Ok(()),
                Ok(()) => Err("it redirects too often".to_owned()),
                Err(reason) => Err(format!("a redirect is refused: {reason}")),
            };

        let http = Policy {
            trust: Trust::System,
            proxy: Proxy::Environment,
            addresses: if is_listed { Addresses::Any } else { Addresses::Except(policy.is_denied) },
            redirects: Redirects::Checked(Box::new(check_redirect)),
            timeouts: Timeouts {
                connect: Some(CONNECT_TIMEOUT),
                read: Some(READ_TIMEOUT),
                ..Timeouts::default()
            },
        };

        let failed = |error| Error::unavailable(format!("cannot create an HTTPS client: {error}"));
        Ok(Self { client: http.client().map_err(failed)?, policy, is_listed })
    }

    /// Fails with the reason why the URL is refused.
    pub fn request(&self, method: Method, url: Url) -> Result<RequestBuilder, &'static str> {
        self.policy.check(&url, self.is_listed).map(|()| self.client.request(method, url))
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
        assert!(client.request(Method::GET, "https://localhost:5000/".parse().unwrap()).is_err());
        let mut request = String::new();
        tokio::select! {
            sent = client.request(Method::GET, "https://registry.test/".parse().unwrap()).unwrap().send() => panic!("{sent:?}"),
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
