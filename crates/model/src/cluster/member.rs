//! Members: the nodes of the cluster and their roles in Raft.

use std::net::{Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::{Error, Result};
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, FieldRule, KindId, ProjectDeletion, Rbac, Redaction, Verb,
    VerbResponse, Visibility, WriteCheck,
};
use crate::meta::{Kind, Object, Scope};
use crate::units::Time;

/// A cluster member; it has the same name as its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Member;

impl Kind for Member {
    const KIND: &'static str = "member";
    const PLURAL: &'static str = "members";
    const SCOPE: Scope = Scope::Cluster;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::Member,
        display_name: "member",
        allows: Allows { create: false, update: true, delete: true },
        verbs: VERBS,
        rbac: Rbac::of(Area::Infrastructure),
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::NotInProject,
        fields: &[
            FieldRule::immutable("number").read_only(),
            FieldRule::immutable("address")
                .read_only()
                .hint("a node reports its address when it starts"),
            FieldRule::immutable("replica")
                .read_only()
                .hint("a member gets a replica to become a voter"),
        ],
        references: &[],
        agent: AgentWork::None,
    };
    type Spec = MemberSpec;
    type Status = MemberStatus;
}

const VERBS: &[Verb] = &[
    Verb::new("promote", "Makes the member a permanent voter.", None, VerbResponse::Object),
    Verb::new("demote", "Makes the member a non-voter.", None, VerbResponse::Object),
];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberSpec {
    /// The node's Raft id; immutable and never reused.
    pub number: u64,
    /// `HOST:PORT` at which other nodes reach it; may be empty in a single-node cluster.
    #[serde(default)]
    pub address: String,
    /// Whether the member votes in Raft and runs VMs. Defaults to `auto`.
    #[serde(default)]
    pub role: MemberRole,
    /// The member has a replica of the state and the cluster's keys. A member without them receives
    /// them before it becomes a voter.
    #[serde(default = "has_replica")]
    pub replica: bool,
}

/// The default for members that joined under an earlier version.
fn has_replica() -> bool {
    true
}

/// The role of a member. A majority of the voters must be reachable for quorum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MemberRole {
    /// Votes when the cluster needs its vote.
    #[default]
    Auto,
    /// Always votes.
    Voter,
    /// Never votes.
    Worker,
    /// Always votes, and runs no VMs.
    Witness,
}

impl MemberRole {
    pub fn may_vote(self) -> bool {
        self != Self::Worker
    }

    /// Whether the role always votes, regardless of other members.
    pub fn must_vote(self) -> bool {
        matches!(self, Self::Voter | Self::Witness)
    }
}

/// Stored status of a member; live status is in [`crate::cluster::ClusterView`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberStatus {
    /// The member has not rejoined since the cluster was recovered. Writer: the recovery; the
    /// member's agent removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited: Option<Awaited>,
    /// The newest cluster version that its binary supports; absent means the first version. Writer:
    /// the member at startup; a worker writes it through its voter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// Where it receives migrations, replicated writes and images: its address in the subnet
    /// `data_network` of its settings. Writer: the member's agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = Ipv4)]
    pub data_address: Option<Ipv4Addr>,
    /// Present while the cluster encrypts its overlay. Writer: the member's agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wireguard: Option<crate::network::wireguard::WireGuardStatus>,
    /// Present while the node restricts the egress of guests. Writer: the member's agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub egress: Option<crate::network::egress::EgressReport>,
}

/// The status section with [`MemberStatus::data_address`].
pub const DATA_ADDRESS: &str = "data_address";

/// The `HOST:PORT` at which `from` sends bulk data to `to`. It is in the data network if both are.
pub fn data_endpoint(from: &Object<Member>, to: &Object<Member>) -> String {
    let data_address = from.status.data_address.and(to.status.data_address);
    match data_address.zip(to.spec.address.rsplit_once(':')) {
        Some((address, (_, port))) => format!("{address}:{port}"),
        None => to.spec.address.clone(),
    }
}

/// Marks a member that has not rejoined after a recovery. No VM starts while any member is awaited.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Awaited {
    /// When the cluster was recovered.
    pub since: Time,
}

/// Validates `HOST:PORT`, where the host is a name, an IPv4 address or a bracketed IPv6 address.
/// Wildcard addresses are rejected because peers cannot connect to them.
pub fn check_address(field: &str, text: &str) -> Result<()> {
    let invalid = |why: &str| {
        let shown: String = text.chars().filter(|c| !c.is_control()).take(64).collect();
        Error::invalid(field, format!("\"{shown}\" is not a valid node address: {why}"))
            .hint("write HOST:PORT, such as 10.0.0.1:7601 or [2001:db8::1]:7601")
    };

    let (host, port) = text.rsplit_once(':').ok_or_else(|| invalid("the port is missing"))?;
    let is_numeric = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    if !is_numeric || port.parse::<u16>().unwrap_or(0) == 0 {
        return Err(invalid("the port is not a number from 1 to 65535"));
    }

    let is_wildcard = if let Some(inner) = host.strip_prefix('[') {
        let inner = inner.strip_suffix(']').ok_or_else(|| invalid("a bracket is missing"))?;
        inner.parse::<Ipv6Addr>().map_err(|_| invalid("not an IPv6 address"))?.is_unspecified()
    } else if let Ok(address) = host.parse::<Ipv4Addr>() {
        address.is_unspecified()
    } else if is_host_name(host) {
        false
    } else {
        return Err(invalid("not a name and not an IP address"));
    };
    if is_wildcard {
        return Err(invalid("it is a wildcard address"));
    }
    Ok(())
}

/// RFC 1123, section 2.1. A last label of digits only would be read as an IPv4 address.
fn is_host_name(host: &str) -> bool {
    let label = |label: &str| {
        let bytes = label.as_bytes();
        matches!(bytes.len(), 1..=63)
            && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'-')
            && bytes[0] != b'-'
            && bytes[bytes.len() - 1] != b'-'
    };
    let last = host.rsplit('.').next().unwrap_or_default();
    host.len() <= 253
        && host.split('.').all(label)
        && !last.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_connectable_addresses_are_valid() {
        for good in ["10.0.0.1:7601", "[2001:db8::1]:7601", "n1.example.org:1", "n1:65535"] {
            assert_eq!(check_address("address", good), Ok(()), "{good}");
        }
        for bad in [
            "",
            "n1",
            ":7601",
            "n1:",
            "n1:0",
            "n1:+1",
            "n1:65536",
            "0.0.0.0:7601",
            "[::]:7601",
            "2001:db8::1:7601",
            "[n1]:7601",
            "[::1:7601",
            "10.0.0:7601",
            "n 1:7601",
            "-n1:7601",
            "https://n1:7601",
        ] {
            let error = check_address("address", bad).unwrap_err();
            assert_eq!(error.field.as_deref(), Some("address"), "{bad}");
        }
    }
}
