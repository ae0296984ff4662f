//! Builds a client from its caller's policy.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use reqwest::header::HeaderMap;
use reqwest::{Certificate, Client, ClientBuilder, Url, redirect};

use crate::address::GuardedResolver;

const USER_AGENT: &str = concat!("novacron/", env!("CARGO_PKG_VERSION"));

/// Whom a client trusts, where it may connect, and how long it waits. It has no default, so that
/// each caller decides every point.
pub struct Policy {
    pub trust: Trust,
    pub proxy: Proxy,
    pub addresses: Addresses,
    pub redirects: Redirects,
    pub timeouts: Timeouts,
}

/// How a server's certificate is verified.
pub enum Trust {
    /// With the host's CA certificates, which are read from disk when the client is built.
    System,
    /// With these CA certificates only.
    Roots(Vec<Certificate>),
    /// With the caller's own verifier, such as one for a pinned certificate.
    Custom(Box<rustls::ClientConfig>),
}

/// Whether requests go through a proxy.
pub enum Proxy {
    None,
    /// As `HTTPS_PROXY`, `NO_PROXY` and the related variables say.
    Environment,
}

/// The addresses that a host name may lead to.
pub enum Addresses {
    Any,
    /// Refuses a name if the function denies any of its addresses. An IP literal is not resolved,
    /// so also pass each URL and redirect to [`check_host`](crate::address::check_host). A proxy
    /// resolves names itself, so its own rules must keep it from internal addresses.
    Except(fn(IpAddr) -> bool),
    /// Connects to `host` only at addresses that the caller has checked, and never through a proxy,
    /// which would resolve the name again. Other hosts are not restricted.
    Pinned {
        host: String,
        addresses: Vec<IpAddr>,
    },
}

type RedirectCheck = dyn Fn(&Redirect<'_>) -> Result<(), String> + Send + Sync;

/// Which redirects are followed.
pub enum Redirects {
    /// The caller receives the redirect as the response.
    None,
    /// At most this many, to any URL.
    Limited(usize),
    /// Those that the function allows; its error fails the request. It must limit their number.
    Checked(Box<RedirectCheck>),
}

/// A redirect that has not been followed yet.
pub struct Redirect<'a> {
    /// The URLs that were requested so far, starting with the caller's.
    pub previous: &'a [Url],
    pub target: &'a Url,
}

/// Time limits. By default a request has none.
#[derive(Default)]
pub struct Timeouts {
    pub connect: Option<Duration>,
    /// The longest silence within a response.
    pub read: Option<Duration>,
    /// From the start of a request to the end of its response.
    pub total: Option<Duration>,
    /// How long an unused connection is kept; 90 s by default.
    pub idle: Option<Duration>,
}

/// Settings that few callers change.
pub struct Options {
    /// `novacron/VERSION` by default. It replaces a `User-Agent` in `headers`.
    pub user_agent: Option<&'static str>,
    /// Sent with every request.
    pub headers: HeaderMap,
    /// Refuses URLs without TLS.
    pub https_only: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { user_agent: Some(USER_AGENT), headers: HeaderMap::new(), https_only: false }
    }
}

impl Policy {
    /// Builds a client with the default [`Options`].
    pub fn client(self) -> reqwest::Result<Client> {
        self.client_with(Options::default())
    }

    /// Builds a client. Fails if its CA certificates cannot be loaded.
    pub fn client_with(self, options: Options) -> reqwest::Result<Client> {
        let mut builder =
            Client::builder().default_headers(options.headers).https_only(options.https_only);
        if let Some(user_agent) = options.user_agent {
            builder = builder.user_agent(user_agent);
        }

        builder = self.trust.apply(builder);
        builder = self.proxy.apply(builder);
        builder = self.addresses.apply(builder);
        builder = self.redirects.apply(builder);
        self.timeouts.apply(builder).build()
    }
}

impl Trust {
    fn apply(self, builder: ClientBuilder) -> ClientBuilder {
        match self {
            Self::System => builder,
            Self::Roots(certificates) => builder.tls_certs_only(certificates),
            Self::Custom(config) => builder.tls_backend_preconfigured(*config),
        }
    }
}

impl Proxy {
    fn apply(self, builder: ClientBuilder) -> ClientBuilder {
        match self {
            Self::None => builder.no_proxy(),
            Self::Environment => builder,
        }
    }
}

impl Addresses {
    fn apply(self, builder: ClientBuilder) -> ClientBuilder {
        match self {
            Self::Any => builder,
            Self::Except(is_denied) => {
                builder.dns_resolver(Arc::new(GuardedResolver { is_denied }))
            }
            Self::Pinned { host, addresses } => {
                // With port 0, the port comes from the URL.
                let sockets: Vec<_> = addresses.iter().map(|ip| SocketAddr::new(*ip, 0)).collect();
                builder.no_proxy().resolve_to_addrs(&host, &sockets)
            }
        }
    }
}

impl Redirects {
    fn apply(self, builder: ClientBuilder) -> ClientBuilder {
        builder.redirect(match self {
            Self::None => redirect::Policy::none(),
            Self::Limited(count) => redirect::Policy::limited(count),
            Self::Checked(check) => redirect::Policy::custom(move |attempt| {
                match check(&Redirect { previous: attempt.previous(), target: attempt.url() }) {
                    Ok(()) => attempt.follow(),
                    Err(reason) => attempt.error(reason),
                }
            }),
        })
    }
}

impl Timeouts {
    fn apply(self, mut builder: ClientBuilder) -> ClientBuilder {
        if let Some(limit) = self.connect {
            builder = builder.connect_timeout(limit);
        }
        if let Some(limit) = self.read {
            builder = builder.read_timeout(limit);
        }
        if let Some(limit) = self.total {
            builder = builder.timeout(limit);
        }
        if let Some(limit) = self.idle {
            builder = builder.pool_idle_timeout(limit);
        }
        builder
    }
}
