//! The spec of a load balancer.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::compute::vm::Protocol;
use crate::name::Name;
use crate::secret::Secret;
use crate::units::{Seconds, Time};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoadBalancerSpec {
    /// The ports on which the load balancer accepts traffic; at least one.
    #[schema(max_items = 16)]
    pub listeners: Vec<Listener>,
    /// Groups of VMs that receive traffic. The first is the default for listeners.
    #[schema(max_items = 16)]
    pub backends: Vec<Backend>,
    /// Rules that send requests to a backend or redirect them; the first that matches applies.
    /// Without a match, the listener's backend is used.
    #[serde(default)]
    #[schema(max_items = 128)]
    pub routes: Vec<HttpRoute>,
    /// The TLS certificates of the listeners, chosen by the client's server name (SNI). The first
    /// is the default.
    #[serde(default)]
    #[schema(max_items = 8)]
    pub certificates: Vec<Certificate>,
    /// Obtains and renews a certificate from the node's ACME server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acme: Option<Acme>,
    /// The node that runs the proxy; chosen automatically by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// The node's address to listen on; all its IPv4 addresses by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::network::address::canonical_option")]
    #[schema(value_type = Option<String>, format = "ip", example = "192.0.2.10")]
    pub address: Option<IpAddr>,
    /// A floating IP to listen on instead. Unless `node` is set, the proxy and the address move to
    /// another node when theirs is lost or drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floating_ip: Option<Name>,
    /// How long a stop, restart, deletion or migration of a target waits for its open requests and
    /// connections.
    #[serde(default = "drain_timeout")]
    pub drain_timeout: Seconds,
    /// The connection limits, rate limits and timeouts that protect against floods.
    #[serde(default)]
    pub protection: Protection,
    /// Sources whose traffic is dropped.
    #[serde(default)]
    #[schema(max_items = 1024)]
    pub deny: Vec<DeniedSource>,
    /// Addresses and prefixes that are exempt from per-source limits and automatic bans.
    #[serde(default)]
    #[schema(max_items = 256)]
    pub allow: Vec<String>,
    /// Addresses and prefixes of HTTP proxies in front of this one. Their `X-Forwarded-For` and
    /// `X-Forwarded-Proto` headers describe the client, to whom limits and bans then apply.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub xff_trusted_cidrs: Vec<String>,
    /// Keeps the most recent requests and connections in memory.
    #[serde(default = "enabled")]
    pub access_log: bool,
    /// The number of threads that serve TCP connections; 1 by default. Each one after the first
    /// counts as a CPU in quotas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 16)]
    pub threads: Option<u32>,
}

fn drain_timeout() -> Seconds {
    Seconds(30)
}

fn enabled() -> bool {
    true
}

impl LoadBalancerSpec {
    /// Whether a VM with these labels is a target of any backend.
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.backends.iter().any(|backend| backend.selects(labels))
    }

    pub fn backend(&self, name: &Name) -> Option<&Backend> {
        self.backends.iter().find(|backend| backend.name == *name)
    }

    /// The backend that receives a listener's traffic unless a route matches.
    pub fn default_backend(&self, listener: &Listener) -> Option<&Backend> {
        listener.backend.as_ref().map_or(self.backends.first(), |name| self.backend(name))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = BalancerListener)]
pub struct Listener {
    /// The protocol that clients use. `https` and `tls` need `certificates` or `acme`.
    pub protocol: ListenerProtocol,
    /// The port to listen on.
    #[schema(minimum = 1, maximum = 65535)]
    pub port: u16,
    /// The backend that receives the traffic unless a route matches. Defaults to the first backend.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backend: Option<Name>,
    /// For `http`: redirects every request to the first `https` listener.
    #[serde(default)]
    pub redirect_https: bool,
    /// Addresses and prefixes of upstream proxies. Their connections must start with a PROXY
    /// protocol header, which names the client.
    #[serde(default)]
    #[schema(max_items = 16)]
    pub trusted_proxies: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ListenerProtocol {
    /// HTTP/1.1 with upgrades such as WebSocket, and HTTP/2 with prior knowledge.
    Http,
    /// The same over TLS, which the proxy terminates.
    Https,
    Tcp,
    /// TCP over TLS, which the proxy terminates.
    Tls,
    /// TLS that the targets terminate. Routes can match the server name.
    TlsPassthrough,
    Udp,
}

impl ListenerProtocol {
    pub fn transport(self) -> Protocol {
        if self == Self::Udp { Protocol::Udp } else { Protocol::Tcp }
    }

