//! Replicated volumes: a copy on each of two nodes, which DRBD keeps equal.
//!
//! The node in the volume's `location` is the primary. Three kinds of status section describe the
//! rest; `docs/decisions/0035-replica-sets.md` explains why they are safe.
//!
//! | section | says | writer |
//! |---|---|---|
//! | [`ReplicaPlacement`] | which nodes must have a copy | the volume's planner, the scheduler |
//! | [`ReplicaSet`] | which copies have every acknowledged write | the primary's agent, planners |
//! | [`ReplicaReport`] | what one node observes | that node's agent |

mod report;
mod set;
mod summary;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use report::{ReplicaDisk, ReplicaReport};
pub use set::{ReplicaSet, ReplicaVerification, StaleReplica};
pub use summary::{Replica, ReplicaState};

use super::volume::VolumeStatus;
use crate::kind::{Body, Verb, VerbResponse};
use crate::name::Name;
use crate::units::{Bytes, Seconds, Time};

/// The status section with the [`ReplicaPlacement`].
pub const PLACEMENT: &str = "replica_placement";
/// The status section with the [`ReplicaSet`].
pub const SET: &str = "replica_set";
/// Prefix of the sections with the [`ReplicaReport`]s: `replica_reports/NODE`.
pub const REPORTS: &str = "replica_reports";
/// The index that finds the volumes of which a node has a copy.
pub const INDEX: &str = "replica";

/// The TCP ports on which nodes listen for their peers, one for each copy.
pub const PORTS: std::ops::RangeInclusive<u16> = 24_000..=24_999;

pub(super) const MOVE_VERB: Verb = Verb::new(
    "move-replica",
    "Moves the secondary copy of a replicated volume, and of its VM's other volumes, to a node.",
    Some(Body::required::<ReplicaRequest>()),
    VerbResponse::Object,
);
pub(super) const PROMOTE_VERB: Verb = Verb::new(
    "promote",
    "Makes a stale copy of a replicated volume, and of its VM's other volumes, the current one. \
     The writes that it lacks are lost.",
    Some(Body::required::<ReplicaRequest>()),
    VerbResponse::Object,
);
pub(super) const VERIFY_VERB: Verb = Verb::new(
    "verify",
    "Starts comparing the two copies of a replicated volume.",
    None,
    VerbResponse::Object,
);

/// A request about one copy of a replicated volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaRequest {
    /// The node that has the copy, or is to get it.
    pub node: Name,
}

/// The settings of a replicated pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ReplicationSettings {
    /// The limit of each volume's resync and verification, in bytes per second. Defaults to 100 MiB.
    pub resync_rate: Bytes,
    /// How long a copy may be stale before it is rebuilt on another node. Defaults to an hour.
    pub rebuild_delay: Seconds,
    /// The time between two comparisons of a volume's copies. Defaults to 30 days; 0 turns them off.
    pub verify_interval: Seconds,
}

impl Default for ReplicationSettings {
    fn default() -> Self {
        Self {
            resync_rate: Bytes::mib(100),
            rebuild_delay: Seconds(3600),
            verify_interval: Seconds(30 * 24 * 3600),
        }
    }
}

/// The nodes that must have a copy of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaPlacement {
    /// The replicated pool. It differs from `spec.pool` during a move.
    pub pool: Name,
    /// The primary and, if there is one, its peer. Empty once the volume has left the pool.
    pub nodes: Vec<Name>,
    /// The nodes that must delete their copy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removing: Vec<Name>,
    /// The primary has tracked every write since its copy was all zeros, so its first peer needs no
    /// full resync.
    #[serde(default)]
    pub skips_initial_sync: bool,
    /// The node that is a second primary, because the volume's guest is migrating to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration_target: Option<Name>,
    /// When the first copy was placed.
    pub created_at: Time,
    /// When a user last asked for a verification.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_requested_at: Option<Time>,
}

impl ReplicaPlacement {
    /// The node of the other copy.
    pub fn peer_of(&self, node: &Name) -> Option<&Name> {
        self.nodes.iter().find(|other| *other != node)
    }
}

/// The CPUs and memory that a VM with `ha: restart` holds on the node of its volumes' other copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailoverReservation {
    /// The node on which the VM would restart.
    pub node: Name,
    /// The reserved CPU, in thousandths of a CPU.
    pub cpu: crate::MilliCpu,
    /// The reserved memory.
    pub memory: Bytes,
}

impl VolumeStatus {
    /// The placement and the set, while the volume has copies in a replicated pool.
    pub fn replication(&self) -> Option<(&ReplicaPlacement, &ReplicaSet)> {
        let placement = self.replica_placement.as_ref().filter(|placed| !placed.nodes.is_empty());
        placement.zip(self.replica_set.as_ref())
    }

    pub fn replica_report(&self, node: &Name) -> Option<&ReplicaReport> {
        self.replica_reports.iter().find(|report| report.node == *node)
    }

    /// The node of the copy that is not the primary.
    pub fn secondary(&self) -> Option<&Name> {
        self.replication()?.0.peer_of(&self.location.as_ref()?.node)
    }
}

/// The most that a device is kept larger than its data.
const HEADROOM_MAX: Bytes = Bytes::gib(16);
/// A multiple of the usual sizes of LVM extents, so that both copies have the same size.
pub const DEVICE_ALIGNMENT: u64 = 64 * Bytes::MIB;

/// The size of a fully written qcow2 image without snapshots. Its tables and dirty bitmaps take less
/// than a thousandth of the data.
pub fn full_image_size(virtual_size: Bytes) -> Bytes {
    Bytes(virtual_size.0 + virtual_size.0 / 1000 + 8 * Bytes::MIB)
}

/// The size to which a device of size `current` must grow, if it must. `image_end` is the end of the
/// last cluster in use, which snapshots can push beyond the virtual size. The device is thin, so
/// its size takes no space.
pub fn grown_device_size(current: Bytes, virtual_size: Bytes, image_end: Bytes) -> Option<Bytes> {
    let full = full_image_size(virtual_size).0;
    let headroom = full.min(HEADROOM_MAX.0);
    let required = full.max(image_end.0.saturating_add(headroom));
    let with_slack = required.saturating_add(headroom / 4);
    (current.0 < required).then(|| Bytes(with_slack).round_up(DEVICE_ALIGNMENT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_holds_the_whole_disk_and_stays_ahead_of_its_snapshots() {
        let size = Bytes::gib(100);
        let first = grown_device_size(Bytes(0), size, Bytes(0)).unwrap();
        assert!((Bytes::gib(104)..Bytes::gib(105)).contains(&first), "{first}");
        assert_eq!(grown_device_size(first, size, Bytes::gib(88)), None);
        assert_eq!(grown_device_size(first, size, Bytes::gib(150)), Some(Bytes::gib(170)));
        assert!(grown_device_size(first, Bytes::gib(200), Bytes(0)) > Some(Bytes::gib(200)));
    }
}
