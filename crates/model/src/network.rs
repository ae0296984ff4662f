//! Networks that NICs plug into.

pub(crate) mod address;
pub mod address_pool;
pub mod addressing;
pub mod balancer;
pub mod bridge;
pub mod check;
mod cidr;
pub mod dns;
pub mod egress;
pub mod floating_ip;
pub mod host_nic;
pub mod host_ports;
pub mod ip_config;
pub mod port;
pub mod routing;
pub mod security_group;
pub mod uplink;
mod validate;
pub mod wireguard;

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

pub use cidr::Cidr;
use routing::{NetworkGateway, Segment};

use crate::kind::{
    AgentWork, Allows, Area, Descriptor, FieldRule, KindId, OnDelete, ProjectDeletion, Rbac,
    Redaction, Reference, Verb, Visibility, WriteCheck,
};
use crate::meta::{Kind, Meta, Scope};
use crate::name::Name;

/// The built-in network.
pub const DEFAULT: &str = "user";

/// Prefix of the per-node status sections: `nodes/NODE`.
pub const NODES: &str = "nodes";

/// The largest MTU that a managed network derives: Ethernet's 1500 bytes less the VXLAN headers.
pub const DEFAULT_MTU: u32 = 1450;
/// The largest MTU of a managed network.
pub const MTU_MAX: u32 = 8950;
/// The smallest MTUs that guests accept.
const IPV4_MTU_MIN: u32 = 576;
const IPV6_MTU_MIN: u32 = 1280;

/// Index of ports and floating IPs by network uid. Set on port specs and `floating-ip#binding`.
pub const ATTACHED_INDEX: &str = "attached-to-network";
/// Index of ports by VM uid.
pub const PORT_VM_INDEX: &str = "port-of-vm";
/// The index of [`access_row`].
pub const ACCESS_INDEX: &str = "network-access";
/// The index of [`router_row`].
const ROUTER_INDEX: &str = "network-router";

/// The index row of the networks that have this router.
pub fn router_row(project: Uuid, router: &Name) -> (String, String) {
    (ROUTER_INDEX.to_owned(), format!("{project}/{router}"))
}

