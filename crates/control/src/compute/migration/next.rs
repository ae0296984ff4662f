//! Derives the next step of a migration from the reports of its two nodes.

use novacron_model::cluster::node::NodeState;
use novacron_model::compute::vm::{Ha, Migration, MigrationSide, MigrationStep, SideState};
use novacron_model::{Code, Error, Name, Node, Object, Result, Seconds, Task, Time, Vm};
use novacron_store::{ReadExt, Snapshot, object};

use super::cleanup::{CLEANUP_WAIT, has_leftovers};
use super::is_removed;
use crate::admission::ProjectRef;
use crate::cluster::fence;
use crate::storage::replication::ReplicatedVolume;

/// The observed state that determines the next step.
pub(super) struct MigrationState<'a> {
    pub vm: &'a Object<Vm>,
    pub migration: &'a Migration,
    pub source: Option<&'a MigrationSide>,
    pub target: Option<&'a MigrationSide>,
    /// Whether each node is lost or removed.
    source_lost: bool,
    target_lost: bool,
    /// The target is fenced or removed, so nothing runs on it.
    target_fenced: bool,
    /// The source or target, if it is shutting down all its guests.
    stopping_guests: Option<&'a Name>,
    /// Why the target's copy of a replicated volume is no longer usable.
    replica_error: Option<Error>,
    pub cancelled: bool,
    pub now: Time,
}

#[derive(Debug, PartialEq)]
pub(super) enum Next {
    Wait,
    /// Both sides are ready.
    StartCopy,
    Step(MigrationStep),
    Undo(Error),
    /// Enter the `post_copy` step.
    StartPostCopy,
    Switch,
    /// Bring the deadline forward.
    SetDeadline(Seconds),
    Finish,
}

impl<'a> MigrationState<'a> {
    /// Reads the reports and the health of both nodes. Reports of earlier migrations are ignored.
    pub fn read(
        state: &Snapshot,
        project: &ProjectRef,
        vm: &'a Object<Vm>,
        migration: &'a Migration,
        now: Time,
    ) -> Result<Self> {
        let is_current = |side: &&MigrationSide| side.task == migration.task;
        let task = object::get::<Task>(state, Some(project.uid), &migration.task.to_string())?;

        let Migration { from, to, .. } = migration;
        Ok(Self {
            vm,
            migration,
            source: vm.status.departure.as_ref().filter(is_current),
            target: vm.status.arrival.as_ref().filter(is_current),
            source_lost: is_lost(state, from),
            target_lost: is_lost(state, to),
            // A removed node can no longer be fenced, so it counts as fenced.
            target_fenced: fence::is_fenced(state, to) || is_removed(state, to),
            stopping_guests: [from, to].into_iter().find(|node| is_stopping_guests(state, node)),
            replica_error: replica_error(state, vm, migration)?,
            // A migration whose task no longer exists counts as cancelled.
            cancelled: task.is_none_or(|task| task.spec.cancel),
            now,
        })
    }

    /// For a finished migration: why the guest did not reach the target.
    pub fn failure(&self) -> Option<Error> {
        let Migration { split, step, failure, to, .. } = self.migration;
        if !split || *step != MigrationStep::Resume {
            return failure.clone();
        }

        // A post-copy can still fail after the switch, until the target has all memory.
        if let Some(reported) = reported_error(self.target) {
            return Some(reported);
        }
        let has_all_memory =
            has_state(self.source, SideState::Whole) || has_state(self.target, SideState::Whole);
        if has_all_memory { None } else { Some(node_lost_error(to)) }
    }

    /// For a finished migration: whether the VM's node reports that a failed post-copy destroyed
    /// the guest.
    pub fn lost_guest(&self) -> bool {
        let side = match self.migration.step {
            MigrationStep::Resume => self.target,
            _ => self.source.filter(|side| side.state == SideState::Back),
        };
        self.migration.split && reported_error(side).is_some()
    }

    fn both_report(&self, state: SideState) -> bool {
        has_state(self.source, state) && has_state(self.target, state)
    }

