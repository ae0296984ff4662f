//! A node with two links, and servers on both that tell each client its address and port.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use novacron_lab::{Netns, StandInGuest};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SocketType};
use serde_json::{Value, json};

use crate::network::fixture::{OUTSIDE, words};
use crate::support::cluster::TestCluster;
use crate::support::daemon::{Daemon, eventually};

pub const PROJECT: &str = "acme:shop";
/// The router of the default route. It is no file server of the cluster, despite its port.
pub const INTERNET: &str = "10.89.0.2:2049";
/// A server on the second link, about which the cluster knows nothing.
pub const STORAGE: &str = "198.51.100.50:80";
pub const PRIVILEGED_PORT: u16 = 700;
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Site {
    pub api: Daemon,
    pub storage: Netns,
    pub cluster: TestCluster,
}

impl Site {
    /// Starts node `a` with these settings, and creates [`PROJECT`].
    pub fn start(settings: &str) -> Self {
        let mut cluster = TestCluster::empty();
        for name in ["a", OUTSIDE] {
            cluster.lab().add(name).unwrap();
        }
        let mut site = Self { api: cluster.node("a"), storage: Netns::create().unwrap(), cluster };
        site.connect();

        let lab = site.cluster.lab();
        for port in [80, 2049, 3300, 6800, 8443, 9000] {
            report_sources(lab.enter(OUTSIDE, || TcpListener::bind(("::", port))).unwrap());
        }
        report_sources(site.storage.enter(|| TcpListener::bind(("::", 80))).unwrap());

        lab.configure(settings).unwrap();
        lab.start("a").unwrap();
        lab.ready("a").unwrap();
        site.run("organization create acme");
        site.run(&format!("project create {PROJECT}"));
        site
    }

    fn connect(&mut self) {
        let on_node = format!(
            "sysctl -w net.ipv6.conf.all.forwarding=1
             ip link add eth1 up type veth peer name eth0 netns {}
             ip address add 198.51.100.1/24 dev eth1
             ip address add fd51::1/64 dev eth1 nodad
             ip address add fd89::1/64 dev eth0 nodad
             ip route add default via 10.89.0.2
             ip route add default via fd89::2",
            self.storage.name()
        );
        self.shell("a", &on_node);

        let on_storage = "ip link set eth0 up
            ip address add 198.51.100.50/24 dev eth0
            ip address add fd51::50/64 dev eth0 nodad";
        self.storage.run(on_storage).unwrap();

        let outside = "ip address add fd89::2/64 dev eth0 nodad
            ip address add fd89::50/64 dev eth0 nodad
            ip address add 203.0.113.9/32 dev lo
            for host in 50 51 52 53; do ip address add 10.89.0.$host/24 dev eth0; done";
        self.shell(OUTSIDE, outside);
    }

    /// Gives the cluster storage and a BMC on the link of the default route, and returns their
    /// addresses. The S3 endpoint 203.0.113.9:9000 is a public one.
    pub fn add_protected_servers(&mut self) -> Vec<&'static str> {
        // The daemon reads only the mount table, so the file system need not be a real one.
        for (name, source) in [("four", "10.89.0.50:/export"), ("six", "[fd89::50]:/export")] {
            let path = self.cluster.dir.path().join(name);
            std::fs::create_dir(&path).unwrap();
            self.cluster.mount("a", &["mount", "-t", "tmpfs", source, path.to_str().unwrap()]);
        }

        let bmc = json!({"url": "redfish://10.89.0.51:8443", "user": "u", "password": "p"});
        self.post("bmcs", "a", &bmc);
        for (name, host) in [("own", "10.89.0.52"), ("public", "203.0.113.9")] {
            let url = format!("http://{host}:9000/backups");
            let s3 = json!({"url": url, "access_key_id": "id", "secret_access_key": "secret"});
            self.post("repositories", name, &json!({"s3": s3}));
        }
        let rbd = json!({"pool": "vms", "monitors": ["10.89.0.53"], "key": "A".repeat(38) + "=="});
        self.post("pools", "ceph", &json!({"kind": "rbd", "rbd": rbd}));

