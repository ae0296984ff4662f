//! Security groups: stateful firewall rules for ports.

mod text;

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Cidr;
use crate::error::{Error, Result};
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, KindId, OnDelete, ProjectDeletion, Rbac, Redaction,
    Reference, Visibility, WriteCheck,
};
use crate::meta::{Kind, Meta, Scope};
use crate::name::Name;
pub use text::RuleList;

/// The group's list of [`SecurityGroupNode`]s, with a section for each node.
pub const NODES: &str = "nodes";
const RULES_MAX: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SecurityGroup;

impl Kind for SecurityGroup {
    const KIND: &'static str = "security-group";
    const PLURAL: &'static str = "security-groups";
    const SCOPE: Scope = Scope::Project;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::SecurityGroup,
        display_name: "security group",
        allows: Allows::ALL,
        verbs: &[],
        rbac: Rbac::of(Area::Workloads),
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::Blocks,
        fields: &[],
        references: &[Reference::new("rules.group", KindId::SecurityGroup, OnDelete::Restrict)],
        agent: AgentWork::None,
    };
    type Spec = SecurityGroupSpec;
    type Status = SecurityGroupStatus;
}

impl SecurityGroup {
    /// Only changes are reported, because a NIC gets its tap after its first rules are in effect.
    pub fn has_changed(meta: &Meta) -> bool {
        meta.generation > 1
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecurityGroupSpec {
    /// The allowed traffic. A port with groups accepts only what their ingress rules allow. It may
    /// send anything unless one of its groups has an egress rule.
    #[serde(default)]
    #[schema(max_items = 256)]
    pub rules: Vec<SecurityRule>,
}

impl SecurityGroupSpec {
    pub fn check(&self) -> Result<()> {
        if self.rules.len() > RULES_MAX {
            let message = format!("a security group has at most {RULES_MAX} rules");
            return Err(Error::invalid("spec.rules", message));
        }
        self.rules.iter().enumerate().try_for_each(|(index, rule)| {
            rule.check().map_err(|error| error.at(format!("spec.rules[{index}]")))
        })
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecurityGroupStatus {
    /// The number of ports in the group. Derived when read.
    #[serde(default)]
    pub ports: u32,
    /// The responding nodes with a NIC in the group that have not applied its last change. Derived
    /// when read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending_nodes: Vec<Name>,
    /// One section for each node that has tried to apply a change. Writer: that node's agent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<SecurityGroupNode>,
}

impl SecurityGroupStatus {
    /// Why a node has failed to apply this generation of the rules, if one has.
    pub fn failure(&self, generation: u64) -> Option<String> {
        let mut reports = self.nodes.iter().filter(|report| {
            report.generation == generation && self.pending_nodes.contains(&report.node)
        });
        reports.find_map(|SecurityGroupNode { node, error, .. }| {
            Some(format!("node \"{node}\" cannot apply its rules: {}", error.as_ref()?))
        })
    }
}

/// What has become of a change of the rules on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecurityGroupNode {
    /// The node's name.
    pub node: Name,
    /// The generation of the rules.
    pub generation: u64,
    /// Why they are not in effect on all of the node's NICs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Allows new connections; their replies are always allowed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecurityRule {
    /// Whether the rule allows connections to the guest (`ingress`, the default) or from it
    /// (`egress`).
    #[serde(default)]
    pub direction: TrafficDirection,
    /// The IP protocol that the rule allows.
    pub protocol: IpProtocol,
    /// The destination port, or the first of a range. Absent means all ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 65535)]
    pub port: Option<u16>,
    /// The last port of a range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 65535)]
    pub last_port: Option<u16>,
    /// For protocol `ip`: the IP protocol, such as 47 for GRE.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 255)]
    pub protocol_number: Option<u8>,
    /// The ICMP type, for the protocols `icmpv4` and `icmpv6`. Absent means all types.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 255)]
    pub icmp_type: Option<u8>,
    /// The ICMP code, which needs `icmp_type`. Absent means all codes of the type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 255)]
    pub icmp_code: Option<u8>,
    /// The addresses of the other side. Without `cidr` and `group`, the rule allows any address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "cidr")]
    pub cidr: Option<Cidr>,
    /// The other side is a port of this group on the same network, or on one with the same router.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<Name>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TrafficDirection {
    /// To the guest.
    #[default]
    Ingress,
    /// From the guest.
    Egress,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum IpProtocol {
    #[default]
    Tcp,
    Udp,
    /// ICMP for IPv4 and IPv6.
    Icmp,
    Any,
    Icmpv4,
    Icmpv6,
    /// The protocol that `protocol_number` names.
    Ip,
}

impl IpProtocol {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Icmp => "icmp",
            Self::Any => "any",
            Self::Icmpv4 => "icmpv4",
            Self::Icmpv6 => "icmpv6",
            Self::Ip => "ip",
        }
    }

    pub fn has_ports(self) -> bool {
        matches!(self, Self::Tcp | Self::Udp)
    }
}

impl FromStr for IpProtocol {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let all =
            [Self::Tcp, Self::Udp, Self::Icmp, Self::Icmpv4, Self::Icmpv6, Self::Ip, Self::Any];
        let found = all.into_iter().find(|protocol| protocol.as_str().eq_ignore_ascii_case(text));
        found.ok_or_else(|| {
            Error::invalid(
                "protocol",
                "the protocol must be tcp, udp, icmp, icmpv4, icmpv6, ip or any",
            )
        })
    }
}

/// Checks a number for [`IpProtocol::Ip`]. A protocol that has a variant is written as that.
pub fn check_protocol_number(number: u8) -> Result<()> {
    let name = match number {
        0 => return Err(Error::invalid("", "a protocol number must be between 1 and 255")),
        1 => "icmp",
        6 => "tcp",
        17 => "udp",
        58 => "icmpv6",
        _ => return Ok(()),
    };
    Err(Error::invalid("", format!("write protocol {number} as {name}")))
}

impl SecurityRule {
    /// The first and last port; `None` means all.
    pub fn ports(&self) -> Option<(u16, u16)> {
        self.port.map(|first| (first, self.last_port.unwrap_or(first)))
    }

