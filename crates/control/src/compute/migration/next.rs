//! Derives the next step of a migration from the reports of its two nodes.

use novacron_model::cluster::node::NodeState;
use novacron_model::compute::vm::{Ha, Migration, MigrationSide, MigrationStep, SideState};
use novacron_model::{Code, Error, Name, Node, Object, Result, Task, Time, Vm};
use novacron_store::{Snapshot, object};

use super::is_gone;
use crate::admission::ProjectRef;
use crate::cluster::fence;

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
    target_off: bool,
    /// The source or target, if it is shutting down all its guests.
    held: Option<&'a Name>,
    pub cancelled: bool,
    pub now: Time,
}

#[derive(Debug, PartialEq)]
pub(super) enum Next {
    Wait,
    /// Both sides are ready.
    SetOut,
    Step(MigrationStep),
    Undo(Error),
    /// Enter the `post_copy` step.
    Split,
    Switch,
    Over,
}

impl<'a> MigrationState<'a> {
    pub fn of(
        at: &Snapshot,
        home: &ProjectRef,
        vm: &'a Object<Vm>,
        migration: &'a Migration,
        now: Time,
    ) -> Result<Self> {
        let own = |side: &&MigrationSide| side.task == migration.task;
        let task = object::get::<Task>(at, Some(home.uid), &migration.task.to_string())?;
        Ok(Self {
            vm,
            migration,
            source: vm.status.departure.as_ref().filter(own),
            target: vm.status.arrival.as_ref().filter(own),
            source_lost: is_lost(at, &migration.from),
            target_lost: is_lost(at, &migration.to),
            target_off: fence::is_off(at, &migration.to) || is_gone(at, &migration.to),
            held: [&migration.from, &migration.to].into_iter().find(|node| is_held(at, node)),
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
        let whole = is(self.source, SideState::Whole) || is(self.target, SideState::Whole);
        error(self.target).or_else(|| (!whole).then(|| lost(to)))
    }

    /// For a finished migration: whether the VM's node reports that a failed post-copy destroyed
    /// the guest.
    pub fn lost_guest(&self) -> bool {
        let side = match self.migration.step {
            MigrationStep::Resume => self.target,
            _ => self.source.filter(|side| side.state == SideState::Back),
        };
        self.migration.split && error(side).is_some()
    }

    fn both(&self, state: SideState) -> bool {
        is(self.source, state) && is(self.target, state)
    }

    fn is_late(&self) -> bool {
        self.now >= self.migration.began.plus(self.migration.deadline)
    }
}

pub(super) fn next(seen: &MigrationState<'_>) -> Next {
    let Migration { step, split, .. } = *seen.migration;
    match step {
        MigrationStep::Prepare | MigrationStep::Snapshots | MigrationStep::Copy => {
            obstacle(seen).map_or_else(|| advance(seen), Next::Undo)
        }
        MigrationStep::PostCopy => breach(seen).map_or_else(|| advance(seen), Next::Undo),
        MigrationStep::Resume if split && (needs_source(seen) || cleans_up(seen)) => Next::Wait,
        MigrationStep::Resume if seen.target_lost || seen.lost_guest() || has_arrived(seen.vm) => {
            Next::Over
        }
        // The source may resume only when the target's process is confirmed gone or can never run.
        // Running it needs the switch transaction, which this step invalidated.
        MigrationStep::Undo if seen.target_lost || is(seen.target, SideState::Back) => {
            Next::Step(MigrationStep::Release)
        }
        // A source that returns later finds that it still owns the guest.
        MigrationStep::Release if seen.source_lost || is(seen.source, SideState::Back) => {
            Next::Over
        }
        _ => Next::Wait,
    }
}

fn advance(seen: &MigrationState<'_>) -> Next {
    let Migration { step, still, method, .. } = *seen.migration;
    match step {
        MigrationStep::Prepare if seen.both(SideState::Ready) => Next::SetOut,
        MigrationStep::Snapshots if seen.both(SideState::Seeded) => Next::Step(MigrationStep::Copy),
        MigrationStep::Copy if method.post_copy && is(seen.source, SideState::Behind) => {
            Next::Split
        }
        _ if seen.both(SideState::Done) => Next::Switch,
        _ if still && is(seen.source, SideState::Done) => Next::Switch,
        _ => Next::Wait,
    }
}

/// A reason to abort while the guest can still safely stay on the source.
fn obstacle(seen: &MigrationState<'_>) -> Option<Error> {
    let Migration { from, to, deadline, .. } = seen.migration;
    if seen.cancelled {
        return Some(Error::conflict("the migration was cancelled"));
    }
    if seen.source_lost || seen.target_lost {
        return Some(lost(if seen.source_lost { from } else { to }));
    }
    if let Some(node) = seen.held {
        return Some(Error::conflict(format!("node \"{node}\" is shutting its guests down")));
    }
    error(seen.source).or_else(|| error(seen.target)).or_else(|| {
        let message = format!("the guest did not arrive on node \"{to}\" within {} s", deadline.0);
        let hint = "increase --deadline or --max-downtime";
        seen.is_late().then(|| Error::new(Code::Timeout, message).hint(hint))
    })
}

/// A reason to abort a post-copy, even though that may destroy the guest. Once the source has
/// halted permanently, only the target's errors count, because it may already have all memory.
fn breach(seen: &MigrationState<'_>) -> Option<Error> {
    let of_target =
        error(seen.target).or_else(|| seen.target_lost.then(|| lost(&seen.migration.to)));
    let of_source =
        error(seen.source).or_else(|| seen.source_lost.then(|| lost(&seen.migration.from)));
    of_target.or(of_source.filter(|_| !is(seen.source, SideState::Done)))
}

/// Whether the target may still need memory from the source. On a lost target, a guest that no
/// lease expiry kills may keep running, so wait for as long as the source serves pages.
fn needs_source(seen: &MigrationState<'_>) -> bool {
    if is(seen.target, SideState::Whole) || error(seen.target).is_some() {
        return false;
    }
    let serves = !is(seen.source, SideState::Whole) && error(seen.source).is_none();
    let may_live = seen.vm.spec.ha != Ha::Restart && !seen.target_off;
    !seen.target_lost || (serves && may_live)
}

/// Whether the source is still cleaning up. The task waits for that, so that a client can migrate
/// the VM back as soon as the task ends.
fn cleans_up(seen: &MigrationState<'_>) -> bool {
    let is_left = seen.vm.status.left.iter().any(|left| left.node == seen.migration.from);
    is_left
        && is(seen.target, SideState::Whole)
        && !seen.source_lost
        && !seen.target_lost
        && !seen.is_late()
}

/// Whether the target's agent has taken over the runtime status. The source's last report described
/// a live process on the source.
fn has_arrived(vm: &Object<Vm>) -> bool {
    let epoch = vm.status.placement.as_ref().map(|placement| placement.epoch);
    let runtime = vm.status.runtime.as_ref();
    runtime.is_some_and(|runtime| runtime.handle.is_none() || Some(runtime.epoch) == epoch)
}

fn is(side: Option<&MigrationSide>, state: SideState) -> bool {
    side.is_some_and(|side| side.state == state)
}

fn error(side: Option<&MigrationSide>) -> Option<Error> {
    side?.error.clone()
}

fn lost(node: &Name) -> Error {
    Error::unavailable(format!("node \"{node}\" is lost"))
}

/// Whether the node is lost, removed, or known only from a restored backup.
fn is_lost(at: &Snapshot, node: &Name) -> bool {
    let silent = |node: Object<Node>| {
        let health = node.status.health.map(|health| health.state);
        matches!(health, Some(NodeState::Lost | NodeState::Unknown))
    };
    let node = object::get::<Node>(at, None, node.as_str());
    node.is_ok_and(|node| node.is_none_or(silent))
}

fn is_held(at: &Snapshot, node: &Name) -> bool {
    let node = object::get::<Node>(at, None, node.as_str()).ok().flatten();
    node.is_some_and(|node| node.status.held().is_some())
}
