//! Pins: `spec.pinned` is the desired state, which a node stores in the repository.

use novacron_model::backup::PIN;
use novacron_model::task::Action;
use novacron_model::{Backup, Error, Object, Result, key};
use novacron_store::version::BACKUP_INTEGRITY;
use novacron_store::{Snapshot, Txn, object};

use super::guarded_txn;
use crate::admission::{Admitted, ProjectRef, Request, check_not_deleting, rewrite};
use crate::cluster::member::version;
use crate::index;
use crate::task::{self, Verdict};

pub(super) fn check_version(state: &Snapshot) -> Result<()> {
    version::require(state, BACKUP_INTEGRITY, "pinning a backup")
}

/// Pins or unpins a backup and its copies in the project's other repositories.
///
/// A pinned backup cannot be deleted. This changes only the specs; the returned task waits until a
/// node has stored the change in each repository.
pub fn set(request: &mut Request<'_>, backup: &Object<Backup>, pinned: bool) -> Result<Admitted> {
    check_version(request.state)?;
    check_not_deleting(backup)?;
    if backup.status.stored_id().is_none() {
        return Err(Error::conflict(format!("backup \"{}\" is not complete", backup.name())));
    }

    let mut txn = Txn::new();
    let scope = request.scope::<Backup>();
    let mut watched = Vec::new();
    // The copies include `backup` itself.
    for copy in copies(request.state, &request.project_ref()?, backup)? {
        let mut new = copy.clone();
        new.spec.pinned = pinned;
        request.put_changed(&mut txn, &copy, &new, None)?;

        let copy_key = key::object::<Backup>(scope, copy.name());

        // The task fails on any stored pin error, so that of an earlier attempt is cleared. The
        // node writes this record too, and the precondition protects a newer report.
        if let Some(mut pin) = copy.status.pin.filter(|pin| pin.error.is_some()) {
            pin.error = None;
            let section = key::section(&copy_key, PIN);
            crate::admission::require_unchanged_record(&mut txn, request.state, &section);
            object::put_section(&mut txn, request.state, &copy_key, PIN, &pin, Vec::new())?;
        }
        watched.push(copy_key);
    }

    // The task watches every copy, and succeeds when each repository agrees with `spec.pinned`.
    let spec = task::spec(Action::Pin, backup, task::NO_ORDER);
    let task = task::create(request, &mut txn, spec, watched.into_iter())?;
    Ok(Admitted::task(txn, task))
}

/// The project's backups with the same id, including this one.
fn copies(
    state: &Snapshot,
    project: &ProjectRef,
    backup: &Object<Backup>,
) -> Result<Vec<Object<Backup>>> {
    let Some(data) = &backup.status.data else { return Ok(vec![backup.clone()]) };
    let mut all = object::try_indexed::<Backup>(state, index::BACKUP_OF, &data.vm_uid.to_string())?;
    all.retain(|other| {
        other.meta.project.as_ref() == Some(&project.name)
            && other.meta.deleting.is_none()
            && other.status.stored_id() == Some(data.id)
    });
    Ok(all)
}

/// Whether the repository does not agree with `spec.pinned` yet.
pub(super) fn is_pending(backup: &Object<Backup>) -> bool {
    backup.status.stored_id().is_some() && backup.spec.pinned != backup.status.is_pin_stored()
}

/// Whether the backup is pinned, or its pin has not been removed from the repository yet.
pub(super) fn is_pinned(backup: &Object<Backup>) -> bool {
    backup.status.stored_id().is_some() && (backup.spec.pinned || backup.status.is_pin_stored())
}

pub(super) fn check_unpinned(backup: &Object<Backup>) -> Result<()> {
    if is_pinned(backup) { Err(refusal(backup)) } else { Ok(()) }
}

pub(super) fn refusal(backup: &Object<Backup>) -> Error {
    let name = backup.name();
    Error::conflict(format!("backup \"{name}\" is pinned"))
        .hint(format!("if it is no longer needed, run `novacron backup unpin {name}`"))
}

/// Ends a deletion during which the node has found a pin that the cluster did not know.
pub(super) fn cancel_deletion(
    state: &Snapshot,
    backup_key: &str,
    project: &ProjectRef,
    backup: &Object<Backup>,
) -> Result<Option<Txn>> {
    if backup.meta.deleting.is_none() || !backup.status.is_pin_stored() {
        return Ok(None);
    }

    let mut kept = backup.clone();
    kept.meta.deleting = None;
    kept.spec.pinned = true;
    let mut txn = guarded_txn(state, backup_key).delete(key::section(backup_key, "delete_error"));
    rewrite(&mut txn, state, Some(project.uid), backup, &kept, None)?;
    Ok(Some(txn))
}

pub(super) fn verdict(state: &Snapshot, project: &ProjectRef, backup: &Object<Backup>) -> Verdict {
    let copies = match copies(state, project, backup) {
        Ok(copies) => copies,
        Err(error) => return Verdict::Failed(error),
    };

    let mut verdict = Verdict::Done;
    for copy in copies.into_iter().filter(is_pending) {
        let Some(error) = copy.status.pin.and_then(|pin| pin.error) else {
            verdict = Verdict::Wait;
            continue;
        };
        let message = format!("repository \"{}\" cannot be changed: {error}", copy.spec.repository);
        return Verdict::Failed(Error::new(error.code, message).hint("the change is retried"));
    }
    verdict
}
