//! Deletes a backup from its repository. Its chunks stay until the next prune.

use novacron_model::backup::BackupPin;
use novacron_model::{Backup, Object, Result};
use novacron_store::version::BACKUP_INTEGRITY;
use novacron_store::{Key, Snapshot};

use super::{commit, create, engine_error, is_assigned, pin, repository, run_while};
use crate::node::Node;
use crate::report;

const DELETE_ERROR: &str = "delete_error";

pub(super) async fn run(node: &Node, key: &Key, backup: &Object<Backup>) -> Result<()> {
    if report::is_cleaned(&node.store.snapshot(), key) {
        return Ok(());
    }
    if backup.status.is_unfinished() {
        create::release_guest(node, backup).await?;
    }
    let (spec, stored_id) = (&backup.spec, backup.status.stored_id());
    let delete = async {
        let namespace = repository::open_namespace(node, key, &spec.repository, &spec.key).await?;
        match namespace.delete(&stored_id.unwrap_or(backup.meta.uid).to_string()).await {
            Err(novacron_backup::Error::Pinned(_)) if node.has_version(BACKUP_INTEGRITY) => {
                Ok(false)
            }
            result => result.map(|()| true).map_err(engine_error),
        }
    };
    let is_wanted = |state: &Snapshot| is_assigned(node, state, key);
    let Some(result) = run_while(node, is_wanted, delete).await else { return Ok(()) };
    let state = node.store.snapshot();
    match result {
        // The controller cancels the deletion of a backup that turns out to be pinned.
        Ok(false) if backup.status.is_pin_stored() => Ok(()),
        Ok(false) => pin::store(node, key, &BackupPin { stored: true, error: None }).await,
        // A backup without data has usually stored nothing, often because its repository is down.
        Err(error) if stored_id.is_some() => {
            if backup.status.delete_error.as_ref() != Some(&error) {
                commit(node, &state, key, report::section(&state, key, DELETE_ERROR, &error)?)
                    .await?;
            }
            Err(error)
        }
        _ => {
            let txn = report::cleaned(node, &state, key, backup.meta.uid, DELETE_ERROR)?;
            commit(node, &state, key, txn).await
        }
    }
}