    fn is_past_deadline(&self) -> bool {
        self.now >= self.migration.began.plus(self.migration.deadline)
    }
}

/// Decides what the migration does next. The switch, which assigns the VM to the target, leads to
/// `Resume`. A rollback stops the target's process in `Undo`, and resumes the source's guest in
/// `Release`; each node reports `Back` when it has done its part.
pub(super) fn next(observed: &MigrationState<'_>) -> Next {
    let Migration { step, split: reached_post_copy, .. } = *observed.migration;
    match step {
        MigrationStep::Prepare | MigrationStep::Snapshots | MigrationStep::Copy => {
            match abort_reason(observed) {
                Some(reason) => Next::Undo(reason),
                None => advance(observed),
            }
        }
        MigrationStep::PostCopy => match post_copy_abort_reason(observed) {
            Some(reason) => Next::Undo(reason),
            None => advance(observed),
        },

        // After the switch there is no rollback. A post-copy must not finish while the target may
        // still fetch memory from the source.
        MigrationStep::Resume if reached_post_copy && needs_source(observed) => Next::Wait,
        // The guest's arrival is not awaited on a lost target, or if a post-copy has destroyed it.
        MigrationStep::Resume if observed.target_lost || observed.lost_guest() => Next::Finish,
        // The task waits briefly for the source's cleanup, so that the VM can migrate back at once.
        MigrationStep::Resume if has_arrived(observed.vm) => await_cleanup(observed),

        // The guest must never run on both nodes, so the source resumes only after the target has
        // stopped its process. A lost target need not be awaited or fenced: it may run the guest
        // only after the switch, which cannot commit once the step is `Undo`.
        MigrationStep::Undo
            if observed.target_lost || has_state(observed.target, SideState::Back) =>
        {
            Next::Step(MigrationStep::Release)
        }

        // A source that returns later finds that it still owns the guest.
        MigrationStep::Release
            if observed.source_lost || has_state(observed.source, SideState::Back) =>
        {
            Next::Finish
        }

        _ => Next::Wait,
    }
}

/// The next step towards the switch, once the nodes have finished the current one.
fn advance(observed: &MigrationState<'_>) -> Next {
    let Migration { step, still, method, .. } = *observed.migration;
    match step {
        MigrationStep::Prepare if observed.both_report(SideState::Ready) => Next::StartCopy,
        MigrationStep::Snapshots if observed.both_report(SideState::Seeded) => {
            Next::Step(MigrationStep::Copy)
        }
        MigrationStep::Copy
            if method.post_copy && has_state(observed.source, SideState::Behind) =>
        {
            Next::StartPostCopy
        }
        _ if observed.both_report(SideState::Done) => Next::Switch,
        _ if still && has_state(observed.source, SideState::Done) => Next::Switch,
        _ => Next::Wait,
    }
}

/// A reason to abort while the guest can still safely stay on the source.
fn abort_reason(observed: &MigrationState<'_>) -> Option<Error> {
    let Migration { from, to, deadline, .. } = observed.migration;
    if observed.cancelled {
        return Some(Error::conflict("the migration was cancelled"));
    }
    if observed.source_lost {
        return Some(node_lost_error(from));
    }
    if observed.target_lost {
        return Some(node_lost_error(to));
    }
    if let Some(node) = observed.stopping_guests {
        return Some(Error::conflict(format!("node \"{node}\" is shutting its guests down")));
    }

    let reported = reported_error(observed.source)
        .or_else(|| reported_error(observed.target))
        .or_else(|| observed.replica_error.clone());
    if reported.is_some() {
        return reported;
    }

    if observed.is_past_deadline() {
        let message = format!("the guest did not arrive on node \"{to}\" within {} s", deadline.0);
        let hint =
            "increase the deadline or the maximum downtime (CLI: --deadline or --max-downtime)";
        return Some(Error::new(Code::Timeout, message).hint(hint));
    }
    None
}

