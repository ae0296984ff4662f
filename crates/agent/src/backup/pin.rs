//! Adds the pin of a backup to its repository, or removes it.

use novacron_model::backup::{BackupPin, PIN};
use novacron_model::{Backup, Object, Result};
use novacron_store::{Key, Snapshot};

use super::{commit, current, engine_error, repository, run_while};
use crate::node::Node;
use crate::report;

/// Makes the pin in the repository match the spec, and reports the result.
pub(super) async fn run(node: &Node, key: &Key, backup: &Object<Backup>) -> Result<()> {
    let spec = &backup.spec;
    let was_stored = backup.status.is_pin_stored();
    if spec.pinned == was_stored {
        return Ok(());
    }
    let Some(id) = backup.status.stored_id() else { return Ok(()) };

    let change = async {
        let namespace = repository::open_namespace(node, key, &spec.repository, &spec.key).await?;
        namespace.set_pinned(&id.to_string(), spec.pinned).await.map_err(engine_error)
    };
    let is_wanted =
        |state: &Snapshot| current::<Backup>(node, state, key, backup.meta.uid).is_some();
    let Some(result) = run_while(node, is_wanted, change).await else { return Ok(()) };

    let stored = if result.is_ok() { spec.pinned } else { was_stored };
    let pin = BackupPin { stored, error: result.clone().err() };
    if backup.status.pin.as_ref() != Some(&pin) {
        store(node, key, &pin).await?;
    }
    result
}

pub(super) async fn store(node: &Node, key: &Key, pin: &BackupPin) -> Result<()> {
    let state = node.store.snapshot();
    commit(node, &state, key, report::section(&state, key, PIN, pin)?).await
}
