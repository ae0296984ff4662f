//! Requests the search for volumes after the state was restored or recovered, and makes each
//! volume's object describe what its node has found. No data is written or deleted for that.

use novacron_model::backup::restore::{RestoreMode, RestorePhase, RestoreProgress};
use novacron_model::storage::archive::ARCHIVE;
use novacron_model::storage::volume_move::VolumeMove;
use novacron_model::storage::volume_search::{FoundVolume, REQUESTED_AT, RESULT};
use novacron_model::{
    BackupKey, Bytes, Level, Object, Pool, Repository, Result, Seconds, Time, Volume, key,
};
use novacron_store::{Key, Snapshot, Txn, object};

use super::{archive, volume_move};
use crate::admission::{ProjectRef, project_row, require_unchanged_record, rewrite};
use crate::backup::key::mark_key_still_needed;
use crate::backup::restore::RESTORING;
use crate::events::{self, CONTROL, EventDraft};
use crate::index::{self, row};
use crate::plan::Plan;
use crate::tenancy::quota;

/// How often a found volume checks for the pool, repository or key that it needs.
const RETRY_DELAY: Seconds = Seconds(5);

/// Requests a search for every volume that may have data.
pub(crate) fn request_all(txn: &mut Txn, state: &Snapshot, now: Time) -> Result<()> {
    for volume in object::list::<Volume>(state, None) {
        let status = &volume.status;
        if volume.meta.deleting.is_some() || status.location.is_none() || status.is_read_only() {
            continue;
        }

        let project = ProjectRef::of(state, &volume)?;
        let volume_key = key::object::<Volume>(Some(project.uid), volume.name());
        super::replication::mark_set_unknown(txn, state, &volume, now)?;
        object::put_section(txn, state, &volume_key, REQUESTED_AT, &now, Vec::new())?;
        delete_section(txn, state, &volume_key, RESULT);
    }

    super::san::forget_boot_ids(txn, state)
}

/// What the search waits for.
pub(super) fn describe(state: &Snapshot, volume: &Object<Volume>) -> String {
    match found(volume).and_then(|found| missing_dependency(state, volume, found)) {
        Some(missing) => format!("its data needs {missing}, which the restored state lacks"),
        None => "its node has not looked for it since the state was restored".to_owned(),
    }
}

fn found(volume: &Object<Volume>) -> Option<&FoundVolume> {
    volume.status.search_result.as_ref()?.found.as_ref()
}

fn missing_dependency(
    state: &Snapshot,
    volume: &Object<Volume>,
    found: &FoundVolume,
) -> Option<String> {
    let scope = Some(ProjectRef::of(state, volume).ok()?.uid);
    if state.get(&key::object::<Pool>(None, found.pool.as_str())).is_none() {
        return Some(format!("pool \"{}\"", found.pool));
    }

    let archive = found.archive.as_ref()?;
    if state.get(&key::object::<Repository>(None, archive.repository.as_str())).is_none() {
        return Some(format!("repository \"{}\"", archive.repository));
    }
    if state.get(&key::object::<BackupKey>(scope, archive.key.as_str())).is_none() {
        return Some(format!("backup key \"{}\"", archive.key));
    }
    None
}

