//! The lab's network namespaces, bridges and veth pairs.

use std::io::Result;
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};

use crate::process::run_checked;

/// The bridges in the hub namespace: one for connected nodes, one for partitioned nodes.
const LAN: &str = "lan";
const FAR: &str = "far";
/// The host's end of its veth pair, in an open lab.
const HOST: &str = "novacron-lab";
const HOST_NUMBER: usize = 254;

#[derive(Debug, Serialize, Deserialize)]
pub struct Network {
    name: String,
}

impl Network {
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned() }
    }

    /// A node's address. Labs are isolated, so they all use the same range.
    pub fn address(number: usize) -> String {
        format!("10.89.0.{number}")
    }

    /// Creates the hub namespace and its bridges.
    pub fn make(&self, open: bool) -> Result<()> {
        let hub = self.hub();
        ip(&["netns", "add", &hub])?;
        for bridge in [LAN, FAR] {
            ip(&["-n", &hub, "link", "add", bridge, "type", "bridge"])?;
            ip(&["-n", &hub, "link", "set", bridge, "up"])?;
        }
        if open {
            ip(&["link", "add", HOST, "type", "veth", "peer", "name", "host", "netns", &hub])?;
            ip(&["-n", &hub, "link", "set", "host", "master", LAN, "up"])?;
            let address = format!("{}/24", Self::address(HOST_NUMBER));
            ip(&["address", "add", &address, "dev", HOST])?;
            ip(&["link", "set", HOST, "up"])?;
        }
        Ok(())
    }

    /// Creates a node's namespace and connects it to the hub.
    pub fn add(&self, node: &str, number: usize) -> Result<()> {
        let (namespace, hub, port) = (self.namespace(node), self.hub(), port(node));
        ip(&["netns", "add", &namespace])?;
        ip(&["-n", &namespace, "link", "set", "lo", "up"])?;
        let veth = ["link", "add", "eth0", "type", "veth", "peer", "name", &port, "netns", &hub];
        ip(&[&["-n", namespace.as_str()], &veth[..]].concat())?;
        let address = format!("{}/24", Self::address(number));
        ip(&["-n", &namespace, "address", "add", &address, "dev", "eth0"])?;
        ip(&["-n", &namespace, "link", "set", "eth0", "up"])?;
        self.plug(node, false)
    }

    /// Attaches a node to the partition bridge if `far`, otherwise to the main bridge.
    pub fn plug(&self, node: &str, far: bool) -> Result<()> {
        let bridge = if far { FAR } else { LAN };
        ip(&["-n", &self.hub(), "link", "set", &port(node), "master", bridge, "up"])
    }

    /// Returns a command that runs its arguments in a node's namespace.
    pub fn inside(&self, node: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace(node)]);
        command
    }

    /// Deletes the namespaces, which also deletes their veth pairs.
    pub fn remove<'a>(&self, nodes: impl Iterator<Item = &'a String>) {
        let namespaces = nodes.map(|node| self.namespace(node)).chain([self.hub()]);
        for namespace in namespaces {
            // wireguard-go would keep the namespace alive. It exits when its link is deleted.
            let script =
                "ip -o link show type tun | grep -o 'ncw[0-9a-f]*' | xargs -rn1 ip link del";
            let mut tunnels = Command::new("ip");
            tunnels.args(["netns", "exec", &namespace, "sh", "-c", script]).stderr(Stdio::null());
            // The namespace may never have been created.
            let _ = tunnels.status();
            let _ = Command::new("ip")
                .args(["netns", "delete", &namespace])
                .stderr(Stdio::null())
                .status();
        }
    }

    fn hub(&self) -> String {
        format!("{}-hub", self.name)
    }

    pub fn namespace(&self, node: &str) -> String {
        format!("{}-node-{node}", self.name)
    }
}

/// The name of a node's veth end in the hub.
fn port(node: &str) -> String {
    format!("to-{node}")
}

fn ip(args: &[&str]) -> Result<()> {
    run_checked(Command::new("ip").args(args)).map(drop)
}
