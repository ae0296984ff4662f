//! The namespaces, and the cables between them.

use std::io::Result;
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};

use crate::process::succeed;

/// Bridges in the hub: where nodes are, and where those are that were cut off.
const LAN: &str = "lan";
const FAR: &str = "far";
/// The machine's own end of its cable, where it has one.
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

    /// The same in every lab, for no lab sees another.
    pub fn address(number: usize) -> String {
        format!("10.89.0.{number}")
    }

    /// Makes the hub.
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

    /// A namespace for a node, with a cable into the hub.
    pub fn add(&self, node: &str, number: usize) -> Result<()> {
        let (space, hub, port) = (self.space(node), self.hub(), port(node));
        ip(&["netns", "add", &space])?;
        ip(&["-n", &space, "link", "set", "lo", "up"])?;
        let cable = ["link", "add", "eth0", "type", "veth", "peer", "name", &port, "netns", &hub];
        ip(&[&["-n", space.as_str()], &cable[..]].concat())?;
        let address = format!("{}/24", Self::address(number));
        ip(&["-n", &space, "address", "add", &address, "dev", "eth0"])?;
        ip(&["-n", &space, "link", "set", "eth0", "up"])?;
        self.plug(node, false)
    }

    /// Puts a node's cable into the bridge of those that were cut off, or back.
    pub fn plug(&self, node: &str, far: bool) -> Result<()> {
        let bridge = if far { FAR } else { LAN };
        ip(&["-n", &self.hub(), "link", "set", &port(node), "master", bridge, "up"])
    }

    /// Becomes any program in a node's namespace.
    pub fn inside(&self, node: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.space(node)]);
        command
    }

    /// Removes what is there; cables go with their namespaces.
    pub fn remove<'a>(&self, nodes: impl Iterator<Item = &'a String>) {
        let spaces = nodes.map(|node| self.space(node)).chain([self.hub()]);
        for space in spaces {
            // One that was never made is as good as gone.
            let _ =
                Command::new("ip").args(["netns", "delete", &space]).stderr(Stdio::null()).status();
        }
    }

    fn hub(&self) -> String {
        format!("{}-hub", self.name)
    }

    fn space(&self, node: &str) -> String {
        format!("{}-node-{node}", self.name)
    }
}

/// A node's end in the hub.
fn port(node: &str) -> String {
    format!("to-{node}")
}

fn ip(words: &[&str]) -> Result<()> {
    succeed(Command::new("ip").args(words)).map(drop)
}