/// An index row that makes a node set up a managed network although it has none of its ports, so
/// that the node can connect to their host addresses.
pub fn access_row(network: Uuid, node: &str) -> (String, String) {
    (ACCESS_INDEX.to_owned(), format!("{network}/{node}"))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network;

/// For an attempt to change an immutable field.
pub const CHANGE_HINT: &str = "create another network, and move the NICs to it";

impl Kind for Network {
    const KIND: &'static str = "network";
    const PLURAL: &'static str = "networks";
    const SCOPE: Scope = Scope::Project;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::Network,
        display_name: "network",
        allows: Allows::ALL,
        verbs: &[Verb::RENAME],
        // `bridge`: attach it to a host bridge or an uplink.
        rbac: Rbac { extra: &["bridge"], system_only: &["bridge"], ..Rbac::of(Area::Workloads) },
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::OnCreate {
            permission: "bridge",
            // Only bridge networks have these fields, however `kind` is encoded.
            applies: |spec| !spec["bridge"].is_null() || !spec["uplink"].is_null(),
        },
        project_deletion: ProjectDeletion::Blocks,
        fields: &[
            FieldRule::immutable("kind").server_default().hint(CHANGE_HINT),
            FieldRule::immutable("bridge").hint(CHANGE_HINT),
            FieldRule::immutable("uplink").hint(CHANGE_HINT),
            FieldRule::immutable("vlan").hint(CHANGE_HINT),
            FieldRule::immutable("filter").hint(CHANGE_HINT),
            FieldRule::immutable("guest_addresses").hint(CHANGE_HINT),
            FieldRule::immutable("allow_mac_addresses").hint(CHANGE_HINT),
            FieldRule::immutable("isolated").hint(CHANGE_HINT),
            FieldRule::immutable("subnet6").hint(CHANGE_HINT),
        ],
        references: &[Reference::new("uplink", KindId::Uplink, OnDelete::Restrict)],
        agent: AgentWork::None,
    };
    type Spec = NetworkSpec;
    type Status = NetworkStatus;

    fn summarize(_meta: &Meta, spec: &NetworkSpec, status: &mut NetworkStatus) {
        if spec.kind == NetworkKind::User {
            status.state = NetworkState::Ready;
            status.reason = None;
            return;
        }

        status.reason = status.nodes.iter().find_map(|node| node.reason.clone());
        status.mtu = (spec.kind == NetworkKind::Managed).then(|| status.effective_mtu(spec));

        let impaired = status.nodes.iter().find(|node| node.ready && node.reason.is_some());
        status.state = if status.nodes.is_empty() {
            NetworkState::Pending
        } else if let Some(node) = impaired {
            status.reason.clone_from(&node.reason);
            NetworkState::Degraded
        } else if status.nodes.iter().any(|node| node.ready) {
            NetworkState::Ready
        } else {
            NetworkState::Failed
        };
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkSpec {
    /// The type of the network. Defaults to `managed` with a subnet, to `bridge` with an uplink, and
    /// to `user` otherwise.
    #[serde(default)]
    pub kind: NetworkKind,
    /// For kind `bridge`: the Linux bridge, which must exist on every node that uses the network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 15)]
    pub bridge: Option<String>,
    /// For kind `bridge`, instead of `bridge`: the uplink that connects the guests to the LAN.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uplink: Option<Name>,
    /// For kind `bridge`: the 802.1Q tag of the guests' frames on the bridge or the uplink.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 4094)]
    pub vlan: Option<u16>,
    /// For kind `bridge`: block spoofing, and apply security groups and bandwidth limits.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filter: bool,
    /// Required with `filter`: the only address blocks that guests may use on the bridge.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>, format = "cidr", max_items = 16)]
    pub guest_addresses: Vec<Cidr>,
    /// With `filter`: NICs can set any MAC address that no other VM of the cluster has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_mac_addresses: bool,
    /// For kind `managed`: the IPv4 subnet, from /16 to /29. Its first address is the router's. It
    /// can change only to a larger subnet with the same start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "cidr")]
    pub subnet: Option<Cidr>,
    /// For kind `managed`: an optional IPv6 /64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "cidr")]
    pub subnet6: Option<Cidr>,
    /// For kind `managed`: the guests' MTU. Defaults to the largest that the nodes' links allow, up
    /// to 1450.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1280, maximum = 8950)]
    pub mtu: Option<u32>,
    /// For kind `managed`: the DNS servers that guests are told to use. Defaults to the network's
    /// own, which knows the guests' names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(deserialize_with = "address::canonical_list")]
    #[schema(value_type = Vec<String>, format = "ip", max_items = 3)]
    pub dns_servers: Vec<IpAddr>,
    /// For kind `managed`: the domains that guests search after `NAME.internal`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 5)]
    pub search_domains: Vec<String>,
    /// For kind `managed`: a name of your choice. Traffic is routed between the project's networks
    /// that have the same one, and their subnets must not overlap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub router: Option<Name>,
    /// For kind `managed`: guests reach only each other and the networks with the same `router`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub isolated: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NetworkKind {
    /// User-mode networking: outbound through the host's stack, plus port forwards. Needs no
    /// privileges.
    #[default]
    User,
    /// A Linux bridge on the node: guests share its layer 2 segment. Needs root.
    Bridge,
    /// A private network across all nodes, with DHCP, DNS, NAT and security groups. Needs root.
    Managed,
}

impl NetworkKind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Bridge => "bridge",
            Self::Managed => "managed",
        }
    }
}

impl NetworkSpec {
    /// Whether spoofing is blocked, and security groups and bandwidth limits apply.
    pub fn is_filtered(&self) -> bool {
        self.kind == NetworkKind::Managed || self.filter
    }

    /// The smallest MTU that the network derives from its nodes' links.
    pub fn min_mtu(&self) -> u32 {
        if self.subnet6.is_some() { IPV6_MTU_MIN } else { IPV4_MTU_MIN }
    }

    /// Whether its NICs have ports. Each node then keeps the network in a namespace of its own.
    pub fn has_ports(&self) -> bool {
        self.is_filtered() || self.bridge_vlan().is_some()
    }

    /// The host's link that the guests of a bridge network are attached to.
    pub fn host_link(&self) -> Option<String> {
        let segment = |name: &Name| uplink::segment_name(name.as_str(), self.vlan);
        self.uplink.as_ref().map(segment).or_else(|| self.bridge.clone())
    }

