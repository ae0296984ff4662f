//! The text form of rules: `tcp:80,443:from=group:web`.

use std::fmt;

use super::{IpProtocol, RULES_MAX, SecurityRule, TrafficDirection};
use crate::error::{Error, Result};
use crate::name::Name;

/// The IP protocols that may be written by name instead of as `ip:NUMBER`.
const PROTOCOLS: [(&str, u8); 8] = [
    ("igmp", 2),
    ("ipip", 4),
    ("gre", 47),
    ("esp", 50),
    ("ah", 51),
    ("ospf", 89),
    ("vrrp", 112),
    ("sctp", 132),
];

/// The ICMP types that may be written by name, with their numbers in ICMP and ICMPv6.
const ICMP_TYPES: [(&str, u8, u8); 5] = [
    ("echo-request", 8, 128),
    ("echo-reply", 0, 129),
    ("destination-unreachable", 3, 1),
    ("time-exceeded", 11, 3),
    ("parameter-problem", 12, 4),
];

/// The rules that one text stands for: one for each item of its list of ports or ICMP types.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleList(pub Vec<SecurityRule>);

impl std::str::FromStr for RuleList {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let text = text.trim();
        // A trailing colon is probably an empty variable, and must not open all ports.
        if text.ends_with(':') && !text.ends_with("::") {
            return Err(malformed());
        }

        let (protocol, rest) = text.split_once(':').unwrap_or((text, ""));
        let (first, tail) = rest.split_once(':').unwrap_or((rest, ""));
        let has_list = !rest.is_empty() && !first.contains('=');
        let peer = if has_list { tail } else { rest };

        let mut common = parse_protocol(protocol)?;
        if !peer.is_empty() {
            parse_peer(&mut common, peer)?;
        }

        let mut rules = Vec::new();
        if has_list {
            for item in first.split(',').take(RULES_MAX + 1) {
                rules.extend(with_item(&common, item.trim())?);
            }
        } else {
            rules.push(common);
        }

        if rules.len() > RULES_MAX {
            return Err(Error::invalid("", format!("a list has at most {RULES_MAX} items")));
        }
        rules.iter().try_for_each(SecurityRule::check)?;
        Ok(Self(rules))
    }
}

fn malformed() -> Error {
    Error::invalid("", "a rule has the form PROTOCOL[:PORTS][:from=PEER|:to=PEER]").hint(
        "for example tcp:80,443, tcp:22:from=group:admin, udp:53:to=10.0.0.0/8, icmp:8 or ip:47",
    )
}

fn parse_protocol(text: &str) -> Result<SecurityRule> {
    let named = PROTOCOLS.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    let protocol_number = named.map(|(_, number)| *number);
    let protocol =
        if named.is_some() { IpProtocol::Ip } else { text.parse().map_err(|_| malformed())? };
    Ok(SecurityRule { protocol, protocol_number, ..SecurityRule::default() })
}

/// Reads `from=PEER` or `to=PEER`.
fn parse_peer(rule: &mut SecurityRule, text: &str) -> Result<()> {
    let (word, peer) = text.split_once('=').ok_or_else(malformed)?;
    rule.direction = match word.to_ascii_lowercase().as_str() {
        "from" => TrafficDirection::Ingress,
        "to" => TrafficDirection::Egress,
        _ => return Err(malformed()),
    };
    match peer.strip_prefix("group:") {
        Some(group) => rule.group = Some(Name::new(group)?),
        None if peer.eq_ignore_ascii_case("any") => {}
        None => rule.cidr = Some(peer.parse()?),
    }
    Ok(())
}

/// The rules for one port range, ICMP type or protocol number.
fn with_item(common: &SecurityRule, item: &str) -> Result<Vec<SecurityRule>> {
    let mut rule = common.clone();
    match rule.protocol {
        IpProtocol::Icmp | IpProtocol::Icmpv4 | IpProtocol::Icmpv6 => {
            return with_type(common, item);
        }
        IpProtocol::Ip if rule.protocol_number.is_none() => {
            rule.protocol_number = Some(byte(item, "a protocol")?);
        }
        _ => {
            let (first, last) = item.split_once('-').unwrap_or((item, item));
            let first = port(first)?;
            rule.port = Some(first);
            rule.last_port = Some(port(last)?).filter(|last| *last != first);
        }
    }
    Ok(vec![rule])
}

fn port(text: &str) -> Result<u16> {
    text.parse().map_err(|_| Error::invalid("", "a port must be between 1 and 65535"))
}

fn byte(text: &str, what: &str) -> Result<u8> {
    text.parse().map_err(|_| Error::invalid("", format!("{what} must be a number up to 255")))
}