    /// Whether the rule's protocol exists in IPv4, or else in IPv6.
    pub fn applies_to(&self, is_ipv4: bool) -> bool {
        match self.protocol {
            IpProtocol::Icmpv4 => is_ipv4,
            IpProtocol::Icmpv6 => !is_ipv4,
            _ => true,
        }
    }

    /// Whether it selects more than TCP, UDP, all of ICMP, or everything.
    pub fn has_protocol_details(&self) -> bool {
        matches!(self.protocol, IpProtocol::Icmpv4 | IpProtocol::Icmpv6 | IpProtocol::Ip)
    }

    fn check(&self) -> Result<()> {
        self.check_protocol()?;
        let message = match self.ports() {
            _ if self.cidr.is_some() && self.group.is_some() => {
                "a rule has either an address block or a group"
            }
            None if self.last_port.is_some() => "a port range needs its first port",
            Some(_) if !self.protocol.has_ports() => "only tcp and udp have ports",
            Some((0, _)) => "a port must be between 1 and 65535",
            Some((first, last)) if last < first => "a port range must start with its lower port",
            _ => return Ok(()),
        };
        Err(Error::invalid("", message))
    }

    fn check_protocol(&self) -> Result<()> {
        // An older client would drop the type of an `icmp` rule, and write a wider rule back.
        let is_icmp = matches!(self.protocol, IpProtocol::Icmpv4 | IpProtocol::Icmpv6);
        let message = match (self.protocol, self.protocol_number) {
            _ if self.icmp_type.is_some() && !is_icmp => "only icmpv4 and icmpv6 have types",
            _ if self.icmp_code.is_some() && self.icmp_type.is_none() => {
                "an ICMP code needs its type"
            }
            _ if self.cidr.is_some_and(|cidr| !self.applies_to(cidr.is_ipv4())) => {
                "the address block and the version of ICMP do not match"
            }
            (IpProtocol::Ip, Some(number)) => return check_protocol_number(number),
            (IpProtocol::Ip, None) => "protocol ip needs a number; any allows all protocols",
            (_, Some(_)) => "only protocol ip has a number",
            (_, None) => return Ok(()),
        };
        Err(Error::invalid("", message))
    }
}