    pub fn is_http(self) -> bool {
        matches!(self, Self::Http | Self::Https)
    }
}

/// A group of VMs, and how traffic is distributed over them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = BalancerBackend)]
pub struct Backend {
    /// The name by which listeners and routes refer to the backend; unique in the load balancer.
    pub name: Name,
    /// The project's VMs that have all of these labels are the targets.
    pub labels: BTreeMap<String, String>,
    /// The port in the guests that receives the traffic.
    #[schema(minimum = 1, maximum = 65535)]
    pub port: u16,
    /// The protocol that the targets speak. Defaults to `http`.
    #[serde(default)]
    pub protocol: BackendProtocol,
    /// Encrypts the connections to the targets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<BackendTls>,
    /// The network over which targets are reached; that of their first NIC by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<Name>,
    /// How a target is chosen for each request or connection. Defaults to `round_robin`.
    #[serde(default)]
    pub algorithm: Algorithm,
    /// The active health check of the targets.
    #[serde(default)]
    pub health: HealthCheck,
    /// The name of a cookie that keeps each client on one target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 64)]
    pub sticky_cookie: Option<String>,
    /// The time over which a target that became healthy reaches its full weight.
    #[serde(default)]
    pub slow_start: Seconds,
    /// Sends the client's address to the targets.
    #[serde(default)]
    pub proxy_protocol: ProxyProtocol,
    /// Further attempts after a failed connection, or a failed idempotent request without a body.
    #[serde(default = "retries")]
    #[schema(maximum = 10)]
    pub retries: u32,
    /// How long connecting to a target may take, in seconds. Defaults to 5.
    #[serde(default = "connect_timeout")]
    pub connect_timeout: Seconds,
    /// How long a target may take to start its response.
    #[serde(default = "response_timeout")]
    pub response_timeout: Seconds,
    /// Circuit breaker: the most concurrent requests or connections per target; 0 is unlimited.
    #[serde(default)]
    pub max_active: u32,
    /// Passive health check: consecutive failures after which a target is ejected; 0 disables it.
    #[serde(default = "eject_after")]
    pub eject_after: u32,
    /// How long an ejected target gets no traffic. Its next failure then ejects it again.
    #[serde(default = "eject_for")]
    pub eject_for: Seconds,
}

fn retries() -> u32 {
    2
}

fn connect_timeout() -> Seconds {
    Seconds(5)
}

fn response_timeout() -> Seconds {
    Seconds(60)
}

fn eject_after() -> u32 {
    5
}

fn eject_for() -> Seconds {
    Seconds(10)
}

impl Backend {
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.labels.iter().all(|(key, value)| labels.get(key) == Some(value))
    }

    /// The guest ports that the proxy connects to: for traffic, then for health checks.
    pub fn guest_ports(&self) -> [(Protocol, u16); 2] {
        let udp = self.protocol == BackendProtocol::Udp;
        let traffic = (if udp { Protocol::Udp } else { Protocol::Tcp }, self.port);
        match self.health.kind {
            CheckKind::None => [traffic, traffic],
            CheckKind::Auto if udp && self.health.port.is_none() => [traffic, traffic],
            _ => [traffic, (Protocol::Tcp, self.health.port.unwrap_or(self.port))],
        }
    }
}

/// How the certificates of a backend's targets are verified.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[schema(as = BalancerBackendTls)]
pub struct BackendTls {
    /// The name that is sent in the handshake (SNI), and that each certificate must have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// The trusted authorities, or the targets' own certificates, in PEM. By default the node's
    /// authorities are trusted, and `server_name` is required.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_certificate: Option<String>,
    /// Accepts any certificate.
    pub insecure_skip_verify: bool,
}

/// The protocol that the targets speak.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackendProtocol {
    #[default]
    Http,
    /// HTTP/2, as gRPC servers use it.
    Http2,
    Tcp,
    Udp,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = BalancerAlgorithm)]