    /// The tag of the guests' frames on [`Self::host_link`]. An uplink adds the tag further on.
    pub fn bridge_vlan(&self) -> Option<u16> {
        self.vlan.filter(|_| self.uplink.is_none())
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkStatus {
    /// The overall state, derived from the other fields.
    #[serde(default)]
    pub state: NetworkState,
    /// Derived: why the network is not ready on some node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// For kind `managed`: the MTU in effect. Writer: the network's planner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
    /// One section per node that has checked the network, except for kind `user`. Writer: that
    /// node's agent.
    #[serde(default)]
    pub nodes: Vec<NetworkNode>,
    /// For kind `managed`. Writer: admission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segment: Option<Segment>,
    /// For kind `managed`. Writer: the network's planner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<NetworkGateway>,
}

impl NetworkStatus {
    /// The MTU of a managed network.
    pub fn effective_mtu(&self, spec: &NetworkSpec) -> u32 {
        spec.mtu.or(self.mtu).unwrap_or(DEFAULT_MTU)
    }

    /// The largest MTU, up to the default, that all nodes allow.
    pub fn derived_mtu(&self, spec: &NetworkSpec) -> u32 {
        let limits = self.nodes.iter().filter_map(|node| node.max_mtu);
        limits.fold(DEFAULT_MTU, u32::min).max(spec.min_mtu())
    }

    /// The status reported by a node.
    pub fn on(&self, node: &str) -> Option<&NetworkNode> {
        self.nodes.iter().find(|entry| entry.node.as_str() == node)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NetworkState {
    /// No node has reported yet.
    #[default]
    Pending,
    /// At least one node is ready.
    Ready,
    /// NICs can be plugged in, but on some node the guests lack DNS or outbound traffic, or lose
    /// large packets.
    Degraded,
    Failed,
}

/// Whether NICs can be plugged into the network on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkNode {
    /// The node's name.
    pub node: Name,
    /// Whether NICs can be plugged into the network on this node.
    pub ready: bool,
    /// Why the network is not ready or, if it is, what does not work for its guests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// For kind `managed`: the largest MTU that the node's links allow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_mtu: Option<u32>,
    /// What limits the guests although the network works, such as an overlapping subnet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl NetworkNode {
    pub fn ready(node: Name) -> Self {
        Self { node, ready: true, reason: None, max_mtu: None, warnings: Vec::new() }
    }

    pub fn failed(node: Name, reason: String) -> Self {
        Self { ready: false, reason: Some(reason), ..Self::ready(node) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bridged(bridge: &str) -> NetworkSpec {
        let bridge = Some(bridge.to_owned());
        NetworkSpec { kind: NetworkKind::Bridge, bridge, ..NetworkSpec::default() }
    }

    #[test]
    fn bridge_name_must_be_a_valid_interface_name() {
        let check = |bridge: &str| bridged(bridge).check();
        for good in ["br0", "vmbr0.100", "a", "fifteen-letters", "br-lan_1"] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for bad in ["", ".", "..", "a/b", "a b", "a\tb", "eth0:1", "sixteen-letters!", "brücke"] {
            assert_eq!(check(bad).unwrap_err().field.as_deref(), Some("spec.bridge"), "{bad}");
        }
    }

    #[test]
    fn network_is_ready_if_any_node_is() {
        let spec = bridged("br0");
        let state = |ready: &[bool]| {
            let node = |ready: &bool| NetworkNode {
                ready: *ready,
                reason: (!ready).then(|| "gone".to_owned()),
                ..NetworkNode::ready(Name::new("n").unwrap())
            };
            let nodes = ready.iter().map(node).collect();
            let mut status = NetworkStatus { nodes, ..NetworkStatus::default() };
            Network::summarize(&meta(), &spec, &mut status);
            (status.state, status.reason.is_some())
        };
        assert_eq!(state(&[]), (NetworkState::Pending, false));
        assert_eq!(state(&[true]), (NetworkState::Ready, false));
        assert_eq!(state(&[true, false]), (NetworkState::Ready, true));
        assert_eq!(state(&[false]), (NetworkState::Failed, true));
    }

    #[test]
    fn one_impaired_node_degrades_a_network_and_the_smallest_link_sets_its_mtu() {
        let spec = NetworkSpec { kind: NetworkKind::Managed, ..NetworkSpec::default() };
        let node = |max_mtu| NetworkNode { max_mtu, ..NetworkNode::ready(Name::new("n").unwrap()) };
        let mut status =
            NetworkStatus { nodes: vec![node(Some(8950)), node(None)], ..NetworkStatus::default() };
        Network::summarize(&meta(), &spec, &mut status);
        assert_eq!((status.state, status.mtu), (NetworkState::Ready, Some(1450)));
        status.nodes.push(NetworkNode { reason: Some("no DNS".to_owned()), ..node(Some(1350)) });
        Network::summarize(&meta(), &spec, &mut status);
        assert_eq!((status.state, status.derived_mtu(&spec)), (NetworkState::Degraded, 1350));
        assert_eq!(status.reason.as_deref(), Some("no DNS"));
    }

    fn meta() -> Meta {
        serde_json::from_value(serde_json::json!({
            "name": "lan", "uid": "00000000-0000-0000-0000-000000000000", "owner": "",
            "revision": 1, "generation": 1, "created": "2026-01-01T00:00:00Z",
        }))
        .unwrap()
    }
}