/// With `icmp`, a number is a type of IPv4, and a name stands for its type in both versions.
fn with_type(common: &SecurityRule, item: &str) -> Result<Vec<SecurityRule>> {
    let mut parts = item.splitn(2, '/');
    let kind = parts.next().unwrap_or_default();
    let icmp_code = parts.next().map(|code| byte(code, "an ICMP code")).transpose()?;
    let named = ICMP_TYPES.iter().find(|(name, ..)| name.eq_ignore_ascii_case(kind));

    let rule = |is_ipv4: bool, kind: u8| SecurityRule {
        protocol: if is_ipv4 { IpProtocol::Icmpv4 } else { IpProtocol::Icmpv6 },
        icmp_type: Some(kind),
        icmp_code,
        ..common.clone()
    };

    let is_ipv4 = common.protocol != IpProtocol::Icmpv6;
    let Some(&(_, v4, v6)) = named else {
        let hint = format!("or one of {}", ICMP_TYPES.map(|(name, ..)| name).join(", "));
        let kind = byte(kind, "an ICMP type").map_err(|error| error.hint(hint))?;
        return Ok(vec![rule(is_ipv4, kind)]);
    };

    // The two versions number their codes differently.
    if common.protocol != IpProtocol::Icmp || icmp_code.is_some() {
        return Ok(vec![rule(is_ipv4, if is_ipv4 { v4 } else { v6 })]);
    }

    let mut rules = vec![rule(true, v4), rule(false, v6)];
    rules.retain(|rule| rule.cidr.is_none_or(|cidr| rule.applies_to(cidr.is_ipv4())));
    Ok(rules)
}

impl fmt::Display for SecurityRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = PROTOCOLS.iter().find(|(_, number)| Some(*number) == self.protocol_number);
        match (named, self.protocol_number) {
            (Some((name, _)), _) => f.write_str(name)?,
            (None, Some(number)) => write!(f, "ip:{number}")?,
            _ if self.protocol == IpProtocol::Icmpv4 && self.icmp_type.is_some() => {
                f.write_str("icmp")?;
            }
            (None, None) => f.write_str(self.protocol.as_str())?,
        }

        match self.ports() {
            Some((first, last)) if first == last => write!(f, ":{first}")?,
            Some((first, last)) => write!(f, ":{first}-{last}")?,
            None => {}
        }

        match (self.icmp_type, self.icmp_code) {
            (Some(kind), Some(code)) => write!(f, ":{kind}/{code}")?,
            (Some(kind), None) => write!(f, ":{kind}")?,
            (None, _) => {}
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

    fn printed(text: &str) -> String {
        let rules = text.parse::<RuleList>().unwrap().0;
        rules.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn rules_are_printed_as_they_are_written() {
        let rules = "tcp:80 tcp udp:5000-5010:from=10.0.0.0/8 tcp:22:from=group:admin icmp \
                     any:to=any tcp:443:to=fd00::/8 icmp:8 icmp:3/4:to=any icmpv6 \
                     icmpv6:128:from=fd00::/8 vrrp:from=group:web ip:253 udp:from=fd00::/8";
        for text in rules.split_whitespace() {
            assert_eq!(printed(text), text);
        }
    }

    #[test]
    fn lists_and_names_stand_for_plain_rules() {
        assert_eq!(printed("tcp:80, 8000-8009:to=any"), "tcp:80:to=any tcp:8000-8009:to=any");
        assert_eq!(printed("ICMP:Echo-Request,0"), "icmp:8 icmpv6:128 icmp:0");
        assert_eq!(printed("icmp:echo-request:to=fd00::/8"), "icmpv6:128:to=fd00::/8");
        assert_eq!(printed("icmpv6:echo-request"), "icmpv6:128");
        assert_eq!(printed("ip:47,50"), "gre esp");
    }

    #[test]
    fn malformed_rules_are_rejected() {
        let rules = "80 tcp: tcp:: tcp:0 tcp:70000 tcp:9-3 tcp:80:from= tcp:80:via=any tcp:80, \
                     tcp:,80 tcp::from=any tcp:80:: tcp:http tcp:22:from=group:A;b any:80 ip \
                     tcp:22:from=10.0.0.1/8 ip:0 ip:256 ip:6 gre:1 icmp:256 icmp:ping icmp:3/ \
                     icmp:8:from=fd00::/8 icmpv6:from=10.0.0.0/8";
        for text in rules.split_whitespace() {
            assert!(text.parse::<RuleList>().is_err(), "{text}");
        }
    }
}
