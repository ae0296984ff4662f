//! Runs the queued moves of a policy one at a time, through the same admission as a user's.

use novacron_model::storage::archive::ArchiveRequest;
use novacron_model::storage::tiering::{StorageTier, TieringMove, TieringMoveState};
use novacron_model::storage::volume_move::MoveRequest;
use novacron_model::task::TaskState;
use novacron_model::{Error, Object, Result, Task, TieringPolicy, Time, Volume, key};
use novacron_store::{Snapshot, Txn, object};

use super::{find_project, find_volume, move_section};
use crate::admission::{Admitted, Request, require_unchanged, require_unchanged_record};
use crate::index::{self, row};
use crate::plan::Plan;
use crate::storage::{archive, volume_move};

/// Contains a space, so that no user has this name.
const ACTOR: &str = "tiering policy";

/// Returns the reason why a move would be refused.
pub fn check(state: &Snapshot, volume: &Object<Volume>, planned: &TieringMove) -> Result<()> {
    if planned.to_tier == StorageTier::Archive {
        archive::check(state, volume, &ArchiveRequest::to(planned.to.clone()))
    } else {
        volume_move::check(state, volume, &MoveRequest::to(planned.to.clone()))
    }
}

/// Advances a tiering policy's first unfinished move, so that its moves run one at a time: starts
/// the move, or records the outcome of its task.
///
/// The move is skipped if the policy has changed, its time window has ended, or an earlier move did
/// not free the space in the target pool. A move that cannot start is recorded as failed, and does
/// not hold up the later ones.
pub(super) fn plan(state: &Snapshot, policy_key: &str, now: Time) -> Result<Plan> {
    let policy = object::by_key::<TieringPolicy>(state, policy_key)?;
    let Some(policy) = policy else { return Ok(Plan::default()) };
    let next = policy.status.moves.iter().find(|entry| entry.finished.is_none());
    let Some(mut entry) = next.cloned() else { return Ok(Plan::default()) };

    let mut txn = Txn::new();
    let has_started = entry.task.is_some();
    if has_started {
        match outcome(state, &entry)? {
            // The task is still running.
            None => return Ok(Plan::default()),
            Some(Ok(())) => finish(&mut entry, TieringMoveState::Succeeded, None, now),
            Some(Err(error)) => finish(&mut entry, TieringMoveState::Failed, Some(&error), now),
        }
    } else if let Err(error) = check_current(&policy, &entry, now) {
        finish(&mut entry, TieringMoveState::Skipped, Some(&error), now);
    } else {
        match start(state, &policy, &entry, now) {
            Ok(admitted) => {
                entry.state = TieringMoveState::Running;
                entry.task = admitted.task;
                txn = admitted.txn;
            }
            Err(error) => finish(&mut entry, TieringMoveState::Failed, Some(&error), now),
        }
    }

    // This index row runs the planner again when the task of a running move changes.
    let mut rows = Vec::new();
    if entry.finished.is_none()
        && let Some(task) = task_key(state, &entry)
    {
        rows.push(row(index::WAITS_ON, &task));
    }

    // A move is started in the transaction that records its task, so it never starts twice.
    let section = move_section(&entry);
    require_unchanged(&mut txn, None, &policy);
    require_unchanged_record(&mut txn, state, &key::section(policy_key, &section));
    object::put_section(&mut txn, state, policy_key, &section, &entry, rows)?;
    Ok(Plan::commit(txn))
}

fn finish(entry: &mut TieringMove, state: TieringMoveState, error: Option<&Error>, now: Time) {
    entry.state = state;
    entry.finished = Some(now);
    entry.error = error.map(|error| error.message.clone());
}

fn task_key(state: &Snapshot, entry: &TieringMove) -> Option<String> {
    let project = find_project(state, &entry.volume).ok()?;
    Some(key::object::<Task>(Some(project.meta.uid), &entry.task?.to_string()))
}

/// The result of a move's task; `None` while it runs.
fn outcome(state: &Snapshot, entry: &TieringMove) -> Result<Option<Result<()>>> {
    let task = match task_key(state, entry) {
        Some(key) => object::by_key::<Task>(state, &key)?,
        None => None,
    };
    let Some(task) = task else { return Ok(Some(Err(Error::conflict("its task was deleted")))) };

    Ok(task.status.outcome.map(|outcome| match outcome.state {
        TaskState::Succeeded => Ok(()),
        _ => Err(outcome.error.unwrap_or_else(|| Error::conflict("it was cancelled"))),
    }))
}

/// Checks that the plan of a move still holds.
fn check_current(policy: &Object<TieringPolicy>, entry: &TieringMove, now: Time) -> Result<()> {
    let still_uses_target = |earlier: &TieringMove| {
        earlier.planned == entry.planned
            && earlier.from == entry.to
            && matches!(earlier.state, TieringMoveState::Failed | TieringMoveState::Skipped)
    };

    let problem = if entry.generation != policy.meta.generation {
        "the policy was changed"
    } else if !policy.spec.is_in_window(now) {
        "the policy's time window has ended"
    } else if policy.status.moves.iter().any(still_uses_target) {
        "an earlier move did not free the space"
    } else {
        return Ok(());
    };
    Err(Error::conflict(problem))
}

/// Admits a queued move as a volume move or an archive, in the volume's project.
fn start(
    state: &Snapshot,
    policy: &Object<TieringPolicy>,
    entry: &TieringMove,
    now: Time,
) -> Result<Admitted> {
    let (project, volume) = find_volume(state, &entry.volume)?;
    if volume.spec.pool != entry.from {
        return Err(Error::conflict(format!("the volume is no longer in pool \"{}\"", entry.from)));
    }

    // Planners must be deterministic, so the ten bytes that are normally random in a version 7 UUID
    // are derived. Bytes 2 to 9 come from the volume's UID and the move's number. Byte 1 is a
    // counter, which makes the UIDs of one request distinct.
    let mut tail = [0; 10];
    tail[2..].copy_from_slice(&(volume.meta.uid.as_u64_pair().1 ^ entry.number).to_be_bytes());
    let mut fresh_uid = || {
        tail[1] += 1;
        uuid::Builder::from_unix_timestamp_millis(now.0.unsigned_abs(), &tail).into_uuid()
    };

    let mut request = Request::for_controller(ACTOR, state, now, &project, &mut fresh_uid);
    let mut admitted = if entry.to_tier == StorageTier::Archive {
        archive::start(&mut request, &volume, &ArchiveRequest::to(entry.to.clone()))?
    } else {
        let mut wanted = MoveRequest::to(entry.to.clone());
        wanted.bandwidth = policy.spec.bandwidth;
        volume_move::start(&mut request, &volume, &wanted)?
    };

    // The event omits the reason for the move, which can name other tenants' volumes.
    let text = format!("a tiering policy moves volume \"{}\" to \"{}\"", volume.name(), entry.to);
    request.record_event(&mut admitted.txn, "volume.tiering", &entry.volume, text)?;
    Ok(admitted)
}
