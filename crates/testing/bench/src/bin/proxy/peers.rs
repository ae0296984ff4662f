//! Starts the two proxies with equivalent configurations, and nginx as their target.

use std::fs;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use novacron_proxy::status::LogQuery;
use novacron_proxy::{Instance, Launcher};
use rustix::process::{Pid, Resource, Rlimit, Signal};
use serde_json::json;
use tempfile::TempDir;

use crate::{Result, output};

pub const HTTP: u16 = 8080;
pub const HTTPS: u16 = 8443;
pub const TCP: u16 = 8081;
const TARGET: u16 = 9000;
pub const LARGE_FILE_MIB: u32 = 16;

#[derive(Clone, Copy)]
pub enum Kind {
    NovaCron,
    HaProxy,
}

impl Kind {
    pub const BOTH: [Self; 2] = [Self::NovaCron, Self::HaProxy];
}

/// A child process that is stopped when it is dropped.
pub struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _already_exited = rustix::process::kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _status = self.0.wait();
    }
}

/// Runs the proxy of a `novacron` binary.
struct Binary(PathBuf);

impl Launcher for Binary {
    fn build(&self) -> String {
        "benchmark".to_owned()
    }

    fn launch(&self, control: UnixListener, root: &Path) -> std::io::Result<u32> {
        let mut command = Command::new(&self.0);
        command.args(["proxy", "--user", "65534"]).current_dir(root).stdout(Stdio::null());
        let mut child = command.stdin(OwnedFd::from(control)).spawn()?;
        let pid = child.id();
        std::thread::spawn(move || child.wait());
        Ok(pid)
    }
}

pub struct Proxy {
    pub pid: u32,
    instance: Option<Instance>,
    _process: Option<Process>,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        if let Some(instance) = &mut self.instance {
            let _already_exited = instance.remove(0);
        }
    }
}

pub struct Testbed {
    _target: Process,
    directory: TempDir,
    certificate: [String; 2],
}

