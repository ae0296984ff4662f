//! The set of a volume's current copies.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::ReplicaReport;
use crate::name::Name;
use crate::units::{Bytes, Time};

/// The copies that have every acknowledged write. A guest starts only on one of them. Each change
/// requires that the set and the volume's location are unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaSet {
    /// The nodes of the current copies. Empty if that is unknown, after a state restore or after
    /// both disks have failed. DRBD then decides when the copies connect.
    pub current: Vec<Name>,
    /// The copies that were current once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stale: Vec<StaleReplica>,
    /// Increases whenever `current` is set, and when a node is to become a primary. A report of an
    /// earlier generation may be out of date.
    pub generation: u64,
    /// The other copy was removed without word from the only member, whose disk may have failed
    /// earlier. If that member reports a failure next, the set becomes unknown.
    #[serde(default)]
    pub is_unconfirmed: bool,
    /// A user has declared the only member current, although it was stale.
    #[serde(default)]
    pub is_forced: bool,
    /// The size that both copies must have.
    pub device_size: Bytes,
    /// The last complete comparison of the copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<ReplicaVerification>,
}

/// A copy that has left the set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StaleReplica {
    /// The node's name.
    pub node: Name,
    /// When it left the set.
    pub outdated_at: Time,
}

/// The result of comparing a volume's two copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaVerification {
    /// When the comparison ended.
    pub finished_at: Time,
    /// The size of the blocks that differed. The secondary gets them from the primary.
    pub mismatched_bytes: Bytes,
}

impl ReplicaSet {
    pub fn contains(&self, node: &Name) -> bool {
        self.current.contains(node)
    }

    /// Whether a copy on another node is current.
    pub fn has_other_than(&self, node: &Name) -> bool {
        self.current.iter().any(|other| other != node)
    }

    pub fn outdated_at(&self, node: &Name) -> Option<Time> {
        self.stale.iter().find(|stale| stale.node == *node).map(|stale| stale.outdated_at)
    }

    /// Whether the set becomes unknown when its only member fails. The other copy may have caught
    /// up unrecorded, and then taken writes alone. DRBD checks that itself for as long as the member
    /// stays the primary.
    pub fn becomes_unknown_if_member_fails(
        &self,
        is_primary: bool,
        peer: Option<&ReplicaReport>,
    ) -> bool {
        self.is_unconfirmed || !is_primary && peer.is_some_and(|report| report.was_created)
    }

    /// The set in which exactly these copies are current.
    #[must_use]
    pub fn with_current(&self, nodes: &[&Name], now: Time) -> Self {
        let mut current: Vec<Name> = nodes.iter().copied().cloned().collect();
        current.sort();

        let leaving =
            self.current.iter().map(|node| StaleReplica { node: node.clone(), outdated_at: now });
        let all = self.stale.iter().cloned().chain(leaving);

        Self {
            stale: all.filter(|stale| !current.contains(&stale.node)).collect(),
            is_forced: self.is_forced && current == self.current,
            current,
            is_unconfirmed: false,
            generation: self.generation + 1,
            ..self.clone()
        }
    }

    /// The set without one copy, as anyone but the remaining one decides it.
    #[must_use]
    pub fn without(&self, node: &Name, now: Time) -> Self {
        let others: Vec<&Name> = self.current.iter().filter(|other| *other != node).collect();
        let is_unconfirmed = self.is_unconfirmed || self.contains(node) && !others.is_empty();
        Self { is_unconfirmed, ..self.with_current(&others, now) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_copy_keeps_the_time_at_which_it_left() {
        let [a, b] = ["a", "b"].map(|name| Name::new(name).unwrap());
        let both = ReplicaSet::default().with_current(&[&b, &a], Time(1));
        let degraded = both.without(&b, Time(2)).with_current(&[&a], Time(3));
        assert_eq!(degraded.outdated_at(&b), Some(Time(2)));
        assert_eq!(degraded.generation, 3);
        assert_eq!(degraded.with_current(&[&a, &b], Time(4)).stale, []);
    }
}
