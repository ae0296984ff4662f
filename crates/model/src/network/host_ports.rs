//! Which of the nodes' own addresses and ports port forwards and load balancers may use.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Cidr;
use crate::error::{Error, Result};

/// The tenants' ports on a new installation. As for Kubernetes's node ports, they are above those of
/// common services, and below those of outgoing connections.
pub const DEFAULT_TENANT_PORTS: PortRange = PortRange { first: 30_000, last: 32_767 };

/// A node's settings for the use of host ports. A tenant is a project of any organization but the
/// default one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct HostPortPolicy {
    /// NovaCron's own TCP ports, whether or not they are open.
    pub reserved_tcp: Vec<u16>,
    /// NovaCron's own UDP ports, whether or not they are open.
    pub reserved_udp: Vec<u16>,
    /// The ports that tenants may use, if the node's settings name them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<String>>, example = json!(["443", "30000-32767"]))]
    pub tenant_ports: Option<Vec<PortRange>>,
    /// The addresses that tenants may use, if the node's settings name them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<String>>, format = "cidr")]
    pub tenant_addresses: Option<Vec<Cidr>>,
    /// The node was upgraded from a release in which tenants could use every port.
    pub is_upgraded: bool,
}

/// A port, or the first and last of a range, such as `30000-32767`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "RangeText", into = "String")]
pub struct PortRange {
    first: u16,
    last: u16,
}

impl PortRange {
    /// The caller ensures that `first` is neither zero nor above `last`.
    pub const fn new(first: u16, last: u16) -> Self {
        Self { first, last }
    }

    pub const fn single(port: u16) -> Self {
        Self::new(port, port)
    }

    /// The same ports as sorted ranges that do not overlap.
    pub fn merge(ranges: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut merged: Vec<Self> = Vec::new();
        for range in ranges.into_iter().collect::<BTreeSet<_>>() {
            match merged.last_mut() {
                Some(last) if range.first <= last.last => last.last = last.last.max(range.last),
                _ => merged.push(range),
            }
        }
        merged
    }

    pub fn contains(self, port: u16) -> bool {
        (self.first..=self.last).contains(&port)
    }
}

#[derive(Deserialize)]
#[serde(untagged)]
enum RangeText {
    Number(i64),
    Text(String),
}

impl TryFrom<RangeText> for PortRange {
    type Error = Error;

    fn try_from(text: RangeText) -> Result<Self> {
        match text {
            RangeText::Number(number) => number.to_string().parse(),
            RangeText::Text(text) => text.parse(),
        }
    }
}

impl FromStr for PortRange {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        match (first.trim().parse(), last.trim().parse()) {
            (Ok(first), Ok(last)) if 0 < first && first <= last => Ok(Self { first, last }),
            _ => {
                Err(Error::invalid("", "write a port from 1 to 65535, or a range as \"8000-8999\""))
            }
        }
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}-{}", self.first, self.last)
        }
    }
}

impl From<PortRange> for String {
    fn from(range: PortRange) -> Self {
        range.to_string()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_range_is_a_number_or_text() {
        let ranges: Vec<PortRange> = from_value(json!([443, "80", "1 - 65535"])).unwrap();
        assert_eq!(json!(ranges), json!(["443", "80", "1-65535"]));
        for invalid in [json!(0), json!(65_536), json!("9-1"), json!("80,443"), json!("")] {
            assert!(from_value::<PortRange>(invalid).is_err());
        }
    }
}
