//! A cluster for managed networks, with a client outside it, and TCP probes.

use std::io::{Read, Result, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use novacron_lab::{Lab, Netns, StandInGuest};
use serde_json::Value;

use crate::support::cluster::TestCluster;
use crate::support::daemon::{Daemon, TIMEOUT, eventually};

/// A machine on the nodes' LAN that runs no daemon.
pub const OUTSIDE: &str = "outside";
pub const SUBNET: &str = "10.10.0.0/24";
const PROBE_TIMEOUT: Duration = Duration::from_millis(700);

/// Three voters `a`, `b` and `c` at 10.89.0.1 to 3, [`OUTSIDE`] at 10.89.0.4, and an address pool.
pub struct Site {
    pub cluster: TestCluster,
    pub api: Daemon,
}

impl Site {
    pub fn start() -> Self {
        let mut cluster = TestCluster::three_voters();
        cluster.lab().add(OUTSIDE).unwrap();
        let api = cluster.node("a");
        let site = Self { cluster, api };
        for node in ["a", "b", "c"] {
            site.run(&format!("node set {node} --label host={node}"));
        }
        site.run("address-pool create lan --range 10.89.0.100-10.89.0.119");
        site
    }

    pub fn lab(&mut self) -> &mut Lab {
        self.cluster.lab()
    }

    /// Runs a command line whose arguments contain no spaces.
    pub fn run(&self, line: &str) -> String {
        self.api.run(&words(line))
    }

    pub fn json(&self, line: &str) -> Value {
        self.api.json(&words(line))
    }

    /// Creates an organization with the project `NAME:shop` and its network `app`.
    pub fn add_tenant(&self, name: &str) -> String {
        let project = format!("{name}:shop");
        self.run(&format!("organization create {name}"));
        self.run(&format!("project create {project}"));
        self.run(&format!("--project {project} network create app --subnet {SUBNET}"));
        project
    }

    /// Creates a stopped VM on network `app`, and a namespace that takes its guest's place.
    pub fn guest(&mut self, project: &str, name: &str, node: &str, flags: &str) -> StandInGuest {
        self.stand_in(project, name, node, &format!("--network app {flags}"))
    }

    /// As [`Self::guest`], on a network of the default project.
    pub fn guest_on(&mut self, network: &str, name: &str, node: &str, flags: &str) -> StandInGuest {
        self.stand_in("default", name, node, &format!("--network {network} {flags}"))
    }

    fn stand_in(&mut self, project: &str, name: &str, node: &str, flags: &str) -> StandInGuest {
        let place = format!("--cpus 1 --memory 32MiB --node-label host={node}");
        self.run(&format!("--project {project} create {name} {place} {flags}"));
        self.lab().stand_in(project, name).unwrap()
    }

    /// The network `app`, once it has a gateway.
    pub fn network_with_gateway(&self) -> Value {
        let has_gateway = |network: &Value| network["status"]["gateway"]["node"].is_string();
        self.api.until(&words("network show app"), "a gateway", has_gateway)
    }

    /// Attaches a floating IP to a VM, and returns its address.
    pub fn floating_ip(&self, project: &str, vm: &str) -> IpAddr {
        let attached = self.json(&format!("--project {project} floating-ip attach {vm}"));
        attached["spec"]["address"].as_str().unwrap().parse().unwrap()
    }

    /// Like [`probe`], from a node or from [`OUTSIDE`].
    pub fn probe_from(&mut self, node: &str, address: IpAddr, port: u16) -> Option<String> {
        self.lab().enter(node, || greeting(address, port)).ok()
    }

    pub fn wait_for_greeting(&mut self, node: &str, address: IpAddr, port: u16) -> String {
        let lab = &*self.lab();
        let probe = || lab.enter(node, || greeting(address, port));
        eventually(&format!("a greeting from {address}:{port} to {node}"), || probe().is_ok());
        probe().unwrap()
    }
}

pub fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Greets every connection with `NAME sees CLIENT_ADDRESS`, until the test ends.
pub fn greet(listener: TcpListener, name: &'static str) {
    std::thread::spawn(move || {
        while let Ok((mut stream, client)) = listener.accept() {
            let _closed = write!(stream, "{name} sees {}", client.ip().to_canonical());
        }
    });
}

pub fn serve(netns: &Netns, port: u16, name: &'static str) {
    greet(netns.enter(|| TcpListener::bind(("::", port))).unwrap(), name);
}

fn greeting(address: IpAddr, port: u16) -> Result<String> {
    let mut stream = TcpStream::connect_timeout(&SocketAddr::new(address, port), PROBE_TIMEOUT)?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

/// The greeting of a server, or `None` if no connection is established.
pub fn probe(from: &StandInGuest, address: impl Into<IpAddr>, port: u16) -> Option<String> {
    let address = address.into();
    from.netns.enter(|| greeting(address, port)).ok()
}

/// Waits until a server responds, and returns its greeting.
pub fn wait_for_reply(from: &StandInGuest, address: impl Into<IpAddr>, port: u16) -> String {
    let address = address.into();
    eventually(&format!("a greeting from {address}:{port}"), || {
        probe(from, address, port).is_some()
    });
    probe(from, address, port).unwrap()
}

/// The datagrams that arrive before the one that ends with `end`.
pub fn received(socket: &UdpSocket) -> Vec<String> {
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut buffer = [0; 64];
    let next = || {
        let length = socket.recv(&mut buffer).unwrap();
        let text = String::from_utf8_lossy(&buffer[..length]).into_owned();
        Some(text).filter(|text| !text.ends_with("end"))
    };
    std::iter::from_fn(next).collect()
}
