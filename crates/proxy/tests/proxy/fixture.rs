//! A proxy on a thread of the test, controlled as the daemon controls one.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use novacron_proxy::status::{Health, LogQuery};
use novacron_proxy::{Config, Error, Instance, Launcher, Status};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The limit for every wait.
pub const TIMEOUT: Duration = Duration::from_mins(1);

/// Runs the proxy on a thread. The field is the name of its build.
pub struct ThreadLauncher(pub &'static str);

impl Launcher for ThreadLauncher {
    fn build(&self) -> String {
        self.0.to_owned()
    }

    fn launch(&self, control: UnixListener, _root: &Path) -> io::Result<u32> {
        std::thread::spawn(move || novacron_proxy::serve(control, || {}).unwrap());
        Ok(std::process::id())
    }
}

pub struct Proxy {
    pub instance: Instance,
    /// Changes take effect with [`Proxy::apply`].
    pub config: Value,
    pub address: SocketAddr,
    pub directory: TempDir,
}

/// A loopback address that no other test uses, so that a free port on it stays free.
fn own_address() -> SocketAddr {
    static COUNT: std::sync::atomic::AtomicU8 = std::sync::atomic::AtomicU8::new(1);
    let [.., high, low] = std::process::id().to_be_bytes();
    let count = COUNT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let socket = std::net::TcpListener::bind((Ipv4Addr::new(127, high | 0x80, low, count), 0));
    socket.unwrap().local_addr().unwrap()
}

/// A backend whose targets have its name followed by their index.
pub fn backend(name: &str, protocol: &str, targets: &[SocketAddr]) -> Value {
    let target = |(index, address): (usize, &SocketAddr)| {
        let id = format!("{name}{index}");
        let endpoint = json!({"address": address, "check_port": address.port()});
        json!({
            "id": id, "key": id, "name": id, "weight": 1, "mode": "active", "endpoint": endpoint,
        })
    };
    json!({
        "name": name, "protocol": protocol, "algorithm": "round_robin", "slow_start": 0,
        "health": {
            "kind": "none", "path": "/health", "interval": 1, "timeout": 30, "rise": 1, "fall": 1,
        },
        "proxy_protocol": "none", "retries": 2, "connect_timeout": 30, "response_timeout": 60,
        "max_active": 0, "eject_after": 0, "eject_for": 600,
        "targets": targets.iter().enumerate().map(target).collect::<Vec<_>>(),
    })
}

impl Proxy {
    /// A proxy with one listener and the backend `t`, without any limits.
    pub async fn start(
        protocol: &str,
        targets: &[SocketAddr],
        change: impl FnOnce(&mut Value),
    ) -> Self {
        let (directory, address) = (tempfile::tempdir().unwrap(), own_address());
        let instance = Instance::open(&directory.path().join("lb"), Arc::new(ThreadLauncher("a")));
        let mut protection = json!(novacron_proxy::config::Protection::default());
        for timeout in ["header_timeout", "idle_timeout", "tunnel_timeout", "ban_for"] {
            protection[timeout] = json!(600);
        }
        let speaks = match protocol {
            "http" | "https" => "http",
            "udp" => "udp",
            _ => "tcp",
        };
        let mut config = json!({
            "address": address.ip(), "listeners": [{"protocol": protocol, "port": address.port()}],
            "backends": [backend("t", speaks, targets)], "protection": protection,
            "access_log": true,
        });
        change(&mut config);
        let mut proxy = Self { instance: instance.unwrap(), config, address, directory };
        proxy.apply().unwrap();
        let is_checked = |status: &Status| {
            status.targets.iter().all(|it| it.health == Health::Healthy || it.reason.is_some())
        };
        proxy.until("the first checks", is_checked).await;
        proxy
    }

    pub fn typed_config(&self) -> Config {
        serde_json::from_value(self.config.clone()).unwrap()
    }

    pub fn apply(&mut self) -> Result<(), Error> {
        let config = self.typed_config();
        self.instance.apply(&config)
    }

    pub fn set_mode(&mut self, target: usize, mode: &str) {
        self.config["backends"][0]["targets"][target]["mode"] = json!(mode);
        self.apply().unwrap();
    }

    /// Forgets the proxy and adopts it, as a restarted daemon of this build does.
    pub fn restart_daemon(&mut self, build: &'static str) {
        let path = self.directory.path().join("lb");
        self.instance = Instance::open(&path, Arc::new(ThreadLauncher(build))).unwrap();
    }

    pub fn status(&mut self) -> Status {
        self.instance.status(LogQuery { after: 0, limit: 1000 }).unwrap()
    }

    pub async fn until(&mut self, what: &str, condition: impl Fn(&Status) -> bool) -> Status {
        let deadline = std::time::Instant::now() + TIMEOUT;
        loop {
            let status = self.status();
            if condition(&status) {
                return status;
            }
            assert!(
                std::time::Instant::now() < deadline,
                "timed out waiting for {what}: {status:?}"
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub async fn until_rejected(&mut self, reason: &str) -> Status {
        self.until(reason, |status| status.counters.rejected.contains_key(reason)).await
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _already_removed = self.instance.remove(0);
    }
}

/// A self-signed certificate, in the form of the configuration.
pub fn certificate(name: &str) -> Value {
    let issued = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    json!({"chain": issued.cert.pem(), "key": issued.signing_key.serialize_pem()})
}
