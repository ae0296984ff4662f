//! Reports the damage that a restore, an attached backup or the file reader meets, so that the
//! backup is marked without waiting for a verification.
//!
//! The node of a volume may be a worker, which cannot write to a backup. It reports an error with
//! [`DAMAGED_FIELD`], and the volume's controller marks the backup.

use novacron_backup::Error as EngineError;
use novacron_model::backup::restore::{DAMAGED_FIELD, VolumeRestore};
use novacron_model::backup::{BackupVerification, VERIFICATION};
use novacron_model::{Backup, Error, Result};
use novacron_store::{Key, Precondition, object};
use tracing::warn;
use uuid::Uuid;

use super::engine_error;
use crate::node::Node;
use crate::report;

/// The error of a volume whose backup is damaged.
pub(super) fn error(source: &VolumeRestore) -> Error {
    Error::conflict(format!("backup \"{}\" is damaged", source.backup)).at(DAMAGED_FIELD)
}

/// Converts an error of reading a volume's backup.
pub(super) fn read_error(error: EngineError) -> Error {
    let error = engine_error(error);
    if is_damage(&error) { error.at(DAMAGED_FIELD) } else { error }
}

fn is_damage(error: &Error) -> bool {
    matches!(error.source_as(), Some(EngineError::Damaged(_)))
}

/// Marks a backup as damaged if that is the cause of `error`. Only a node with the whole state can.
pub(super) async fn mark_if_damaged(node: &Node, key: &Key, uid: Uuid, error: &Error) {
    if is_damage(error)
        && let Err(error) = mark(node, key, uid).await
    {
        warn!(%error, %key, "cannot mark a backup as damaged");
    }
}

async fn mark(node: &Node, key: &Key, uid: Uuid) -> Result<()> {
    let state = node.store.snapshot();
    let backup = object::by_key::<Backup>(&state, key.as_str())?;
    let Some(backup) = backup.filter(|backup| backup.meta.uid == uid) else { return Ok(()) };
    if backup.status.verification.is_some_and(|verification| !verification.intact) {
        return Ok(());
    }

    // The name must not have passed to another backup by the time of the commit.
    let found = BackupVerification { time: node.now(), intact: false };
    let txn = report::section(&state, key, VERIFICATION, &found)?
        .require(Precondition::At(key.clone(), backup.meta.revision));
    node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))
}