        let (files, bmc) =
            (["10.89.0.50:2049", "[fd89::50]:2049"], ["10.89.0.51:8443", "10.89.0.51:80"]);
        // An OSD need not be on the host of a monitor.
        let ceph = ["10.89.0.53:3300", "10.89.0.2:6800"];
        [&files[..], &bmc, &ceph, &["10.89.0.52:9000"]].concat()
    }

    fn post(&mut self, kind: &str, name: &str, spec: &Value) {
        let body = json!({"meta": {"name": name}, "spec": spec});
        let script = format!(
            "curl -sS --fail-with-body --unix-socket $NOVACRON_DATA_DIR/api.sock \
             -H 'content-type: application/json' http://a/v1/{kind} -d '{body}' >&2"
        );
        self.shell("a", &script);
    }

    /// The tenant's VM `web` on a managed network with IPv4 and IPv6.
    pub fn managed_guest(&mut self, node: &str) -> StandInGuest {
        self.run(&format!("node set {node} --label host={node}"));
        let subnets = "--subnet 10.10.0.0/24 --subnet fd10::/64";
        self.run(&format!("--project {PROJECT} network create app {subnets}"));
        let flags = format!("--cpus 1 --memory 32MiB --network app --node-label host={node}");
        self.run(&format!("--project {PROJECT} create web {flags}"));

        let web = self.cluster.lab().stand_in(PROJECT, "web").unwrap();
        let address = web.port["spec"]["ipv6"].as_str().unwrap();
        let configure = format!(
            "ip address replace {address}/64 dev eth0 nodad
             ip route replace default via fd10::1 metric 1"
        );
        web.netns.run(&configure).unwrap();
        web
    }

    pub fn run(&self, line: &str) -> String {
        self.api.run(&words(line))
    }

    pub fn shell(&mut self, node: &str, script: &str) {
        self.cluster.lab().shell(node, script).unwrap();
    }

    /// Waits until a node reports that it has applied these links.
    pub fn wait_for_links(&self, node: &str, links: &[&str]) {
        eventually(&format!("node {node} to allow {links:?}"), || {
            let members = self.api.json(&words("cluster members"));
            members.as_array().unwrap().iter().any(|member| {
                let report = &member["status"]["egress"];
                member["meta"]["name"] == node
                    && report["links"] == json!(links)
                    && report["error"].is_null()
            })
        });
    }

    pub fn critical_problems(&self) -> String {
        let problems = self.api.json(&["status"]);
        let critical =
            problems.as_array().unwrap().iter().filter(|it| it["severity"] == "critical");
        critical.filter_map(|problem| problem["message"].as_str()).collect()
    }

    /// The verdict of `network check` on a connection from `web`.
    pub fn check_passes(&self, server: &str) -> bool {
        let server: SocketAddr = server.parse().unwrap();
        let (address, port) = (server.ip(), server.port());
        let line = format!("--project {PROJECT} -o json network check web {address} --port {port}");
        let verdict: Value = serde_json::from_slice(&self.api.cli(&words(&line)).stdout).unwrap();
        verdict["passes"].as_bool().unwrap()
    }
}

/// Tells every client its address and port, until the test ends.
pub fn report_sources(listener: TcpListener) {
    std::thread::spawn(move || {
        while let Ok((mut stream, client)) = listener.accept() {
            let source = SocketAddr::new(client.ip().to_canonical(), client.port());
            let _closed = write!(stream, "{source}");
        }
    });
}

/// What a server sees of a connection from this source port; `None` if it is not reached.
pub fn seen_source(guest: &Netns, server: &str, source_port: u16) -> Option<SocketAddr> {
    let server: SocketAddr = server.parse().unwrap();
    let (family, any) = if server.is_ipv4() {
        (AddressFamily::INET, IpAddr::from([0_u8; 4]))
    } else {
        (AddressFamily::INET6, IpAddr::from([0_u8; 16]))
    };

    let socket =
        guest.enter(|| Ok(rustix::net::socket(family, SocketType::STREAM, None)?)).unwrap();
    rustix::net::bind(&socket, &SocketAddr::new(any, source_port)).unwrap();
    set_socket_timeout(&socket, Timeout::Send, Some(PROBE_TIMEOUT)).unwrap();
    rustix::net::connect(&socket, &server).ok()?;

    // The rules may change before the reply.
    let mut stream = TcpStream::from(socket);
    let mut text = String::new();
    stream.set_read_timeout(Some(PROBE_TIMEOUT)).unwrap();
    stream.read_to_string(&mut text).ok()?;
    text.parse().ok()
}