/// A reason to abort a post-copy, even though that may destroy the guest. Once the source has
/// halted permanently, only the target's errors count, because it may already have all memory.
fn post_copy_abort_reason(observed: &MigrationState<'_>) -> Option<Error> {
    let target_error = reported_error(observed.target).or_else(|| observed.replica_error.clone());
    if target_error.is_some() {
        return target_error;
    }
    if observed.target_lost {
        return Some(node_lost_error(&observed.migration.to));
    }

    if has_state(observed.source, SideState::Done) {
        return None;
    }
    if let Some(source_error) = reported_error(observed.source) {
        return Some(source_error);
    }
    observed.source_lost.then(|| node_lost_error(&observed.migration.from))
}

/// Whether the target may still need memory from the source. On a lost target, a guest that no
/// lease expiry kills may keep running, so wait for as long as the source serves pages.
fn needs_source(observed: &MigrationState<'_>) -> bool {
    if has_state(observed.target, SideState::Whole) || reported_error(observed.target).is_some() {
        return false;
    }

    let source_serves_pages =
        !has_state(observed.source, SideState::Whole) && reported_error(observed.source).is_none();
    let guest_may_run = observed.vm.spec.ha != Ha::Restart && !observed.target_fenced;
    !observed.target_lost || (source_serves_pages && guest_may_run)
}

/// Waits for the source's cleanup, for at most [`CLEANUP_WAIT`].
fn await_cleanup(observed: &MigrationState<'_>) -> Next {
    let Migration { from, began, deadline, .. } = observed.migration;
    if !has_leftovers(observed.vm, from) || observed.source_lost || observed.is_past_deadline() {
        return Next::Finish;
    }

    // The deadline times this wait too. It counts from the start of the migration.
    let limit = Seconds(observed.now.since(*began) / 1000 + CLEANUP_WAIT.0);
    if limit < *deadline { Next::SetDeadline(limit) } else { Next::Wait }
}

/// Whether the target's agent has taken over the runtime status. The source's last report described
/// a live process on the source.
fn has_arrived(vm: &Object<Vm>) -> bool {
    let epoch = vm.status.placement.as_ref().map(|placement| placement.epoch);
    let runtime = vm.status.runtime.as_ref();
    runtime.is_some_and(|runtime| runtime.handle.is_none() || Some(runtime.epoch) == epoch)
}

fn has_state(side: Option<&MigrationSide>, state: SideState) -> bool {
    side.is_some_and(|side| side.state == state)
}

fn reported_error(side: Option<&MigrationSide>) -> Option<Error> {
    side?.error.clone()
}

/// The error for a replicated volume that has no current copy on the target.
fn replica_error(
    state: &Snapshot,
    vm: &Object<Vm>,
    migration: &Migration,
) -> Result<Option<Error>> {
    let to = &migration.to;
    let volumes = ReplicatedVolume::of_vm(state, vm)?;

    // The target gets its copies while the migration is being prepared.
    if super::is_preparing(migration) {
        return Ok(None);
    }
    let Some(behind) = volumes.iter().find(|replicated| !replicated.set.contains(to)) else {
        return Ok(None);
    };

    let name = behind.volume.name();
    let message = format!("the copy of volume \"{name}\" on node \"{to}\" became stale");
    Ok(Some(Error::unavailable(message)))
}

fn node_lost_error(node: &Name) -> Error {
    Error::unavailable(format!("node \"{node}\" is lost"))
}

/// Whether the node is lost, removed, or known only from a restored backup.
pub(super) fn is_lost(state: &Snapshot, node: &Name) -> bool {
    let is_unreachable = |node: Object<Node>| {
        let health = node.status.health.map(|health| health.state);
        matches!(health, Some(NodeState::Lost | NodeState::Unknown))
    };
    let node = object::get::<Node>(state, None, node.as_str());
    node.is_ok_and(|node| node.is_none_or(is_unreachable))
}

fn is_stopping_guests(state: &Snapshot, node: &Name) -> bool {
    let node = object::get::<Node>(state, None, node.as_str()).skip_undecodable();
    node.is_some_and(|node| node.status.active_hold().is_some())
}
