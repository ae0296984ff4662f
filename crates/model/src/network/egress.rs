//! What guests may not reach when they connect through their host, and so with its address.
//!
//! Each node reports its own part in an [`EgressReport`]. A planner merges the reports with the
//! pools, repositories and BMCs into one record of [`ProtectedServices`], which workers can read too.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Cidr;
use super::address_pool::AddressRange;
use super::host_ports::PortRange;
use crate::error::{Error, Result};

/// The key of the record with the [`ProtectedServices`].
pub const KEY: &str = "cluster/protected-services";
/// The status section of a member with its [`EgressReport`].
pub const SECTION: &str = "egress";
/// In the list of egress links, stands for the link of the default route.
pub const DEFAULT_LINK: &str = "default";
/// The limit of each list in a report.
pub const REPORT_ITEMS_MAX: usize = 256;

const LINKS_MAX: usize = 32;
const LINK_NAME_BYTES_MAX: usize = 15;

/// The default ports of Ceph's monitors, and of its OSDs and other daemons.
pub const CEPH_PORTS: [PortRange; 3] =
    [PortRange::single(3300), PortRange::single(6789), PortRange::new(6800, 7568)];
const STORAGE_PORTS: [PortRange; 11] = [
    // NFS: rpcbind, the file service, and the usual ports of mountd, lockd and statd.
    PortRange::single(111),
    PortRange::single(635),
    PortRange::single(2049),
    PortRange::new(4045, 4046),
    PortRange::single(20048),
    // SMB.
    PortRange::single(139),
    PortRange::single(445),
    // iSCSI, and NVMe/TCP with its discovery service.
    PortRange::single(3260),
    PortRange::single(4420),
    PortRange::single(8009),
    // GlusterFS.
    PortRange::new(24007, 24008),
];
const HTTPS_PORT: u16 = 443;
/// RFC 6598, for carrier-grade NAT.
const SHARED_ADDRESS_SPACE: Cidr = Cidr::v4(Ipv4Addr::new(100, 64, 0, 0), 10);
const LOOPBACK_BLOCK: Cidr = Cidr::v4(Ipv4Addr::new(127, 0, 0, 0), 8);

/// Validates the list of egress links.
pub fn check_links(links: &[String]) -> Result<()> {
    let invalid = |message: String| Err(Error::invalid("egress_links", message));
    if links.len() > LINKS_MAX {
        return invalid(format!("at most {LINKS_MAX} links can be allowed"));
    }

    let is_valid = |name: &&String| {
        (1..=LINK_NAME_BYTES_MAX).contains(&name.len())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    };
    match links.iter().find(|name| !is_valid(name)) {
        Some(name) => invalid(format!(
            "{name:.32?} is not a link's name: use up to {LINK_NAME_BYTES_MAX} letters, digits, \
             dots, hyphens and underscores"
        )),
        None => Ok(()),
    }
}

/// How a node restricts the outbound traffic of guests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct EgressReport {
    /// The links by which guests may leave the node.
    pub links: Vec<String>,
    /// The routes of the node's main routing tables.
    pub routes: Vec<EgressRoute>,
    /// The node's own addresses.
    #[schema(value_type = Vec<String>)]
    pub addresses: Vec<IpAddr>,
    /// The ports on which its daemon may listen.
    pub ports: Vec<u16>,
    /// The servers of the network file systems that it has mounted or lists in `/etc/fstab`.
    pub file_servers: Vec<ServerAddress>,
    /// One of those file systems is on Ceph.
    pub mounts_ceph: bool,
    /// Why the restrictions are incomplete, or block more than they should.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A route of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EgressRoute {
    /// The network that it leads to.
    #[schema(value_type = String, format = "cidr")]
    pub destination: Cidr,
    /// Whether guests may use its link.
    pub allowed: bool,
}

/// A server that nodes connect to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct ServerAddress {
    /// A name or an IP address, without brackets.
    pub host: String,
    /// The port, if the configuration names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

impl ServerAddress {
    /// Splits `HOST` or `HOST:PORT`. An IPv6 address with a port has brackets.
    pub fn parse(text: &str) -> Self {
        let with_port = text.rsplit_once(':').filter(|_| text.parse::<Ipv6Addr>().is_err());
        let with_port = with_port.and_then(|(host, port)| Some((host, Some(port.parse().ok()?))));
        let (host, port) = with_port.unwrap_or((text, None));
        Self { host: host.trim_matches(['[', ']']).to_owned(), port: port.filter(|port| *port > 0) }
    }
}

/// The services that no guest may reach through its host. Writer: the egress planner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProtectedServices {
    /// The names and addresses of the nodes.
    pub nodes: BTreeSet<String>,
    pub node_ports: BTreeSet<PortRange>,
    pub bmcs: BTreeSet<String>,
    /// File servers, SAN portals and Ceph monitors.
    pub storage: BTreeSet<ServerAddress>,
    /// The endpoints of S3 repositories, public ones included.
    pub s3: BTreeSet<ServerAddress>,
    /// Closed on every address, because the cluster does not know where Ceph's OSDs are.
    pub ceph_ports: BTreeSet<PortRange>,
    /// The address pools. They lead to guests, so neither `ceph_ports` nor the links limit them.
    pub floating_ranges: Vec<AddressRange>,
}

/// Addresses by their closed TCP and UDP ports. Without ports, all traffic to them is blocked.
pub type Blocklist = BTreeMap<Vec<PortRange>, BTreeSet<Cidr>>;

