//! The host's other firewalls. A packet must pass every table, so NovaCron's own cannot override
//! them. The daemon adds rules to ufw, firewalld and Docker's chain, and `doctor` names the rest.

pub mod cluster_port;
pub(crate) mod docker;
mod firewalld;
mod obstacles;
mod ufw;

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use novacron_model::Result;
use novacron_model::network::wireguard::CLUSTER_PORT;

use crate::linux::{VXLAN_PORT, io_failed};
pub use obstacles::{Obstacle, find as find_obstacles};

/// A firewall manager that the daemon adds its own rules to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Firewall {
    Ufw,
    Firewalld,
}

impl Firewall {
    const ALL: [Self; 2] = [Self::Ufw, Self::Firewalld];

    /// The firewalls that filter this process's network namespace.
    pub fn active() -> Vec<Self> {
        Self::ALL.into_iter().filter(|firewall| firewall.is_active()).collect()
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Ufw => "ufw",
            Self::Firewalld => "firewalld",
        }
    }

    /// The shell command that opens a TCP port of the host.
    pub fn open_port_command(self, port: u16) -> String {
        self.open_command(&port.to_string())
    }

    /// The shell command that opens a range of TCP ports.
    pub fn open_ports_command(self, ports: &RangeInclusive<u16>) -> String {
        let separator = if self == Self::Ufw { ':' } else { '-' };
        self.open_command(&format!("{}{separator}{}", ports.start(), ports.end()))
    }

    fn open_command(self, port: &str) -> String {
        match self {
            Self::Ufw => format!("sudo ufw allow {port}/tcp"),
            Self::Firewalld => format!(
                "sudo firewall-cmd --add-port={port}/tcp && \
                 sudo firewall-cmd --permanent --add-port={port}/tcp"
            ),
        }
    }

    /// Whether a rule names this TCP port. Broader rules, such as for a subnet, are not recognized.
    pub fn names_port(self, port: u16) -> bool {
        match self {
            Self::Ufw => ufw::names_port(port),
            Self::Firewalld => firewalld::names_port(port),
        }
    }

    fn is_active(self) -> bool {
        match self {
            Self::Ufw => ufw::is_active(),
            Self::Firewalld => firewalld::is_active(),
        }
    }

    /// When its stored rules last changed.
    fn modified(self) -> Vec<Option<SystemTime>> {
        let files = match self {
            Self::Ufw => ufw::FILES,
            Self::Firewalld => firewalld::FILES,
        };
        files.iter().map(|file| fs::metadata(file).and_then(|meta| meta.modified()).ok()).collect()
    }

    fn apply(self, openings: Option<&Openings>) -> Result<()> {
        match self {
            Self::Ufw => ufw::apply(openings),
            Self::Firewalld => firewalld::apply(openings),
        }
    }
}

/// What managed networks need from a firewall besides forwarding and the DNS relay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Openings {
    /// The nodes that send VXLAN packets to this one.
    pub peers: BTreeSet<Ipv4Addr>,
    /// They send them through WireGuard.
    pub is_encrypted: bool,
}

impl Openings {
    /// Each peer with the UDP ports that it must reach.
    fn ports(&self) -> impl Iterator<Item = (Ipv4Addr, u16)> {
        let ports = [VXLAN_PORT].into_iter().chain(self.is_encrypted.then_some(CLUSTER_PORT));
        self.peers.iter().flat_map(move |peer| ports.clone().map(move |port| (*peer, port)))
    }
}

/// Keeps NovaCron's rules in one firewall.
pub(crate) struct ManagedRules {
    firewall: Firewall,
    /// Exists while the firewall may hold our rules, so that they are removed even if it is off.
    marker: PathBuf,
    /// The last request, and the firewall's files after it succeeded. Both firewalls take several
    /// hundred milliseconds for each command, so they are not asked while neither has changed.
    last: Option<Attempt>,
}

struct Attempt {
    openings: Option<Openings>,
    modified: Option<Vec<Option<SystemTime>>>,
}

impl ManagedRules {
    /// One for each supported firewall. `dir` holds their markers.
    pub fn for_all(dir: &Path) -> Vec<Self> {
        let rules =
            |firewall: Firewall| Self { firewall, marker: dir.join(firewall.name()), last: None };
        Firewall::ALL.map(rules).into()
    }

    /// Adds the rules, or with `None` removes them. A firewall that was enabled or changed since the
    /// last call, and a failed attempt, are handled only with `repair`.
    pub fn apply(&mut self, openings: Option<&Openings>, repair: bool) -> Result<()> {
        let same = self.last.as_ref().filter(|last| last.openings.as_ref() == openings);
        if same.is_some_and(|last| !repair || last.modified == Some(self.firewall.modified())) {
            return Ok(());
        }

        self.last = Some(Attempt { openings: openings.cloned(), modified: None });
        if !self.marker.exists() {
            if openings.is_none() || !self.firewall.is_active() {
                return Ok(());
            }
            // The marker precedes the rules, so that they are removed even after a crash.
            fs::write(&self.marker, "").map_err(|error| io_failed(&self.marker, &error))?;
        }

        self.firewall.apply(openings)?;
        if openings.is_none() {
            fs::remove_file(&self.marker).map_err(|error| io_failed(&self.marker, &error))?;
        }

        let modified = Some(self.firewall.modified());
        self.last = Some(Attempt { openings: openings.cloned(), modified });
        Ok(())
    }
}