/// Applies the result of a node's search for a volume's data, which follows a restore of the
/// cluster's state. Deleting the volume ends the search, and leaves its archive in the repository.
pub(super) fn plan(
    state: &Snapshot,
    volume_key: &str,
    volume: &Object<Volume>,
    now: Time,
) -> Result<Plan> {
    let mut txn = Txn::new().allow_when_store_full();
    require_unchanged_record(&mut txn, state, volume_key);
    require_unchanged_record(&mut txn, state, &key::section(volume_key, RESULT));

    let status = &volume.status;
    let project = ProjectRef::of(state, volume)?;
    let mut updated = volume.clone();
    if volume.meta.deleting.is_some() {
        // The restored state's record of the archive may be outdated. Dropping that record keeps
        // the deletion from touching the repository.
        archive::abandon(state, &mut txn, volume, now)?;
    } else if let Some(found) = found(volume) {
        // The restored state lacks the data's pool, repository or backup key, which a user must
        // add.
        if missing_dependency(state, volume, found).is_some() {
            return Ok(Plan::wake(now.plus(RETRY_DELAY)));
        }

        adopt_spec(state, &mut txn, &project, &mut updated, found, now)?;
        adopt_content(state, &mut txn, volume_key, volume, found)?;
        // `unconfirmed` means that the pool has no record of its copy being complete. The archive
        // may then be the only complete copy, so its encryption key is protected from deletion
        // until a user has exported it.
        if found.unconfirmed
            && let Some(stored) = status.needed_archive()
        {
            mark_key_still_needed(state, &mut txn, Some(project.uid), &stored.key, now)?;
        }
        note_difference(&mut txn, volume, found, now)?;
    } else if status.search_result.is_none() {
        // The node has not reported yet.
        return Ok(Plan::default());
    } else if status.search_error().is_some() {
        // The node retries a failed search, so the request stays. A move from the restored state is
        // never resumed, so it can end now; that deletes neither of its copies.
        let had_move = end_any_move(state, &mut txn, &project, volume, now)?;
        return Ok(if had_move { Plan::commit(txn) } else { Plan::default() });
    }

    // The search is over: the volume is being deleted or was found, or the node has reported
    // neither data nor an error, because the volume has no data yet. A move is never resumed; its
    // task succeeds if `updated` is in the target pool.
    end_any_move(state, &mut txn, &project, &updated, now)?;
    delete_section(&mut txn, state, volume_key, REQUESTED_AT);
    delete_section(&mut txn, state, volume_key, RESULT);
    Ok(Plan::commit(txn))
}

/// Ends the volume's move, and returns whether it had one. The move counts as cancelled unless the
/// volume is in the target pool.
fn end_any_move(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    volume: &Object<Volume>,
    now: Time,
) -> Result<bool> {
    let Some(moving) = volume.status.moving.clone() else { return Ok(false) };
    let moving = VolumeMove { cancelled: true, ..moving };
    txn.merge(volume_move::end_move(state, project, volume, &moving, now)?);
    Ok(true)
}

fn delete_section(txn: &mut Txn, state: &Snapshot, volume_key: &str, section: &str) {
    let section = key::section(volume_key, section);
    if state.get(&section).is_some() {
        txn.deletes.push(Key::from(section));
    }
}

/// Makes the spec describe the data that the node has found after a restore of the cluster's state,
/// both in `volume` and in the store.
fn adopt_spec(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    volume: &mut Object<Volume>,
    found: &FoundVolume,
    now: Time,
) -> Result<()> {
    let old = volume.clone();
    volume.spec.pool = found.pool.clone();
    volume.spec.format = found.format;
    // The volume may have become raw, and only qcow2 has a cluster size.
    if volume.spec.qcow2_cluster_size().is_none() {
        volume.spec.cluster_size = None;
    }
    // A size is reported only if the volume has grown. A quota must not keep the volume from being
    // found, so if the growth exceeds one, the spec stays smaller than the data.
    if let Some(size) = found.size.filter(|size| fits_quota(state, project, &old, *size, now)) {
        volume.spec.size = volume.spec.size.max(size);
    }
    // The content now comes from an archive or a backup, and not from the volume it was copied
    // from.
    if found.archive.is_some() || found.restore.is_some() {
        volume.spec.source = None;
    }

    // `independent` data needs no backing image. Otherwise the volume keeps the index row that
    // blocks the deletion of its image.
    let mut rows = vec![project_row(project), row(index::POOL, &found.pool)];
    if found.independent {
        volume.spec.image = None;
        volume.spec.image_disk = None;
    } else if let Some(record) = state.get(&key::object::<Volume>(Some(project.uid), old.name())) {
        rows.extend(record.index.iter().filter(|(name, _)| name == index::IMAGE).cloned());
    }

    if volume.spec == old.spec {
        return Ok(());
    }
    rewrite(txn, state, Some(project.uid), &old, volume, Some(rows))
}

/// A quota of the old state must not keep a volume from being found. Its spec then stays smaller
/// than its data.
fn fits_quota(
    state: &Snapshot,
    project: &ProjectRef,
    volume: &Object<Volume>,
    size: Bytes,
    now: Time,
) -> bool {
    let mut grown = volume.clone();
    grown.spec.size = size;
    let mut txn = Txn::new();
    rewrite(&mut txn, state, Some(project.uid), volume, &grown, None).is_ok()
        && quota::charge(state, &mut txn, now).is_ok()
}