fn wait_for_port(port: u16) -> Result<()> {
    for _ in 0..1000 {
        if TcpStream::connect(("127.0.0.1", port)).is_ok() {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Err(format!("nothing listens on port {port}").into())
}

fn pin(pid: u32, core: &str) -> Result<()> {
    output(Command::new("taskset").args(["-a", "-p", "-c", core, &pid.to_string()])).map(drop)
}

impl Testbed {
    /// The clients and the target share core 1; each proxy gets core 0.
    pub fn start() -> Result<Self> {
        let maximum = rustix::process::getrlimit(Resource::Nofile).maximum;
        rustix::process::setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
        pin(std::process::id(), "1")?;
        let directory = tempfile::tempdir()?;
        let path = directory.path();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
        fs::write(path.join("large"), vec![b'x'; (LARGE_FILE_MIB as usize) << 20])?;
        let root = path.display();
        let config = format!(
            "daemon off; master_process off; pid {root}/pid; error_log /dev/null;
             events {{ worker_connections 16000; }}
             http {{ access_log off; sendfile on; keepalive_requests 100000000;
               client_body_temp_path {root}; server {{ listen 127.0.0.1:{TARGET} backlog=4096;
               location / {{ return 200 'Hello, world'; }} location /large {{ root {root}; }}
               location /upload {{ proxy_pass http://127.0.0.1:{TARGET}/; }} }} }}"
        );
        fs::write(path.join("nginx.conf"), config)?;
        let target = Process(Command::new("nginx").arg("-c").arg(path.join("nginx.conf")).spawn()?);
        wait_for_port(TARGET)?;
        let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
        let certificate = [issued.cert.pem(), issued.signing_key.serialize_pem()];
        fs::write(path.join("both.pem"), certificate.concat())?;
        Ok(Self { _target: target, directory, certificate })
    }

    /// A new process that accepts at most `connections`. 127.0.0.1 has no per-source limits.
    pub fn proxy(&self, kind: Kind, connections: u32) -> Result<Proxy> {
        let proxy = match kind {
            Kind::NovaCron => self.novacron(connections, 1)?,
            Kind::HaProxy => self.haproxy(connections)?,
        };
        wait_for_port(HTTP)?;
        pin(proxy.pid, "0")?;
        Ok(proxy)
    }

    /// NovaCron's proxy, which may also run on the clients' core.
    pub fn proxy_on_both_cores(&self, threads: u32) -> Result<Proxy> {
        let proxy = self.novacron(19_000, threads)?;
        wait_for_port(HTTP)?;
        pin(proxy.pid, "0,1")?;
        Ok(proxy)
    }

    /// With the default protection, and the access log.
    fn novacron(&self, connections: u32, threads: u32) -> Result<Proxy> {
        let endpoint = json!({"address": format!("127.0.0.1:{TARGET}"), "check_port": TARGET});
        let config = json!({
            "address": "127.0.0.1", "access_log": true, "threads": threads, "allow": ["127.0.0.1"],
            "listeners": [
                {"protocol": "http", "port": HTTP}, {"protocol": "https", "port": HTTPS},
                {"protocol": "tcp", "port": TCP},
            ],
            "certificates": [{"chain": self.certificate[0], "key": self.certificate[1]}],
            "backends": [{
                "name": "web", "protocol": "http", "algorithm": "round_robin", "slow_start": 0,
                "health": {
                    "kind": "http", "path": "/", "interval": 2, "timeout": 2, "rise": 2, "fall": 3,
                },
                "proxy_protocol": "none", "retries": 2, "connect_timeout": 5,
                "response_timeout": 60,
                "max_active": 0, "eject_after": 5, "eject_for": 10,
                "targets": [{
                    "id": "a", "key": "a", "name": "a", "weight": 1, "mode": "active",
                    "endpoint": endpoint,
                }],
            }],
            "protection": {
                "connections": connections, "connections_per_prefix": 8000,
                "connections_per_address": 2000,
                "connection_rate": 50_000, "connection_rate_per_prefix": 4000,
                "connection_rate_per_address": 1000,
                "request_rate": 200_000, "request_rate_per_prefix": 20_000,
                "request_rate_per_address": 5000,
                "header_timeout": 10, "idle_timeout": 60, "tunnel_timeout": 3600,
                "min_transfer_rate": 256, "ban_after": 200, "ban_for": 300,
            },
        });
        let binary = std::env::var_os("NOVACRON_BIN").ok_or("NOVACRON_BIN is not set")?;
        let launcher = Arc::new(Binary(fs::canonicalize(binary)?));
        let mut instance = Instance::open(&self.directory.path().join("proxy"), launcher)?;
        instance.apply(&serde_json::from_value(config)?)?;
        let pid = instance.status(LogQuery::default())?.pid;
        Ok(Proxy { pid, instance: Some(instance), _process: None })
    }

    /// With the same timeouts and per-address limits, connection reuse and splicing, and no log.
    fn haproxy(&self, connections: u32) -> Result<Proxy> {
        let path = self.directory.path();
        let config = format!(
            "global\n nbthread 1\n maxconn {connections}\n no strict-limits\n\
             defaults\n mode http\n timeout connect 5s\n timeout client 60s\n timeout server 60s\n\
             timeout http-request 10s\n timeout http-keep-alive 60s\n retries 2\n\
             frontend web\n bind 127.0.0.1:{HTTP}\n\
             bind 127.0.0.1:{HTTPS} ssl crt {}/both.pem alpn h2,http/1.1\n\
             stick-table type ip size 64k expire 10s \
             store conn_cur,conn_rate(1s),http_req_rate(1s)\n\
             tcp-request connection accept if {{ src 127.0.0.1 }}\n\
             tcp-request connection track-sc0 src\n\
             tcp-request connection reject if {{ sc0_conn_cur gt 2000 }} \
             || {{ sc0_conn_rate gt 1000 }}\n\
             http-request deny deny_status 429 if {{ sc0_http_req_rate gt 5000 }}\n\
             option forwardfor\n http-request set-header x-forwarded-proto http\n\
             default_backend web\n\
             backend web\n http-reuse always\n option httpchk GET /\n\
             server a 127.0.0.1:{TARGET} check\n\
             listen stream\n mode tcp\n option splice-auto\n bind 127.0.0.1:{TCP}\n\
             server a 127.0.0.1:{TARGET}\n",
            path.display()
        );
        fs::write(path.join("haproxy.cfg"), config)?;
        let mut command = Command::new("haproxy");
        let child =
            command.arg("-f").arg(path.join("haproxy.cfg")).stderr(Stdio::null()).spawn()?;
        Ok(Proxy { pid: child.id(), instance: None, _process: Some(Process(child)) })
    }
}
