//! `novacron network …`

pub mod address;
mod address_pool;
pub(crate) mod balancer;
pub mod command;
pub mod floating_ip;
pub mod nic;
pub mod port;
pub mod security_group;
pub mod uplink;

use std::net::IpAddr;
use std::time::Duration;

use clap::Args;
use novacron_model::network::{Cidr, NetworkKind, NetworkSpec, NetworkState};
use novacron_model::{Kind, Network, Object};
use serde_json::Value;

use crate::args::typed;
use crate::client::ApiRequest;
use crate::client::text::one_line;
use crate::failure::{Failure, Result};
use crate::output;
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, labels, lines, text};
use crate::verbs::{Help, Resource};

impl Resource for Network {
    const HELP: Help = Help {
        placeholder: "NETWORK",
        create: "Create a managed network with --subnet, a bridged one, or a user-mode (NAT) one",
        list: "List networks",
        set: "Change the subnet, MTU, DNS settings, router or labels of a network",
        delete: "Delete unused networks",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("State", |network| text(&network.status.state)),
        Column::detail("Reason", |network| text(&network.status.reason)),
        Column::detail("Warnings", |network| lines(warnings(network).cloned())),
        Column::new("Kind", |network| text(&network.spec.kind)),
        Column::new("Subnet", |network| text(&network.spec.subnet)),
        Column::detail("IPv6 subnet", |network| text(&network.spec.subnet6)),
        Column::detail("MTU", |network| text(&network.status.mtu.or(network.spec.mtu))),
        Column::detail("DNS servers", |network| text(&network.spec.dns_servers)),
        Column::detail("Search domains", |network| text(&network.spec.search_domains)),
        Column::detail("Router", |network| text(&network.spec.router)),
        Column::detail("Isolated", |network| text(&network.spec.isolated.then_some(true))),
        Column::detail("Gateway", |network| {
            text(&network.status.gateway.as_ref().map(|gateway| &gateway.node))
        }),
        Column::new("Bridge", |network| match &network.spec.uplink {
            Some(uplink) => format!("uplink {uplink}"),
            None => text(&network.spec.bridge),
        }),
        Column::detail("VLAN", |network| text(&network.spec.vlan)),
        Column::detail("Filtered", |network| text(&network.spec.is_filtered())),
        Column::detail("Guest addresses", |network| {
            lines(network.spec.guest_addresses.iter().map(Cidr::to_string))
        }),
        Column::detail("MAC addresses", |network| {
            text(&network.spec.allow_mac_addresses.then_some("any"))
        }),
        Column::new("Nodes ready", ready),
        Column::detail("Nodes", nodes),
        Column::new("Labels", labels),
        Column::AGE,
        Column::OWNER,
        Column::UID,
    ];
    type Create = CreateFlags;
    type Set = SetFlags;

    fn create_spec(flags: &CreateFlags) -> Result<Partial<NetworkSpec>> {
        let mut spec = Partial::<NetworkSpec>::new();
        let kind = if let Some(bridge) = &flags.bridge {
            spec.set(field!(bridge), bridge);
            NetworkKind::Bridge
        } else if let Some(uplink) = &flags.uplink {
            spec.set(field!(uplink), uplink);
            NetworkKind::Bridge
        } else if flags.subnets.is_empty() {
            NetworkKind::User
        } else {
            NetworkKind::Managed
        };
        spec.set(field!(kind), kind);

        for subnet in &flags.subnets {
            let field = if subnet.is_ipv4() {
                field!(NetworkSpec, subnet)
            } else {
                field!(NetworkSpec, subnet6)
            };
            if spec.has(field) {
                return Err(Failure::usage("a network has one IPv4 and at most one IPv6 subnet"));
            }
            spec.set(field, subnet);
        }

        spec.set_some(field!(mtu), flags.mtu);
        spec.set_some(field!(vlan), flags.vlan);
        spec.set_if_true(field!(filter), flags.filter);
        spec.set_if_true(field!(allow_mac_addresses), flags.allow_mac_addresses);
        spec.set_if_true(field!(isolated), flags.isolated);
        spec.set_nonempty(field!(guest_addresses), &flags.guest_addresses);
        flags.managed.apply(&mut spec);
        Ok(spec)
    }

    fn set_spec(flags: &SetFlags) -> Result<Partial<NetworkSpec>> {
        let mut spec = Partial::<NetworkSpec>::new();
        spec.set_some(field!(subnet), flags.subnet);
        spec.set_some(field!(mtu), flags.mtu);
        flags.managed.apply(&mut spec);

        if flags.no_mtu {
            spec.clear(field!(mtu));
        }
        if flags.dns.no_dns_servers {
            spec.clear(field!(dns_servers));
        }
        if flags.dns.no_search_domains {
            spec.clear(field!(search_domains));
        }
        if flags.no_router {
            spec.clear(field!(router));
        }
        Ok(spec)
    }
}