impl ProtectedServices {
    pub fn add_report(&mut self, report: &EgressReport) {
        // A worker writes its own report, and must not inflate the record.
        self.nodes.extend(report.addresses.iter().take(REPORT_ITEMS_MAX).map(IpAddr::to_string));
        let ports = report.ports.iter().take(REPORT_ITEMS_MAX).filter(|port| **port > 0);
        self.node_ports.extend(ports.copied().map(PortRange::single));
        self.storage.extend(report.file_servers.iter().take(REPORT_ITEMS_MAX).cloned());

        if report.mounts_ceph {
            self.ceph_ports.extend(CEPH_PORTS);
        }
    }

    /// The hosts that are given by name.
    pub fn host_names(&self) -> BTreeSet<&str> {
        let servers = self.storage.iter().chain(&self.s3).map(|server| &server.host);
        let hosts = servers.chain(&self.nodes).chain(&self.bmcs).map(String::as_str);
        hosts.filter(|host| host.parse::<IpAddr>().is_err()).collect()
    }

    /// What a node with these routes blocks. `resolved` has the addresses of [`Self::host_names`].
    pub fn blocklist(
        &self,
        resolved: &BTreeMap<String, Vec<IpAddr>>,
        routes: &[EgressRoute],
    ) -> Blocklist {
        let addresses_of = |host: &str| match host.parse::<IpAddr>() {
            Ok(address) => vec![address.to_canonical()],
            Err(_) => resolved.get(host).cloned().unwrap_or_default(),
        };
        let mut blocklist = Blocklist::new();
        let mut add = |ports: &[PortRange], addresses: Vec<IpAddr>| {
            for address in addresses {
                blocklist.entry(ports.to_vec()).or_default().extend(blocks_of(address));
            }
        };

        for bmc in &self.bmcs {
            add(&[], addresses_of(bmc));
        }

        let node_ports = PortRange::merge(self.node_ports.iter().copied());
        if !node_ports.is_empty() {
            add(&node_ports, vec![Ipv4Addr::LOCALHOST.into()]);
            for node in &self.nodes {
                add(&node_ports, addresses_of(node));
            }
        }

        for server in &self.storage {
            let ports = STORAGE_PORTS.into_iter().chain(server.port.map(PortRange::single));
            add(&PortRange::merge(ports), addresses_of(&server.host));
        }

        for endpoint in &self.s3 {
            let port = endpoint.port.unwrap_or(HTTPS_PORT);
            let mut addresses = addresses_of(&endpoint.host);
            addresses.retain(|address| !is_public(*address, port, routes));
            add(&[PortRange::single(port)], addresses);
        }
        blocklist
    }
}

/// A service on one loopback address may listen on all of them.
fn blocks_of(address: IpAddr) -> Vec<Cidr> {
    if address.is_loopback() {
        vec![LOOPBACK_BLOCK, Cidr::host(Ipv6Addr::LOCALHOST)]
    } else {
        vec![Cidr::host(address)]
    }
}

/// Whether an S3 endpoint serves the public, so that guests may have buckets of their own there.
/// On a network of the node, a public address does not show that without the port of HTTPS.
fn is_public(address: IpAddr, port: u16, routes: &[EgressRoute]) -> bool {
    let is_private = match address {
        IpAddr::V4(address) => {
            address.is_private()
                || address.is_link_local()
                || SHARED_ADDRESS_SPACE.contains(address)
        }
        IpAddr::V6(address) => address.is_unique_local() || address.is_unicast_link_local(),
    };
    // A shorter prefix, such as the two halves that a VPN routes, stands for the internet.
    let is_nearby = route_to(address, routes).is_some_and(|route| route.destination.prefix() >= 8);

    !is_private && !address.is_loopback() && (!is_nearby || port == HTTPS_PORT)
}

/// The first of the most specific routes to an address.
pub fn route_to(address: IpAddr, routes: &[EgressRoute]) -> Option<&EgressRoute> {
    let matching = routes.iter().filter(|route| route.destination.contains(address));
    matching.rev().max_by_key(|route| route.destination.prefix())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_has_a_port_only_if_its_text_names_one() {
        for (text, host, port) in [
            ("nas", "nas", None),
            ("nas:9000", "nas", Some(9000)),
            ("fd00::5", "fd00::5", None),
            ("[fd00::5]", "fd00::5", None),
            ("[fd00::5]:3300", "fd00::5", Some(3300)),
        ] {
            assert_eq!(ServerAddress::parse(text), ServerAddress { host: host.to_owned(), port });
        }
    }

    #[test]
    fn only_the_sites_own_s3_endpoints_are_blocked() {
        let routes = ["0.0.0.0/0", "192.0.2.0/24"]
            .map(|text| EgressRoute { destination: text.parse().unwrap(), allowed: true });
        let resolved = BTreeMap::from([("minio".to_owned(), vec!["10.0.0.9".parse().unwrap()])]);

        for (endpoint, is_blocked) in [
            ("minio:443", true),
            ("[fd00::9]:443", true),
            ("192.0.2.9:9000", true),
            ("192.0.2.9:443", false),
            ("203.0.113.9:9000", false),
        ] {
            let s3 = BTreeSet::from([ServerAddress::parse(endpoint)]);
            let services = ProtectedServices { s3, ..ProtectedServices::default() };
            assert_eq!(
                !services.blocklist(&resolved, &routes).is_empty(),
                is_blocked,
                "{endpoint}"
            );
        }
    }

    #[test]
    fn a_link_name_cannot_hold_a_rule() {
        assert_eq!(check_links(&["default".to_owned(), "bond0.100".to_owned()]), Ok(()));
        for name in ["", "eth0\" accept", "eth*", "a-name-of-16-byt"] {
            assert!(check_links(&[name.to_owned()]).is_err(), "{name}");
        }
    }
}
