//! Network namespaces that stand in for guests: a veth takes the place of a port's tap, so tests
//! and benchmarks use the real data path without booting anything.

use std::fs::File;
use std::io::{Error, Result};
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::Value;

use crate::process::run_checked;
use crate::{Lab, PAUSE, TIMEOUT};

/// A named network namespace, deleted when it is dropped.
#[derive(Debug)]
pub struct Netns {
    name: String,
}

impl Netns {
    pub fn create() -> Result<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("novacron-{}-guest{number}", std::process::id());
        run_checked(Command::new("ip").args(["netns", "add", &name]))?;
        let created = Self { name };
        created.run("ip link set lo up")?;
        Ok(created)
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Runs a shell script inside, and returns its output.
    pub fn run(&self, script: &str) -> Result<String> {
        run_checked(Command::new("ip").args(["netns", "exec", &self.name, "sh", "-ec", script]))
    }

    /// Runs `work` on a thread inside. Sockets that it opens stay in the namespace.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        enter(&self.name, work)
    }
}

impl Drop for Netns {
    fn drop(&mut self) {
        // A destructor cannot report the failure.
        let _ = run_checked(Command::new("ip").args(["netns", "delete", &self.name]));
    }
}

fn enter<T: Send>(name: &str, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let namespace = File::open(Path::new("/run/netns").join(name))?;
    let inside = move || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        work()
    };
    std::thread::scope(|scope| scope.spawn(inside).join())
        .unwrap_or_else(|_| Err(Error::other("the thread in the namespace panicked")))
}

/// A namespace on the port of a VM that is not running.
#[derive(Debug)]
pub struct StandInGuest {
    pub netns: Netns,
    pub address: Ipv4Addr,
    /// The port, as the API shows it.
    pub port: Value,
}

impl Lab {
    /// Like [`Netns::enter`], for a node's namespace.
    pub fn enter<T: Send>(&self, node: &str, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        enter(&self.state.network.namespace(node), work)
    }

    /// Runs a shell script in a node's namespace.
    pub fn shell(&self, node: &str, script: &str) -> Result<String> {
        run_checked(self.exec(node)?.args(["sh", "-ec", script]))
    }

    /// Runs a shell script in the namespace that a port's network has on the port's node.
    pub fn shell_at_port(&self, port: &Value, script: &str) -> Result<String> {
        let node = text(&port["status"]["binding"]["node"])?;
        let path = self.data(node).join("networks").join(text(&port["spec"]["network_uid"])?);
        let namespace = format!("--net={}", path.join("ns").display());
        run_checked(Command::new("nsenter").args([namespace.as_str(), "sh", "-ec", script]))
    }

    /// Waits until the first port of a stopped VM is in effect on its node, and attaches a new
    /// namespace to it. The subnet must be a /24.
    pub fn stand_in(&self, project: &str, vm: &str) -> Result<StandInGuest> {
        self.stand_in_for_nic(project, vm, 0)
    }

    /// As [`Self::stand_in`], for the NIC with this index.
    pub fn stand_in_for_nic(&self, project: &str, vm: &str, nic: u32) -> Result<StandInGuest> {
        let deadline = Instant::now() + TIMEOUT;
        let (port, tap) = loop {
            match self.effective_port(project, vm, nic) {
                Ok(found) => break found,
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => std::thread::sleep(PAUSE),
            }
        };
        let address: Ipv4Addr = text(&port["spec"]["ipv4"])?.parse().map_err(Error::other)?;
        let router = Ipv4Addr::from_bits((address.to_bits() & !0xff) | 1);
        let (netns, mac) = (Netns::create()?, text(&port["spec"]["mac"])?);
        let peer = format!("peer name eth0 netns {}", netns.name());
        self.shell_at_port(&port, &format!("ip link add {tap} master br0 up type veth {peer}"))?;
        netns.run(&format!(
            "ip link set eth0 address {mac} mtu 1450 up
             ip address add {address}/24 dev eth0
             ip route add default via {router}"
        ))?;
        Ok(StandInGuest { netns, address, port })
    }

    /// The port and the name of its tap, if its node has its rules and its bridge.
    fn effective_port(&self, project: &str, vm: &str, nic: u32) -> Result<(Value, String)> {
        let listed = self.run("a", &["--project", project, "-o", "json", "port", "list"])?;
        let ports: Vec<Value> = serde_json::from_str(&listed)?;
        let port =
            ports.into_iter().find(|port| port["spec"]["vm"] == vm && port["spec"]["nic"] == nic);
        let port = port.ok_or_else(|| Error::other(format!("VM \"{vm}\" has no port")))?;
        let tail = text(&port["spec"]["vm_uid"])?.rsplit('-').next().unwrap_or_default();
        let tap = format!("nc{tail}{nic}");
        let probe = format!("nft list chain bridge novacron spoof_{tap}; ip link show br0");
        self.shell_at_port(&port, &probe)?;
        Ok((port, tap))
    }
}

fn text(value: &Value) -> Result<&str> {
    value.as_str().ok_or_else(|| Error::other("the port is not bound to a node"))
}