pub enum Algorithm {
    #[default]
    RoundRobin,
    LeastConnections,
    Random,
    /// By the client's address.
    SourceHash,
    /// By the request's path and query.
    UrlHash,
    /// By the client's address; adding or removing a target moves only that target's clients.
    ConsistentHash,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProxyProtocol {
    #[default]
    None,
    V1,
    V2,
}

/// The active health check of a backend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[schema(as = BalancerHealthCheck)]
pub struct HealthCheck {
    /// The type of the check. Defaults to `auto`, which follows the backend's protocol.
    pub kind: CheckKind,
    /// The path of HTTP checks.
    pub path: String,
    /// The `Host` header of HTTP checks; by default the backend's TLS server name, or else the
    /// target's address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The guest port to check. Defaults to the backend's port.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 65_535)]
    pub port: Option<u16>,
    /// The time between checks, in seconds. Defaults to 2.
    pub interval: Seconds,
    /// How long a check may take before it fails, in seconds. Defaults to 2.
    pub timeout: Seconds,
    /// Consecutive passes after which an unhealthy target is healthy.
    pub rise: u32,
    /// Consecutive failures after which a healthy target is unhealthy.
    pub fall: u32,
}

impl Default for HealthCheck {
    fn default() -> Self {
        Self {
            kind: CheckKind::Auto,
            path: "/".to_owned(),
            host: None,
            port: None,
            interval: Seconds(2),
            timeout: Seconds(2),
            rise: 2,
            fall: 3,
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = BalancerCheckKind)]
pub enum CheckKind {
    /// For HTTP backends, any status below 500; for TCP, a connection; for UDP, no check.
    #[default]
    Auto,
    /// A 2xx or 3xx status.
    Http,
    /// The target accepts a connection.
    Tcp,
    None,
}

/// A rule for requests. All of its conditions must match.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = BalancerRoute)]
pub struct HttpRoute {
    /// The host name that a request must have, or `*.example.com` for its direct subdomains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The prefix of whole segments that a request's path must have: `/api` matches `/api/v1` but
    /// not `/apiary`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The headers that a request must have, with their exact values.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// The backend that receives matching traffic. Set either this or `redirect`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backend: Option<Name>,
    /// The HTTP redirect that answers matching requests. Set either this or `backend`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redirect: Option<Redirect>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = BalancerRedirect)]
pub struct Redirect {
    /// The URL or path to redirect to. `{path}` is replaced by the request's path and query.
    pub location: String,
    /// The HTTP status code: 301, 302, 303, 307 or 308. Defaults to 302.
    #[serde(default = "found")]
    #[schema(minimum = 301, maximum = 308)]
    pub status: u16,
}

fn found() -> u16 {
    302
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = BalancerCertificate)]
pub struct Certificate {
    /// The certificate and its intermediates, in PEM and in any order.
    pub chain: String,
    /// The private key, in PEM.
    pub key: Secret,
}

/// The names of a certificate. They are validated with HTTP-01, through an `http` listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = BalancerAcme)]
pub struct Acme {
    /// The domain names of the certificate; at least one. Wildcards are not supported.
    #[schema(max_items = 32)]
    pub domains: Vec<String>,
    /// The contact address of the ACME account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeniedSource {
    /// The IP address, or the prefix in CIDR notation, whose traffic is dropped.
    pub source: String,
    /// When the entry expires; never by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
}

/// Limits against floods. 0 disables a limit. An address is an IPv4 address or an IPv6 /64; a
/// prefix is a /24 or a /48. Rates are per second, with a burst of one second.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[schema(as = BalancerProtection)]
pub struct Protection {
    /// The most open connections in total. Defaults to 50,000; 0 is unlimited.
    pub connections: u32,
    /// The most open connections from one IPv4 /24 or IPv6 /48. Defaults to 8,000; 0 is unlimited.
    pub connections_per_prefix: u32,
    /// The most open connections from one IPv4 address or IPv6 /64. Defaults to 2,000; 0 is
    /// unlimited.
    pub connections_per_address: u32,
    /// The most new connections per second in total. Defaults to 50,000; 0 is unlimited.
    pub connection_rate: u32,
    /// The most new connections per second from one IPv4 /24 or IPv6 /48. Defaults to 4,000; 0 is
    /// unlimited.
    pub connection_rate_per_prefix: u32,
    /// The most new connections per second from one IPv4 address or IPv6 /64. Defaults to 1,000; 0
    /// is unlimited.
    pub connection_rate_per_address: u32,
    /// The most HTTP requests and UDP datagrams per second in total. Defaults to 200,000; 0 is
    /// unlimited.
    pub request_rate: u32,
    /// The most HTTP requests and UDP datagrams per second from one IPv4 /24 or IPv6 /48. Defaults
    /// to 20,000; 0 is unlimited.
    pub request_rate_per_prefix: u32,
    /// The most HTTP requests and UDP datagrams per second from one IPv4 address or IPv6 /64.
    /// Defaults to 5,000; 0 is unlimited.
    pub request_rate_per_address: u32,
    /// The time for a TLS handshake and for a request's headers.
    pub header_timeout: Seconds,
    /// How long an HTTP connection without requests, or a UDP session, stays open.
    pub idle_timeout: Seconds,
    /// How long a TCP or WebSocket connection without traffic stays open.
    pub tunnel_timeout: Seconds,
    /// The lowest rate, in bytes per second, at which a client may send a body or read a response.
    pub min_transfer_rate: u32,
    /// Violations within a minute after which an address is banned.
    pub ban_after: u32,
    /// How long an automatic ban lasts, in seconds. Defaults to 300.
    pub ban_for: Seconds,
}

impl Default for Protection {
    fn default() -> Self {
        Self {
            connections: 50_000,
            connections_per_prefix: 8000,
            connections_per_address: 2000,
            connection_rate: 50_000,
            connection_rate_per_prefix: 4000,
            connection_rate_per_address: 1000,
            request_rate: 200_000,
            request_rate_per_prefix: 20_000,
            request_rate_per_address: 5000,
            header_timeout: Seconds(10),
            idle_timeout: Seconds(60),
            tunnel_timeout: Seconds(3600),
            min_transfer_rate: 256,
            ban_after: 200,
            ban_for: Seconds(300),
        }
    }
}
