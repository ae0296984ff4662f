//! The first packet of a connection, and the rules that select it.

use std::fmt;

use novacron_model::compute::vm::Protocol;
use novacron_model::network::check::NetworkCheckRequest;
use novacron_model::network::security_group::{IpProtocol, SecurityRule, check_protocol_number};
use novacron_model::{Error, Result};

/// The reason if [`Traffic::can_pass_nat`] is false.
pub(super) const NAT_NEEDS_ICMP_REQUEST: &str =
    "only ICMP requests, such as echo, can start a connection";
const ECHO_REQUEST: u8 = 8;
const ECHO_REQUEST_6: u8 = 128;
const ROUTER_ADVERTISEMENT: u8 = 134;
const REDIRECT: u8 = 137;
/// The ICMP requests: echo, timestamp, information and address mask.
const REQUESTS: [u8; 4] = [ECHO_REQUEST, 13, 15, 17];
/// The ICMPv6 requests: echo and node information.
const REQUESTS_6: [u8; 2] = [ECHO_REQUEST_6, 139];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Traffic {
    /// With the destination port.
    Port(Protocol, u16),
    /// With the type, unless it is an echo request. The code is zero.
    Icmp(Option<u8>),
    /// With the protocol's number.
    Other(u8),
}

impl Traffic {
    /// Validates the traffic that a request describes. Its other fields imply an omitted protocol.
    pub fn from_request(request: &NetworkCheckRequest) -> Result<Self> {
        let NetworkCheckRequest { port, protocol_number, icmp_type, .. } = *request;
        let protocol = request.protocol.unwrap_or(match (port, protocol_number) {
            (Some(_), _) => IpProtocol::Tcp,
            (None, Some(_)) => IpProtocol::Ip,
            (None, None) => IpProtocol::Icmp,
        });
        if matches!(protocol, IpProtocol::Any | IpProtocol::Icmpv4 | IpProtocol::Icmpv6) {
            return Err(Error::invalid("protocol", "the protocol must be tcp, udp, icmp or ip"));
        }

        if port == Some(0) || protocol.has_ports() != port.is_some() {
            let message = "tcp and udp need a port from 1 to 65535; other protocols have none";
            return Err(Error::invalid("port", message));
        }
        let needs_number = protocol == IpProtocol::Ip;
        if needs_number != protocol_number.is_some() {
            let message = "protocol ip needs a number; other protocols have none";
            return Err(Error::invalid("protocol_number", message));
        }
        if icmp_type.is_some() && protocol != IpProtocol::Icmp {
            return Err(Error::invalid("icmp_type", "only icmp has types"));
        }

        Ok(match (port, protocol_number) {
            (Some(port), _) if protocol == IpProtocol::Udp => Self::Port(Protocol::Udp, port),
            (Some(port), _) => Self::Port(Protocol::Tcp, port),
            (None, Some(number)) => {
                check_protocol_number(number).map_err(|error| error.at("protocol_number"))?;
                Self::Other(number)
            }
            (None, None) => Self::Icmp(icmp_type),
        })
    }

    /// Whether the rule selects the packet, whatever its addresses.
    pub fn matches(self, rule: &SecurityRule, is_ipv4: bool) -> bool {
        match (self, rule.protocol) {
            (_, IpProtocol::Any) => true,
            (Self::Port(Protocol::Tcp, port), IpProtocol::Tcp)
            | (Self::Port(Protocol::Udp, port), IpProtocol::Udp) => {
                rule.ports().is_none_or(|(first, last)| (first..=last).contains(&port))
            }
            (Self::Icmp(kind), IpProtocol::Icmp | IpProtocol::Icmpv4 | IpProtocol::Icmpv6) => {
                let kind = kind.unwrap_or(if is_ipv4 { ECHO_REQUEST } else { ECHO_REQUEST_6 });
                rule.applies_to(is_ipv4)
                    && rule.icmp_type.is_none_or(|allowed| allowed == kind)
                    && rule.icmp_code.is_none_or(|code| code == 0)
            }
            (Self::Other(number), IpProtocol::Ip) => rule.protocol_number == Some(number),
            _ => false,
        }
    }

    /// The verdict on packets that no security group decides on, with its reason.
    pub fn fixed_verdict(self, is_ipv4: bool) -> Option<(bool, &'static str)> {
        match self {
            _ if is_ipv4 => None,
            Self::Icmp(Some(ROUTER_ADVERTISEMENT | REDIRECT)) => {
                Some((false, "guests may not pose as IPv6 routers"))
            }
            // The other messages of neighbour discovery, and those of multicast listener discovery.
            Self::Icmp(Some(130..=136 | 143)) => Some((true, "neighbour discovery always passes")),
            _ => None,
        }
    }

    /// Whether it starts a connection that can be translated. Of ICMP, only requests do.
    pub fn can_pass_nat(self, is_ipv4: bool) -> bool {
        match self {
            Self::Icmp(Some(kind)) if is_ipv4 => REQUESTS.contains(&kind),
            Self::Icmp(Some(kind)) => REQUESTS_6.contains(&kind),
            _ => true,
        }
    }
}

impl fmt::Display for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Port(Protocol::Tcp, port) => write!(f, "tcp port {port}"),
            Self::Port(Protocol::Udp, port) => write!(f, "udp port {port}"),
            Self::Icmp(None) => f.write_str("icmp"),
            Self::Icmp(Some(kind)) => write!(f, "icmp type {kind}"),
            Self::Other(number) => write!(f, "ip protocol {number}"),
        }
    }
}
