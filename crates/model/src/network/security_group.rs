//! Security groups: stateful firewall rules for ports.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Cidr;
use crate::error::{Error, Result};
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, KindId, OnDelete, ProjectDeletion, Rbac, Redaction,
    Reference, Visibility, WriteCheck,
};
use crate::meta::{Kind, Scope};
use crate::name::Name;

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
        references: &[Reference::new("rules.group", KindId::SecurityGroup, OnDelete::Restrict)],
        agent: AgentWork::None,
    };
    type Spec = SecurityGroupSpec;
    type Status = SecurityGroupStatus;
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
}

/// Allows new connections; their replies are always allowed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecurityRule {
    #[serde(default)]
    pub direction: TrafficDirection,
    pub protocol: IpProtocol,
    /// The destination port, or the first of a range. Absent means all ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 65535)]
    pub port: Option<u16>,
    /// The last port of a range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 65535)]
    pub last_port: Option<u16>,
    /// The addresses of the other side. Without `cidr` and `group`, the rule allows any address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub cidr: Option<Cidr>,
    /// The other side is a port of this group on the same network.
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
}

impl IpProtocol {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Icmp => "icmp",
            Self::Any => "any",
        }
    }

    pub fn has_ports(self) -> bool {
        matches!(self, Self::Tcp | Self::Udp)
    }
}

impl FromStr for IpProtocol {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut all = [Self::Tcp, Self::Udp, Self::Icmp, Self::Any].into_iter();
        all.find(|protocol| protocol.as_str().eq_ignore_ascii_case(text))
            .ok_or_else(|| Error::invalid("protocol", "the protocol must be tcp, udp, icmp or any"))
    }
}

impl SecurityRule {
    /// The first and last port; `None` means all.
    pub fn ports(&self) -> Option<(u16, u16)> {
        self.port.map(|first| (first, self.last_port.unwrap_or(first)))
    }

    fn check(&self) -> Result<()> {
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

    /// Reads `from=PEER` or `to=PEER`.
    fn parse_peer(&mut self, text: &str) -> Result<()> {
        let (word, peer) = text.split_once('=').ok_or_else(malformed)?;
        self.direction = match word.to_ascii_lowercase().as_str() {
            "from" => TrafficDirection::Ingress,
            "to" => TrafficDirection::Egress,
            _ => return Err(malformed()),
        };
        match peer.strip_prefix("group:") {
            Some(group) => self.group = Some(Name::new(group)?),
            None if peer.eq_ignore_ascii_case("any") => {}
            None => self.cidr = Some(peer.parse()?),
        }
        Ok(())
    }
}

fn malformed() -> Error {
    Error::invalid("", "a rule has the form PROTOCOL[:PORT[-PORT]][:from=PEER|:to=PEER]")
        .hint("for example tcp:80, tcp:22:from=group:admin or udp:53:to=10.0.0.0/8")
}

impl FromStr for SecurityRule {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let text = text.trim();
        let (protocol, mut rest) = text.split_once(':').unwrap_or((text, ""));
        let protocol = protocol.parse().map_err(|_| malformed())?;
        let mut rule = Self { protocol, ..Self::default() };
        if rest.starts_with(|c: char| c.is_ascii_digit()) {
            let (ports, peer) = rest.split_once(':').unwrap_or((rest, ""));
            let number = |text: &str| {
                let invalid = || Error::invalid("", "a port must be between 1 and 65535");
                text.parse::<u16>().map_err(|_| invalid())
            };
            let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
            let (first, last) = (number(first)?, number(last)?);
            rule.port = Some(first);
            rule.last_port = (last != first).then_some(last);
            rest = peer;
        }
        // A trailing colon is probably an empty variable, and must not open all ports.
        if text.ends_with(':') && !text.ends_with("::") {
            return Err(malformed());
        }
        if !rest.is_empty() {
            rule.parse_peer(rest)?;
        }
        rule.check()?;
        Ok(rule)
    }
}

impl fmt::Display for SecurityRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.protocol.as_str())?;
        match self.ports() {
            Some((first, last)) if first == last => write!(f, ":{first}")?,
            Some((first, last)) => write!(f, ":{first}-{last}")?,
            None => {}
        }
        let is_egress = self.direction == TrafficDirection::Egress;
        let word = if is_egress { "to" } else { "from" };
        match (&self.group, self.cidr) {
            (Some(group), _) => write!(f, ":{word}=group:{group}"),
            (None, Some(cidr)) => write!(f, ":{word}={cidr}"),
            (None, None) if is_egress => f.write_str(":to=any"),
            (None, None) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_printed_as_they_are_written() {
        let rules = "tcp:80 tcp udp:5000-5010:from=10.0.0.0/8 tcp:22:from=group:admin icmp \
                     any:to=any tcp:443:to=fd00::/8";
        for text in rules.split_whitespace() {
            assert_eq!(text.parse::<SecurityRule>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn malformed_rules_are_rejected() {
        let rules = "80 tcp: tcp:: tcp:0 tcp:70000 tcp:9-3 icmp:8 tcp:80:from= tcp:80:via=any \
                     tcp:80,443 tcp:http tcp:22:from=group:A;b tcp:22:from=10.0.0.1/8";
        for text in rules.split_whitespace() {
            assert!(text.parse::<SecurityRule>().is_err(), "{text}");
        }
    }
}
