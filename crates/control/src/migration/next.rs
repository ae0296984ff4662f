//! Which step of a migration follows from what its two nodes have told.

use novacron_model::node::NodeState;
use novacron_model::vm::{Ha, Migration, MigrationSide, MigrationStep, SideState};
use novacron_model::{Code, Error, Name, Node, Object, Result, Task, Time, Vm};
use novacron_store::{Snapshot, object};

use super::is_gone;
use crate::admission::Home;
use crate::fence;

/// What the next step follows from.
pub(super) struct Seen<'a> {
    pub vm: &'a Object<Vm>,
    pub migration: &'a Migration,
    pub source: Option<&'a MigrationSide>,
    pub target: Option<&'a MigrationSide>,
    /// Nodes that say nothing, for now or for good.
    source_lost: bool,
    target_lost: bool,
    /// Nothing runs on the target's machine.
    target_off: bool,
    /// The node that shuts its guests down, if one of the two does.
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
    /// To step `post_copy`.
    Split,
    Switch,
    Over,
}

impl<'a> Seen<'a> {
    pub fn of(
        at: &Snapshot,
        home: &Home,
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

    /// Of a migration that is over: why it has not brought the guest to the target.
    pub fn failure(&self) -> Option<Error> {
        let Migration { split, step, failure, to, .. } = self.migration;
        if !split || *step != MigrationStep::Resume {
            return failure.clone();
        }
        let whole = is(self.source, SideState::Whole) || is(self.target, SideState::Whole);
        error(self.target).or_else(|| (!whole).then(|| lost(to)))
    }

    /// Of a migration that is over: the VM's node says that a post-copy has cost it its guest.
    pub fn is_torn(&self) -> bool {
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

pub(super) fn next(seen: &Seen<'_>) -> Next {
    let Migration { step, split, .. } = *seen.migration;
    match step {
        MigrationStep::Prepare | MigrationStep::Snapshots | MigrationStep::Copy => {
            obstacle(seen).map_or_else(|| go_on(seen), Next::Undo)
        }
        MigrationStep::PostCopy => breach(seen).map_or_else(|| go_on(seen), Next::Undo),
        MigrationStep::Resume if split && (needs_source(seen) || cleans_up(seen)) => Next::Wait,
        MigrationStep::Resume if seen.target_lost || seen.is_torn() || has_arrived(seen.vm) => {
            Next::Over
        }
        // The target's process must be seen gone before the source may go on, or be one that nobody
        // can let run any more: that took the transaction which is void since this step.
        MigrationStep::Undo if seen.target_lost || is(seen.target, SideState::Back) => {
            Next::Step(MigrationStep::Release)
        }
        // A source that is back later finds that the guest is its own still.
        MigrationStep::Release if seen.source_lost || is(seen.source, SideState::Back) => {
            Next::Over
        }
        _ => Next::Wait,
    }
}

fn go_on(seen: &Seen<'_>) -> Next {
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

/// Why it is not to go on, while the guest can stay where it is.
fn obstacle(seen: &Seen<'_>) -> Option<Error> {
    let Migration { from, to, deadline, .. } = seen.migration;
    if seen.cancelled {
        return Some(Error::conflict("the migration was cancelled"));
    }
    if seen.source_lost || seen.target_lost {
        return Some(lost(if seen.source_lost { from } else { to }));
    }
    if let Some(node) = seen.held {
        return Some(Error::conflict(format!("node \"{node}\" shuts its guests down")));
    }
    error(seen.source).or_else(|| error(seen.target)).or_else(|| {
        let message = format!("the guest did not arrive on node \"{to}\" within {} s", deadline.0);
        let hint = "give it more time with --deadline, or let it stand still longer";
        seen.is_late().then(|| Error::new(Code::Timeout, message).hint(hint))
    })
}

/// Why it cannot go on, although that may cost the guest. Whether a source that has halted for good is missed, the
/// target knows best: it may have all.
fn breach(seen: &Seen<'_>) -> Option<Error> {
    let of_target =
        error(seen.target).or_else(|| seen.target_lost.then(|| lost(&seen.migration.to)));
    let of_source =
        error(seen.source).or_else(|| seen.source_lost.then(|| lost(&seen.migration.from)));
    of_target.or(of_source.filter(|_| !is(seen.source, SideState::Done)))
}

/// The target may have a guest that lacks memory. One that no lease ends goes on there unheard of, and is waited for
/// as long as the source serves.
fn needs_source(seen: &Seen<'_>) -> bool {
    if is(seen.target, SideState::Whole) || error(seen.target).is_some() {
        return false;
    }
    let serves = !is(seen.source, SideState::Whole) && error(seen.source).is_none();
    let may_live = seen.vm.spec.ha != Ha::Restart && !seen.target_off;
    !seen.target_lost || (serves && may_live)
}

/// The source has only just begun to: whoever has waited for the task could not send the VM back yet.
fn cleans_up(seen: &Seen<'_>) -> bool {
    let is_left = seen.vm.status.left.iter().any(|left| left.node == seen.migration.from);
    is_left
        && is(seen.target, SideState::Whole)
        && !seen.source_lost
        && !seen.target_lost
        && !seen.is_late()
}

/// The target's agent speaks for the VM: what the source said last was of a live process there.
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

/// Nobody hears of this node now: it is lost, or belongs to a cluster that a backup was made of.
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
