//! The node's DNS resolvers, and the relay for those that a network's namespace cannot reach.
//!
//! The relay is a second dnsmasq, in the host's namespace. It outlives the daemon, and has no cache,
//! so that one tenant cannot tell which names another has looked up.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::path::Path;

use novacron_model::Result;
use novacron_model::network::Cidr;

use super::dnsmasq::Process;
use super::overlay::HOST_ADDRESS;
use super::{io_failed, lines, own_addresses};
use crate::namespace::Namespace;

/// The relay's address. Its port is not 53, which the host's own resolver may hold on all addresses.
pub const DNS_RELAY: SocketAddrV4 = SocketAddrV4::new(HOST_ADDRESS, 7653);

const SYSTEM_FILE: &str = "/etc/resolv.conf";
/// The real servers behind the stubs of systemd-resolved, which would also answer guests from the
/// host's `/etc/hosts` and by multicast.
const RESOLVED_FILE: &str = "/run/systemd/resolve/resolv.conf";
const RESOLVED_STUBS: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 0, 53), Ipv4Addr::new(127, 0, 0, 54)];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Resolvers {
    /// The file that lists them.
    file: &'static str,
    /// Never empty.
    pub servers: Vec<Nameserver>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Nameserver {
    pub address: IpAddr,
    /// As the file has it, with the interface of a link-local address.
    text: String,
    /// The address belongs to this host.
    pub is_local: bool,
}

impl Resolvers {
    pub fn read() -> Self {
        let read = |file| fs::read_to_string(file).unwrap_or_default();
        let mut resolvers = Self::choose(&read(SYSTEM_FILE), &read(RESOLVED_FILE));

        let own = own_addresses().unwrap_or_default();
        for server in &mut resolvers.servers {
            server.is_local |= own.iter().any(|address| server.address == *address);
        }
        resolvers
    }

    fn choose(system: &str, resolved: &str) -> Self {
        let system = parse(system);
        let upstream = parse(resolved);
        let is_stub =
            |server: &Nameserver| RESOLVED_STUBS.map(IpAddr::V4).contains(&server.address);
        if system.iter().any(is_stub) && !upstream.is_empty() {
            return Self { file: RESOLVED_FILE, servers: upstream };
        }

        // The C library's default.
        let servers = if system.is_empty() { parse("nameserver 127.0.0.1") } else { system };
        Self { file: SYSTEM_FILE, servers }
    }

    /// Whether all networks send their queries to the relay.
    pub fn need_relay(&self) -> bool {
        self.servers.iter().any(|server| server.is_local)
            || self.servers.iter().all(|server| server.address.is_ipv6())
    }

    /// Like [`Self::need_relay`], for a network. It would look for a resolver in these subnets
    /// among its guests.
    pub fn need_relay_for(&self, subnets: &[Cidr]) -> bool {
        let is_shadowed =
            |server: &Nameserver| subnets.iter().any(|subnet| subnet.contains(server.address));
        self.need_relay() || self.servers.iter().any(is_shadowed)
    }

    /// The lines that tell a network's dnsmasq where to forward queries.
    pub fn forwarding_config(&self, subnets: &[Cidr]) -> String {
        if self.need_relay_for(subnets) {
            format!("no-resolv\nserver={}#{}", DNS_RELAY.ip(), DNS_RELAY.port())
        } else {
            format!("resolv-file={}", self.file)
        }
    }

    /// Starts the relay, or restarts it with changed servers. Its address must exist.
    pub fn ensure_relay(&self, dir: &Path) -> Result<()> {
        fs::create_dir_all(dir).map_err(|error| io_failed(dir, &error))?;
        let process = Process { dir };

        let mut config = lines(&format!(
            "listen-address={}
             port={}
             bind-interfaces
             no-hosts
             no-resolv
             cache-size=0
             dns-forward-max=5000
             pid-file=\"{}\"",
            DNS_RELAY.ip(),
            DNS_RELAY.port(),
            process.pid_file().display()
        ));
        config.extend(self.servers.iter().map(|server| format!("server={}", server.text)));

        if process.update_config(&config)? || process.pid().is_none() {
            process.restart(&Namespace::HOST)?;
        }
        Ok(())
    }
}

pub(super) fn remove_relay(dir: &Path) {
    Process { dir }.stop();
    // The directory exists only if a relay was started.
    let _ = fs::remove_dir_all(dir);
}

fn parse(resolv_conf: &str) -> Vec<Nameserver> {
    let server = |line: &str| {
        let mut words = line.split_whitespace();
        let text = words.next().filter(|key| *key == "nameserver").and(words.next())?;
        let address: IpAddr = text.split('%').next()?.parse().ok()?;
        let is_local = address.is_loopback();
        Some(Nameserver { address, text: text.to_owned(), is_local })
    };
    resolv_conf.lines().filter_map(server).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_relay_serves_resolvers_that_a_network_cannot_reach() {
        const RELAY: &str = "no-resolv\nserver=240.0.0.1#7653";
        const UPSTREAM: &str = "nameserver 198.51.100.9";
        let config = |system: &str, resolved: &str| {
            Resolvers::choose(system, resolved)
                .forwarding_config(&["203.0.113.0/24".parse().unwrap()])
        };
        assert_eq!(config(UPSTREAM, ""), "resolv-file=/etc/resolv.conf");
        assert_eq!(
            config("nameserver 127.0.0.53", UPSTREAM),
            format!("resolv-file={RESOLVED_FILE}")
        );
        for system in [
            "nameserver 127.0.0.1\nnameserver 198.51.100.9",
            "# unbound\nnameserver ::1",
            "nameserver fe80::1%eth0",
            "nameserver 203.0.113.53",
            "search example.org",
        ] {
            assert_eq!(config(system, UPSTREAM), RELAY, "{system}");
        }
        assert_eq!(config("nameserver 127.0.0.53", "nameserver 127.0.2.1"), RELAY);
        assert_eq!(config("nameserver 127.0.0.53", ""), RELAY);
    }
}
