//! The users' view of a volume's copies.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{ReplicaReport, ReplicaSet};
use crate::name::Name;
use crate::storage::volume::VolumeStatus;
use crate::units::Time;

/// One copy of a replicated volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Replica {
    /// The node that holds the copy.
    pub node: Name,
    /// Whether the copy has all writes.
    pub state: ReplicaState,
    /// The volume is used on this node.
    pub is_primary: bool,
    /// The progress of a running resync, in steps of five percent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resync_percent: Option<u8>,
    /// For a copy that was current once: since when it lacks writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outdated_at: Option<Time>,
    /// The last error on its node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The state of one copy of a replicated volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaState {
    /// It has every acknowledged write.
    Current,
    /// It has never been current, and is not being filled yet.
    Creating,
    Syncing,
    /// It lacks the writes since `outdated_at`.
    Stale,
    /// Its disk has failed, or its data is gone.
    Failed,
    /// It is not known which copy is newer, until both nodes are up.
    Unknown,
    Deleting,
}

impl VolumeStatus {
    /// The copies, with the primary first.
    pub(in crate::storage) fn summarize_replicas(&self) -> Vec<Replica> {
        let Some((placement, set)) = self.replica_placement.as_ref().zip(self.replica_set.as_ref())
        else {
            return Vec::new();
        };
        let describe = |node: &Name| {
            let report = self.replica_report(node);
            let is_kept = placement.nodes.contains(node);
            let state = if is_kept { state_of(set, node, report) } else { ReplicaState::Deleting };
            let syncing = report.filter(|_| state == ReplicaState::Syncing);
            Replica {
                node: node.clone(),
                state,
                is_primary: self.location.as_ref().is_some_and(|location| location.node == *node),
                resync_percent: syncing.and_then(|report| report.resync_percent),
                outdated_at: set.outdated_at(node).filter(|_| state != ReplicaState::Unknown),
                error: report.and_then(|report| report.error.clone()),
            }
        };
        let mut replicas: Vec<Replica> =
            placement.nodes.iter().chain(&placement.removing).map(describe).collect();
        replicas.sort_by_key(|replica| !replica.is_primary);
        replicas
    }

    /// Why the loss of one more copy would make the volume unavailable, if it would.
    pub fn degradation(&self) -> Option<String> {
        match &self.replication()?.1.current[..] {
            [] => Some("it is not known which copy is current".to_owned()),
            [only] => Some(format!("only the copy on node \"{only}\" is current")),
            _ => None,
        }
    }
}

fn state_of(set: &ReplicaSet, node: &Name, report: Option<&ReplicaReport>) -> ReplicaState {
    match report {
        Some(report) if report.has_failed() => ReplicaState::Failed,
        _ if set.contains(node) => ReplicaState::Current,
        Some(report) if report.resync_percent.is_some() => ReplicaState::Syncing,
        _ if set.current.is_empty() => ReplicaState::Unknown,
        _ if set.outdated_at(node).is_some() => ReplicaState::Stale,
        _ => ReplicaState::Creating,
    }
}
