//! Reports the damage that a restore, an attached backup or the file reader meets, so that the
//! backup is marked without waiting for a verification.
//!
//! The node of a volume may be a worker, which cannot write to a backup. It reports an error with
//! [`DAMAGED_FIELD`], and the volume's controller marks the backup.

use std::collections::BTreeSet;
use std::time::Duration;

use novacron_backup::Error as EngineError;
use novacron_model::backup::restore::{DAMAGED_FIELD, VolumeRestore};
use novacron_model::backup::{BackupVerification, VERIFICATION};
use novacron_model::{Backup, Error, Result};
use novacron_store::{Key, Precondition, object};
use tokio::time::sleep;
use tracing::{debug, warn};
use uuid::Uuid;

use super::{engine_error, repository};
use crate::node::Node;
use crate::report;

/// Each check is one listing of the repository, for as long as a backup is attached.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The error of a volume whose backup is damaged.
pub(super) fn error(source: &VolumeRestore) -> Error {
    Error::conflict(format!("backup \"{}\" is damaged", source.backup)).at(DAMAGED_FIELD)
}

/// Converts an error of reading a volume's backup.
pub(super) fn read_error(error: EngineError) -> Error {
    let error = engine_error(error);
    if is_cause_of(&error) { error.at(DAMAGED_FIELD) } else { error }
}

fn is_cause_of(error: &Error) -> bool {
    matches!(error.source_as(), Some(EngineError::Damaged(_)))
}

/// Whether the backup of a volume is damaged. Its server tells the hypervisor only of an I/O error,
/// but flags the pack in the repository.
///
/// The backup is read only if there are flags beyond the `checked` ones, to which they are added.
pub(super) async fn confirm(
    node: &Node,
    key: &Key,
    source: &VolumeRestore,
    checked: &mut BTreeSet<String>,
) -> Result<bool> {
    let namespace = repository::open_for_restore(node, key, source).await?;
    let flags = namespace.damage_flags().await.map_err(engine_error)?;
    if flags.is_subset(checked) {
        return Ok(false);
    }

    let id = source.id.to_string();
    let report = namespace.verify(&id, &super::transfer(None)).await.map_err(engine_error)?;
    checked.extend(flags);
    Ok(report.affected_backups.contains(&id))
}

/// Returns once the backup of a volume is known to be damaged.
pub(super) async fn wait_until_found(node: &Node, key: &Key, source: &VolumeRestore) {
    let mut checked = BTreeSet::new();
    loop {
        sleep(POLL_INTERVAL).await;
        match Box::pin(confirm(node, key, source, &mut checked)).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => debug!(%error, "cannot check an attached backup for damage"),
        }
    }
}

/// Marks a backup as damaged if that is the cause of `error`. Only a node with the whole state can.
pub(super) async fn record_if_cause(node: &Node, key: &Key, uid: Uuid, error: &Error) {
    if is_cause_of(error)
        && let Err(error) = record(node, key, uid).await
    {
        warn!(%error, %key, "cannot mark a backup as damaged");
    }
}

async fn record(node: &Node, key: &Key, uid: Uuid) -> Result<()> {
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