/// Makes a volume's status name the archive and the unfinished restore from a backup that its node
/// has found, in place of those in the restored cluster state. No data is deleted.
fn adopt_content(
    state: &Snapshot,
    txn: &mut Txn,
    volume_key: &str,
    volume: &Object<Volume>,
    found: &FoundVolume,
) -> Result<()> {
    match &found.archive {
        Some(stored) => archive::adopt(state, txn, volume, stored)?,
        None => delete_section(txn, state, volume_key, ARCHIVE),
    }

    // A volume that was archived or restored since is no longer being copied from another volume.
    if found.archive.is_some() || found.restore.is_some() {
        delete_section(txn, state, volume_key, super::volume_copy::COPYING);
    }

    // An archived volume is not ready until it is copied back into its pool. A restore in `Copy`
    // mode makes its volume ready only at the end. In the other modes, the volume reads from the
    // backup meanwhile, or existed before and is overwritten in place.
    let awaits_data = match &found.restore {
        Some(restore) => restore.mode == RestoreMode::Copy,
        None => found.archive.is_some(),
    };
    // The `data` section is the node's earlier report on the volume's file. It is dropped if the
    // volume must not count as ready, or if it describes a creation that had not succeeded.
    if awaits_data || volume.status.data.as_ref().is_some_and(|data| data.ready.is_none()) {
        delete_section(txn, state, volume_key, "data");
    }

    // `RESTORING` holds the request for a restore, and "restored" the node's progress with it.
    let Some(restore) = &found.restore else {
        delete_section(txn, state, volume_key, RESTORING);
        delete_section(txn, state, volume_key, "restored");
        return Ok(());
    };

    // The restore continues. Its index row keeps the backup from being deleted meanwhile.
    let rows = vec![row(index::COPIES, &restore.backup_uid)];
    object::put_section(txn, state, volume_key, RESTORING, restore, rows)?;
    let progress =
        RestoreProgress { request: restore.request, phase: RestorePhase::Writing, error: None };
    object::put_section(txn, state, volume_key, "restored", &progress, Vec::new())
}

/// Records an event if the volume was not found as the restored cluster state describes it, or may
/// be incomplete. `found.unconfirmed` means that the pool has no record of the data being complete.
fn note_difference(
    txn: &mut Txn,
    volume: &Object<Volume>,
    found: &FoundVolume,
    now: Time,
) -> Result<()> {
    let status = &volume.status;
    let pool = &found.pool;
    let expected_restore = status.unfinished_restore();

    let (level, finding) = match (expected_restore, &found.restore, &found.archive) {
        // The node has found an unfinished restore from a backup.
        (_, Some(_), _) => (Level::Warning, "is incomplete, so its restore continues".to_owned()),
        // The volume was archived after the cluster's state was saved.
        (_, _, Some(stored)) if !status.is_archived() => {
            (Level::Info, format!("was found in repository \"{}\"", stored.repository))
        }
        // A restore from a backup was under way, and the pool cannot show whether it has ended.
        // With a restore in place, a record of complete data may date from before it began.
        (Some(restore), _, None) if found.unconfirmed || restore.mode == RestoreMode::InPlace => {
            let source = status.describe_source(restore);
            let text = format!("is left as it is; check whether its restore from {source} ended");
            (Level::Warning, text)
        }
        // The volume was archived, and the pool's file may be from an unfinished recall.
        (_, _, None) if status.is_archived() && found.unconfirmed => {
            let text = format!("was found in pool \"{pool}\"; check whether its recall ended");
            (Level::Warning, text)
        }
        // The volume was recalled or moved after the cluster's state was saved.
        (_, _, None) if status.is_archived() || *pool != volume.spec.pool => {
            (Level::Info, format!("was found in pool \"{pool}\""))
        }
        _ => return Ok(()),
    };

    let text = format!("volume \"{}\" {finding}", volume.name());
    let object = Some(volume.reference());
    events::note(txn, now, EventDraft { actor: CONTROL, level, kind: "volume.found", object, text })
}
