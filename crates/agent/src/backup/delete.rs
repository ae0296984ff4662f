//! Deletes a backup from its repository. Its chunks stay until the next prune.

use novacron_model::{Backup, Object, Result};
use novacron_store::{Key, Snapshot};

use super::{commit, create, engine_error, is_assigned, repository, run_while};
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
    let (spec, data) = (&backup.spec, backup.status.data.as_ref());
    let delete = async {
        let namespace = repository::open_namespace(node, key, &spec.repository, &spec.key).await?;
        let id = data.map_or(backup.meta.uid, |data| data.id);
        namespace.delete(&id.to_string()).await.map_err(engine_error)
    };
    let is_wanted = |state: &Snapshot| is_assigned(node, state, key);
    let Some(result) = run_while(node, is_wanted, delete).await else { return Ok(()) };
    let state = node.store.snapshot();
    match result {
        // A backup without data has usually stored nothing, often because its repository is down.
        Err(error) if data.is_some() => {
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
