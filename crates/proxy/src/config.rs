//! The configuration of a proxy. Durations are in seconds.
//!
//! A newer daemon also configures the processes of the previous release until their connections
//! have ended, so fields may be added with a default but never renamed.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Config {
    /// The address that all listeners bind to.
    pub address: IpAddr,
    /// The address may not be assigned to the host yet.
    #[serde(default)]
    pub floating: bool,
    pub listeners: Vec<Listener>,
    pub backends: Vec<Backend>,
    #[serde(default)]
    pub routes: Vec<Route>,
    /// The first is the default.
    #[serde(default)]
    pub certificates: Vec<Certificate>,
    /// Responses to ACME HTTP-01 challenges, by token.
    #[serde(default)]
    pub challenges: BTreeMap<String, String>,
    pub protection: Protection,
    #[serde(default)]
    pub deny: Vec<Blocked>,
    /// Sources that are exempt from per-source limits and bans.
    #[serde(default)]
    pub allow: Vec<Source>,
    /// HTTP proxies that name the client in `X-Forwarded-For`. They are exempt as `allow` is.
    #[serde(default)]
    pub xff_trusted_cidrs: Vec<Source>,
    #[serde(default)]
    pub access_log: bool,
    /// The number of event loops; 0 means 1. A process keeps that of its first configuration.
    #[serde(default)]
    pub threads: u32,
}

/// An address or a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Source(pub IpNet);

impl Source {
    pub(crate) fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address)
    }
}

impl TryFrom<String> for Source {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let (address, length) = text
            .split_once('/')
            .map_or((&*text, None), |(address, length)| (address, Some(length)));
        let network = address.parse::<IpAddr>().ok().and_then(|address| match length {
            Some(length) => IpNet::new(address, length.parse().ok()?).ok(),
            None => Some(address.into()),
        });
        let network = network.ok_or_else(|| format!("\"{text}\" is not a prefix"))?.trunc();

        // Clients are known by their IPv4 addresses, never by the IPv4-mapped ones.
        let address = network.addr().to_canonical();
        let length = network.prefix_len() - if address == network.addr() { 0 } else { 96 };
        Ok(Self(IpNet::new_assert(address, length)))
    }
}

impl From<Source> for String {
    fn from(Source(network): Source) -> Self {
        let is_address = network.prefix_len() == network.max_prefix_len();
        if is_address { network.addr().to_string() } else { network.to_string() }
    }
}

/// A source whose traffic is dropped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocked {
    pub source: Source,
    /// In milliseconds since the Unix epoch; never by default.
    #[serde(default)]
    pub until: Option<i64>,
    #[serde(default)]
    pub reason: String,
}

impl Blocked {
    pub(crate) fn applies_at(&self, unix_millis: i64) -> bool {
        self.until.is_none_or(|until| until > unix_millis)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listener {
    pub protocol: ListenerProtocol,
    pub port: u16,
    /// The first backend by default.
    #[serde(default)]
    pub backend: Option<String>,
    #[serde(default)]
    pub redirect_https: bool,
    /// Peers whose connections start with a PROXY protocol header.
    #[serde(default)]
    pub trusted_proxies: Vec<Source>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ListenerProtocol {
    Http,
    Https,
    Tcp,
    Tls,
    TlsPassthrough,
    Udp,
}

/// Identifies a listening socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct SocketId {
    pub address: SocketAddr,
    pub udp: bool,
}

impl Config {
    pub(crate) fn socket_id(&self, listener: &Listener) -> SocketId {
        let udp = listener.protocol == ListenerProtocol::Udp;
        SocketId { address: SocketAddr::new(self.address, listener.port), udp }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    pub name: String,
    pub protocol: BackendProtocol,
    #[serde(default)]
    pub tls: Option<BackendTls>,
    pub algorithm: Algorithm,
    pub health: HealthCheck,
    #[serde(default)]
    pub sticky_cookie: Option<String>,
    pub slow_start: u64,
    pub proxy_protocol: ProxyProtocol,
    pub retries: u32,
    /// Also how long a request waits for a target that is about to become available.
    pub connect_timeout: u64,
    pub response_timeout: u64,
    /// Per target; 0 is unlimited.
    pub max_active: u32,
    /// Consecutive failures; 0 never ejects.
    pub eject_after: u32,
    pub eject_for: u64,
    #[serde(default)]
    pub targets: Vec<Target>,
}

/// How the certificates of a backend's targets are verified.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackendTls {
    /// Sent in the handshake. Without it, a certificate may have any name.
    pub server_name: Option<String>,
    /// The trusted certificates, in PEM: authorities, or those of the targets themselves.
    pub ca_certificate: String,
    pub insecure_skip_verify: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackendProtocol {
    Http,
    Http2,
    Tcp,
    Udp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Algorithm {
    RoundRobin,
    LeastConnections,
    Random,
    SourceHash,
    UrlHash,
    ConsistentHash,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProxyProtocol {
    None,
    V1,
    V2,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    pub kind: CheckKind,
    pub path: String,
    /// The `Host` header; by default the backend's TLS server name, or else the target's address.
    #[serde(default)]
    pub host: Option<String>,
    pub interval: u64,
    pub timeout: u64,
    pub rise: u32,
    pub fall: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckKind {
    /// For HTTP backends, any status below 500; for the others, a connection to `check_port`.
    Auto,
    Http,
    Tcp,
    None,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// A target with a new id or endpoint starts with unknown health.
    pub id: String,
    /// Stable for the target's life; hashes and cookies are derived from it.
    pub key: String,
    /// The name in the access log.
    pub name: String,
    pub weight: u32,
    pub mode: TargetMode,
    /// Absent while it cannot be reached.
    #[serde(default)]
    pub endpoint: Option<Endpoint>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TargetMode {
    Active,
    /// Used only while no active target is healthy.
    Standby,
    /// Not used, but about to return, so requests wait for it if there is no other target.
    Paused,
    Disabled,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub address: SocketAddr,
    /// The TCP port for health checks; without it, the target is not checked.
    pub check_port: Option<u16>,
    /// The only interface that connections may use.
    #[serde(default)]
    pub device: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    #[serde(default)]
    pub host: Option<String>,
    #[serde(default)]
    pub path: Option<String>,
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    #[serde(default)]
    pub backend: Option<String>,
    #[serde(default)]
    pub redirect: Option<Redirect>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redirect {
    pub location: String,
    pub status: u16,
}

/// A certificate chain and its private key, in PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    pub chain: String,
    pub key: String,
}

/// Limits against floods; 0 disables a limit. Rates are per second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protection {
    pub connections: u32,
    pub connections_per_prefix: u32,
    pub connections_per_address: u32,
    pub connection_rate: u32,
    pub connection_rate_per_prefix: u32,
    pub connection_rate_per_address: u32,
    pub request_rate: u32,
    pub request_rate_per_prefix: u32,
    pub request_rate_per_address: u32,
    pub header_timeout: u64,
    pub idle_timeout: u64,
    pub tunnel_timeout: u64,
    /// In bytes per second.
    pub min_transfer_rate: u32,
    /// Violations within a minute.
    pub ban_after: u32,
    pub ban_for: u64,
}
