//! The decisions that emit no event, and so are read from the status section that records them.

use novacron_model::compute::vm::{Migration, MigrationStep, Placement};
use novacron_model::storage::replication::{self, ReplicaSet};
use novacron_model::storage::volume::Location;
use novacron_model::{Backup, Kind, Name, Vm, Volume};
use novacron_store::Record;
use tracing::{field, info};
use uuid::Uuid;

use super::decode;

const PLACEMENT: &str = "placement";
const MIGRATION: &str = "migration";
const LOCATION: &str = "location";

/// The sections from which [`Step::read`] reads the steps of a kind.
pub(super) fn sections_of(kind: &str) -> &'static [&'static str] {
    match kind {
        Vm::KIND => &[PLACEMENT, MIGRATION],
        Volume::KIND => &[replication::SET],
        Backup::KIND => &[LOCATION],
        _ => &[],
    }
}

/// The part of a section whose change deserves a line.
#[derive(PartialEq, Eq)]
pub(super) enum Step {
    Waiting { reason: String },
    Migration { task: Uuid, phase: MigrationStep, from: Name, to: Name, error: Option<String> },
    ReplicaSet { current: Vec<Name>, stale: Vec<Name> },
    BackupAssigned { node: Name },
}

impl Step {
    pub(super) fn read(record: &Record) -> Option<Self> {
        match record.key.section()? {
            PLACEMENT => Some(Self::Waiting { reason: decode::<Placement>(record)?.reason? }),
            MIGRATION => {
                let Migration { task, step, from, to, failure, .. } = decode(record)?;
                let error = failure.map(|error| error.message);
                Some(Self::Migration { task, phase: step, from, to, error })
            }
            replication::SET => {
                let set: ReplicaSet = decode(record)?;
                let stale = set.stale.into_iter().map(|replica| replica.node).collect();
                Some(Self::ReplicaSet { current: set.current, stale })
            }
            LOCATION => Some(Self::BackupAssigned { node: decode::<Location>(record)?.node }),
            _ => None,
        }
    }

    pub(super) fn log(&self, object: &str, running_task: Option<Uuid>) {
        let task = running_task.map(field::display);
        match self {
            Self::Waiting { reason } => info!(object, task, reason, "waiting for a node"),
            Self::Migration { task, phase, from, to, error } => {
                info!(object, %task, ?phase, ?from, ?to, error, "migration phase");
            }
            Self::ReplicaSet { current, stale } => {
                info!(object, task, ?current, ?stale, "replica set changed");
            }
            Self::BackupAssigned { node } => info!(object, task, ?node, "backup assigned"),
        }
    }
}
