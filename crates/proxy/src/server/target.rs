//! One target of a backend: its health, its open requests and how to connect to it.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use socket2::TcpKeepalive;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;
use tokio::sync::Notify;

use super::backend::hash;
use super::http::upstream::Pool;
use super::target_stream::TargetStream;
use super::target_tls::TargetTls;
use crate::config::{self, Endpoint, TargetMode};
use crate::status::{Health, TargetStatus};

/// A response's body has no timeout, so only these probes end one whose target has lost power.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10))
    .with_retries(6);

pub(super) struct Target {
    pub id: String,
    pub name: RefCell<Rc<str>>,
    /// The hash of its stable key.
    pub hash: u64,
    pub endpoint: Option<Endpoint>,
    pub weight: Cell<u32>,
    pub mode: Cell<TargetMode>,
    pub health: Cell<Health>,
    /// The result of the last health check; `None` before the first.
    pub last_check: RefCell<Option<Result<(), String>>>,
    /// Wakes its health check.
    pub check_now: Notify,
    /// When it last became healthy, by [`super::Server::now`].
    pub healthy_since: Cell<u64>,
    /// Consecutive failed requests.
    pub failures: Cell<u32>,
    pub ejected_until: Cell<u64>,
    /// The state of smooth weighted round robin.
    pub credit: Cell<i64>,
    /// Shared with its predecessors at other addresses, which may still have requests.
    pub usage: Rc<Usage>,
    pub pool: Pool,
}

#[derive(Default)]
pub(super) struct Usage {
    pub active: Cell<u32>,
    total: Cell<u64>,
    pub failures: Cell<u64>,
}

/// A request or connection on a target. The target is drained when its last lease is dropped.
pub(super) struct Lease(pub Rc<Target>);

impl Lease {
    pub fn new(target: Rc<Target>) -> Self {
        let usage = &target.usage;
        usage.active.set(usage.active.get() + 1);
        usage.total.set(usage.total.get() + 1);
        Self(target)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.0.usage.active.set(self.0.usage.active.get() - 1);
    }
}

impl Target {
    pub fn new(config: &config::Target, usage: Rc<Usage>) -> Self {
        Self {
            id: config.id.clone(),
            name: RefCell::new(config.name.as_str().into()),
            hash: hash(config.key.as_bytes()),
            endpoint: config.endpoint.clone(),
            weight: Cell::new(config.weight.max(1)),
            mode: Cell::new(config.mode),
            health: Cell::default(),
            last_check: RefCell::default(),
            check_now: Notify::new(),
            healthy_since: Cell::new(0),
            failures: Cell::new(0),
            ejected_until: Cell::new(0),
            credit: Cell::new(0),
            usage,
            pool: Pool::default(),
        }
    }

    pub fn update(&self, config: &config::Target) {
        self.name.replace(config.name.as_str().into());
        self.weight.set(config.weight.max(1));
        self.set_mode(config.mode);
    }

    pub fn set_mode(&self, mode: TargetMode) {
        if self.mode.replace(mode) == mode {
            return;
        }
        self.pool.clear();
        // What happens to the guest in the meantime is unknown.
        if !self.is_enabled() {
            self.health.set(Health::Pending);
            self.last_check.take();
            self.failures.set(0);
            self.ejected_until.set(0);
        }
        self.check_now.notify_one();
    }

    /// Whether its mode allows any traffic.
    pub fn is_enabled(&self) -> bool {
        matches!(self.mode.get(), TargetMode::Active | TargetMode::Standby)
    }

    pub fn is_healthy(&self, now: u64) -> bool {
        self.health.get() == Health::Healthy && self.ejected_until.get() <= now
    }

    /// Whether it may become available within moments.
    pub fn is_expected(&self) -> bool {
        self.mode.get() == TargetMode::Paused
            || self.is_enabled() && self.last_check.borrow().is_none()
    }

    /// Connects to its traffic port, or to `port`. `preamble` is sent before a TLS handshake.
    pub async fn connect(
        &self,
        port: Option<u16>,
        preamble: &[u8],
        tls: Option<&TargetTls>,
    ) -> io::Result<TargetStream> {
        let endpoint = self.endpoint.as_ref().ok_or(io::ErrorKind::AddrNotAvailable)?;
        let address =
            SocketAddr::new(endpoint.address.ip(), port.unwrap_or(endpoint.address.port()));
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if let Some(device) = &endpoint.device {
            socket.bind_device(Some(device.as_bytes()))?;
        }
        socket.set_nodelay(true)?;
        socket2::SockRef::from(&socket).set_tcp_keepalive(&KEEPALIVE)?;
        let mut stream = socket.connect(address).await?;
        stream.write_all(preamble).await?;
        match tls {
            Some(tls) => tls.connect(stream).await,
            None => Ok(TargetStream::Plain(stream)),
        }
    }

    pub fn status(&self, now: u64) -> TargetStatus {
        let failed_check = self.last_check.borrow().clone().and_then(Result::err);
        let (health, reason) = match self.health.get() {
            Health::Healthy if self.is_healthy(now) => (Health::Healthy, None),
            Health::Healthy => {
                (Health::Unhealthy, Some("ejected after failed requests".to_owned()))
            }
            health => (health, failed_check),
        };
        let Usage { active, total, failures } = &*self.usage;
        let (active, total, failures) = (active.get().into(), total.get(), failures.get());
        TargetStatus { id: self.id.clone(), health, reason, active, total, failures }
    }
}

/// Whether an error is the proxy's own lack of descriptors, memory or ports.
pub(super) fn is_local_error(error: &io::Error) -> bool {
    let local = [libc::EMFILE, libc::ENFILE, libc::ENOMEM, libc::ENOBUFS, libc::EADDRNOTAVAIL];
    error.raw_os_error().is_some_and(|code| local.contains(&code))
}