#[derive(Debug, Clone, Args)]
pub struct CreateFlags {
    /// Linux bridge on the nodes to attach guests to (br0); the daemon must run as root
    #[arg(long, group = "lan")]
    bridge: Option<String>,
    /// Uplink that connects the guests to a LAN, in place of a bridge of your own
    #[arg(long, group = "lan")]
    uplink: Option<String>,
    /// VLAN tag of the guests' frames on the bridge or uplink (1 to 4094)
    #[arg(long, value_name = "TAG", requires = "lan")]
    vlan: Option<u16>,
    /// Block spoofing on the bridge, and allow security groups and bandwidth limits
    #[arg(long, requires = "lan")]
    filter: bool,
    /// Addresses that guests may use on a filtered bridge (192.0.2.128/25); repeatable
    #[arg(long, value_name = "CIDR", value_parser = typed::<Cidr>, requires = "filter")]
    guest_addresses: Vec<Cidr>,
    /// Let NICs on a filtered bridge set any MAC address that no other VM has
    #[arg(long, requires = "filter")]
    allow_mac_addresses: bool,
    /// IPv4 subnet of a managed network (10.10.0.0/24); repeat it to add an IPv6 /64
    #[arg(long = "subnet", value_name = "CIDR", value_parser = typed::<Cidr>)]
    #[arg(conflicts_with = "lan")]
    subnets: Vec<Cidr>,
    /// MTU of a managed network [default: what the nodes' links allow, up to 1450]
    #[arg(long, value_name = "BYTES", requires = "subnets")]
    mtu: Option<u32>,
    /// Keep the guests of a managed network from opening connections to the outside
    #[arg(long, requires = "subnets")]
    isolated: bool,
    #[command(flatten)]
    managed: ManagedFlags,
}

#[derive(Debug, Clone, Args)]
pub struct SetFlags {
    /// Larger IPv4 subnet with the same start (10.10.0.0/22)
    #[arg(long, value_name = "CIDR", value_parser = typed::<Cidr>)]
    subnet: Option<Cidr>,
    /// MTU of the guests, at the latest from their next start
    #[arg(long, value_name = "BYTES")]
    mtu: Option<u32>,
    /// Derive the MTU from the nodes' links
    #[arg(long, conflicts_with = "mtu")]
    no_mtu: bool,
    #[command(flatten)]
    managed: ManagedFlags,
    #[command(flatten)]
    dns: ClearDnsFlags,
    /// Stop routing to and from other networks
    #[arg(long, conflicts_with = "router")]
    no_router: bool,
}

#[derive(Debug, Clone, Args)]
struct ManagedFlags {
    /// DNS server for the guests [default: the network's own]; may be repeated
    #[arg(long = "dns-server", value_name = "ADDRESS")]
    dns_servers: Vec<IpAddr>,
    /// Domain that guests search after NETWORK.internal; may be repeated
    #[arg(long = "search-domain", value_name = "DOMAIN")]
    search_domains: Vec<String>,
    /// Route between all networks of the project that name this router
    #[arg(long, value_name = "NAME")]
    router: Option<String>,
}

impl ManagedFlags {
    fn apply(&self, spec: &mut Partial<NetworkSpec>) {
        let domains: Vec<String> = self
            .search_domains
            .iter()
            .map(|domain| domain.trim_end_matches('.').to_owned())
            .collect();
        spec.set_nonempty(field!(dns_servers), &self.dns_servers);
        spec.set_nonempty(field!(search_domains), domains);
        spec.set_some(field!(router), self.router.as_deref());
    }
}

#[derive(Debug, Clone, Args)]
struct ClearDnsFlags {
    /// Use the network's own DNS server
    #[arg(long, conflicts_with = "dns_servers")]
    no_dns_servers: bool,
    /// Remove the search domains
    #[arg(long, conflicts_with = "search_domains")]
    no_search_domains: bool,
}

/// Patches an object's spec, unless the object has changed since it was read.
async fn patch_spec<K: Kind>(
    session: &Session,
    noun: &ResourceKind<K>,
    read: &Object<K>,
    spec: Partial<K::Spec>,
) -> Result<Value> {
    let patch = Partial::<Object<K>>::new().with(field!(spec), spec);
    let call = ApiRequest::patch(noun.path(&session.project, read.name()), &patch)
        .header(http::header::IF_MATCH, format!("\"{}\"", read.meta.revision));
    Ok(session.client.call(call).await?.value)
}

fn warnings(network: &Object<Network>) -> impl Iterator<Item = &String> {
    network.status.nodes.iter().flat_map(|node| &node.warnings)
}

/// Waits briefly for the nodes' first check of a new network, and prints what they have found.
async fn print_findings(session: &Session, name: &str) {
    const POLL_INTERVAL: Duration = Duration::from_millis(100);
    const POLLS_MAX: usize = 100;
    let noun = ResourceKind::<Network>::new(&[]);
    for _ in 0..POLLS_MAX {
        // The network has been created, so this is no failure of the command.
        let Ok(network) = session.get(&noun, name).await else { return };
        if network.status.state != NetworkState::Pending {
            for finding in network.status.reason.iter().chain(warnings(&network)) {
                output::note(format!("warning: {}", one_line(finding)));
            }
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Counts the nodes where the network is ready, out of those that have reported.
fn ready(network: &Object<Network>) -> String {
    if network.spec.kind == NetworkKind::User {
        return "all".to_owned();
    }
    let nodes = &network.status.nodes;
    let ready = nodes.iter().filter(|node| node.ready && node.reason.is_none());
    format!("{} of {}", ready.count(), nodes.len())
}

/// The status reported by each node, one per line.
fn nodes(network: &Object<Network>) -> String {
    lines(
        network.status.nodes.iter().map(|report| {
            format!("{}: {}", report.node, report.reason.as_deref().unwrap_or("ready"))
        }),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::decode::fixture;

    #[test]
    fn a_bridge_counts_the_nodes_that_have_it() {
        let network =
            fixture(json!({"spec": {"kind": "bridge", "bridge": "br0"}, "status": {"nodes": [
            {"node": "a", "ready": false, "reason": "bridge \"br0\" does not exist on node \"a\""},
            {"node": "b", "ready": true}]}}));
        assert_eq!(ready(&network), "1 of 2");
        assert_eq!(nodes(&network), "a: bridge \"br0\" does not exist on node \"a\"\nb: ready");
        assert_eq!(ready(&fixture(json!({"spec": {"kind": "bridge"}}))), "0 of 0");
        assert_eq!(ready(&fixture(json!({"spec": {"kind": "user"}}))), "all");
    }
}
