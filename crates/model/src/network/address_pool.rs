//! Address pools: the external IPv4 addresses that an operator offers as floating IPs.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Cidr;
use super::addressing::RESERVED;
use crate::error::{Error, Result};
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, KindId, ProjectDeletion, Rbac, Redaction, Visibility,
    WriteCheck,
};
use crate::meta::{Kind, Scope};

const RANGES_MAX: usize = 64;
const RANGE_SIZE_MAX: u32 = 1 << 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressPool;

impl Kind for AddressPool {
    const KIND: &'static str = "address-pool";
    const PLURAL: &'static str = "address-pools";
    const SCOPE: Scope = Scope::Cluster;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::AddressPool,
        display_name: "address pool",
        allows: Allows::ALL,
        verbs: &[],
        rbac: Rbac::of(Area::Infrastructure),
        visibility: Visibility::Everyone,
        // The usage would show what other tenants have.
        redaction: Redaction::Shared(|pool| pool["status"] = serde_json::json!({})),
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::NotInProject,
        fields: &[],
        references: &[],
        agent: AgentWork::None,
    };
    type Spec = AddressPoolSpec;
    type Status = AddressPoolStatus;
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddressPoolSpec {
    /// Unused addresses of a LAN that the nodes are on.
    #[schema(min_items = 1, max_items = 64)]
    pub ranges: Vec<AddressRange>,
}

impl AddressPoolSpec {
    pub fn check(&self) -> Result<()> {
        if !(1..=RANGES_MAX).contains(&self.ranges.len()) {
            let message = format!("an address pool has 1 to {RANGES_MAX} ranges");
            return Err(Error::invalid("spec.ranges", message));
        }

        for (index, range) in self.ranges.iter().enumerate() {
            let field = format!("spec.ranges[{index}]");
            if range.last < range.first || range.size() > RANGE_SIZE_MAX {
                let message = format!("range {range} must have 1 to {RANGE_SIZE_MAX} addresses");
                return Err(Error::invalid(field, message));
            }

            let reserved = RESERVED.into_iter().map(AddressRange::of);
            let mut taken = reserved.chain(self.ranges[..index].iter().copied());
            if let Some(other) = taken.find(|other| other.overlaps(*range)) {
                let message = format!("range {range} overlaps {other}, which is not available");
                return Err(Error::invalid(field, message));
            }
        }
        Ok(())
    }

    pub fn contains(&self, address: Ipv4Addr) -> bool {
        self.ranges.iter().any(|range| (range.first..=range.last).contains(&address))
    }

    /// The number of addresses.
    pub fn size(&self) -> u32 {
        self.ranges.iter().fold(0, |sum, range| sum.saturating_add(range.size()))
    }

    /// The address at this position, counted across all ranges.
    pub fn nth(&self, mut position: u32) -> Option<Ipv4Addr> {
        for range in &self.ranges {
            if position < range.size() {
                return Some(Ipv4Addr::from_bits(range.first.to_bits() + position));
            }
            position -= range.size();
        }
        None
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddressPoolStatus {
    /// The number of floating IPs from this pool. Derived when read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<u32>,
}

/// IPv4 addresses from `first` to `last`, inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddressRange {
    /// The first IPv4 address of the range.
    #[schema(value_type = String, format = Ipv4, example = "192.0.2.10")]
    pub first: Ipv4Addr,
    /// The last IPv4 address of the range, inclusive.
    #[schema(value_type = String, format = Ipv4, example = "192.0.2.50")]
    pub last: Ipv4Addr,
}

impl AddressRange {
    fn of(block: Cidr) -> Self {
        Self { first: block.nth_v4(0), last: block.nth_v4(u32::MAX) }
    }

    /// The block without its network and broadcast addresses. A /31 and a /32 have neither.
    fn hosts_of(block: Cidr) -> Self {
        if block.prefix() >= 31 {
            return Self::of(block);
        }
        Self { first: block.nth_v4(1), last: block.nth_v4(u32::MAX - 1) }
    }

    fn size(self) -> u32 {
        self.last.to_bits().saturating_sub(self.first.to_bits()).saturating_add(1)
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }
}

impl FromStr for AddressRange {
    type Err = Error;

    /// Reads `FIRST-LAST`, one address, or a block, which stands for its host addresses.
    fn from_str(text: &str) -> Result<Self> {
        let invalid = || {
            Error::invalid("spec.ranges", "not a range of IPv4 addresses")
                .hint("write 192.0.2.10-192.0.2.50 or 192.0.2.64/28")
        };
        let address = |text: &str| text.trim().parse::<Ipv4Addr>().map_err(|_| invalid());
        if let Some((first, last)) = text.split_once('-') {
            return Ok(Self { first: address(first)?, last: address(last)? });
        }
        let block: Cidr = text.parse()?;
        if block.is_ipv4() { Ok(Self::hosts_of(block)) } else { Err(invalid()) }
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_leaves_out_its_network_and_broadcast_addresses() {
        for (text, expected) in [
            ("192.0.2.64/28", "192.0.2.65-192.0.2.78"),
            ("192.0.2.64/30", "192.0.2.65-192.0.2.66"),
            ("192.0.2.64/31", "192.0.2.64-192.0.2.65"),
            ("192.0.2.64/32", "192.0.2.64-192.0.2.64"),
            ("192.0.2.64", "192.0.2.64-192.0.2.64"),
            ("192.0.2.64-192.0.2.79", "192.0.2.64-192.0.2.79"),
        ] {
            assert_eq!(text.parse::<AddressRange>().unwrap().to_string(), expected);
        }
    }
}
