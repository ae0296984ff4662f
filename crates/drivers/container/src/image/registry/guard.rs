//! Keeps a registry that a user has named from directing the daemon to loopback, link-local or
//! metadata addresses.
//!
//! Every request, also after a redirect or to a token service, needs verified TLS and an allowed
//! address. The registries that the node's settings list are exempt.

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
        if !is_listed && literal.is_some_and(self.is_denied) { Err(DENIED) } else { Ok(()) }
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
            if found.iter().any(|address| is_denied(address.ip())) {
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
