//! The status of a drain or restore task: progress, blocked VMs and completion.

use novacron_model::compute::vm::Run;
use novacron_model::task::{Action, LOG_LINES, Live, LogLine, TaskSpec};
use novacron_model::{Error, Kind, Node, Object, Result, Task, Time, Vm};
use novacron_store::{Snapshot, object};

use super::dry_run::Reasons;
use super::{evacuate, move_back, requests};
use crate::compute::vm::{is_live, node as node_of};
use crate::events::display_ref;
use crate::index;
use crate::task::Verdict;

pub(crate) fn evaluate(at: &Snapshot, task: &Object<Task>, now: Time) -> Result<Verdict> {
    let target = &task.spec.target;
    let node = object::get::<Node>(at, None, &target.name)?;
    let Some(node) = node.filter(|node| node.meta.uid == target.uid) else {
        return Ok(Verdict::Cancelled(Some(Error::conflict(format!(
            "{} no longer exists",
            display_ref(target)
        )))));
    };
    let wanted = node.status.maintenance.as_ref();
    let followed = wanted.is_some_and(|wanted| wanted.task == task.meta.uid);
    Ok(match task.spec.action {
        _ if task.spec.cancel => Verdict::Cancelled(None),
        Action::Drain if followed && is_empty(at, node.name(), now) => Verdict::Done,
        _ if followed => Verdict::Wait,
        Action::Restore if wanted.is_none() => Verdict::Done,
        _ => {
            let now = if node.status.is_in_maintenance() { "drained" } else { "restored" };
            let message = format!("{} was {now} meanwhile", display_ref(target));
            Verdict::Cancelled(Some(Error::conflict(message)))
        }
    })
}

/// Whether nothing runs or is about to run on the node, and no remaining VM can be moved.
fn is_empty(at: &Snapshot, node: &str, now: Time) -> bool {
    let vms = object::indexed::<Vm>(at, index::NODE, node);
    let rests = |vm: &Object<Vm>| {
        evacuate::is_on(vm, node)
            && vm.meta.deleting.is_none()
            && vm.status.migration.is_none()
            && vm.spec.run == Run::Stopped
            && !is_live(vm)
    };
    vms.iter().all(rests) && vms.iter().all(|vm| requests::dry_run_move(at, vm, None, now).is_err())
}

/// The task's progress. No single agent runs the task, so it is derived from the state.
pub fn live(at: &Snapshot, task: &TaskSpec, now: Time) -> Option<Live> {
    if task.target.kind != Node::KIND {
        return None;
    }
    let name = task.target.name.as_str();
    let drains = task.action == Action::Drain;
    let stands = if drains { stands(at, name, now) } else { Vec::new() };
    let (away, back): (Vec<_>, Vec<_>) =
        move_back::absent(at, name).into_iter().partition(|vm| !evacuate::is_on(vm, name));
    let here = evacuate::placed(at, name).len();
    let (done, left) = if drains { (away.len(), here) } else { (back.len(), away.len()) };
    let count = |vms: usize| u64::try_from(vms).unwrap_or(u64::MAX);
    let (step, log) = (step(&stands, drains, left), lines(&stands, now));
    Some(Live { log, ..Live::at(&step, count(done), count(done + left)) })
}

fn step(stands: &[(Object<Vm>, DrainStatus)], drains: bool, left: usize) -> String {
    let moves = |(_, stand): &(_, DrainStatus)| {
        !matches!(stand, DrainStatus::Gone(_) | DrainStatus::Stays(_))
    };
    let waits = |(vm, stand): &&(Object<Vm>, DrainStatus)| {
        matches!(stand, DrainStatus::Stays(_)) && vm.spec.run != Run::Stopped
    };
    // If only blocked VMs are left, show the first one.
    if let Some((vm, stand)) = stands.iter().find(waits).filter(|_| !stands.iter().any(moves)) {
        return stand.say(vm);
    }
    let what = if drains { "leave" } else { "come back" };
    match left {
        0 => "cleaning up".to_owned(),
        1 => format!("1 VM has yet to {what}"),
        _ => format!("{left} VMs have yet to {what}"),
    }
}

/// The status of one VM during a drain.
enum DrainStatus {
    Gone(String),
    OnItsWay(String),
    /// Its migration failed and will be retried.
    Again(Error),
    Next,
    Stays(String),
}

impl DrainStatus {
    fn say(&self, vm: &Object<Vm>) -> String {
        let vm = display_ref(&vm.reference());
        match self {
            Self::Gone(to) => format!("{vm} is on node \"{to}\""),
            Self::OnItsWay(to) => format!("{vm} is migrating to node \"{to}\""),
            Self::Again(error) => format!("{vm} will be retried in a minute: {error}"),
            Self::Next => format!("{vm} waits for its turn"),
            Self::Stays(why) => format!("{vm} stays: {why}"),
        }
    }
}

/// The status of the VMs that have left the node, followed by those still on it.
fn stands(at: &Snapshot, name: &str, now: Time) -> Vec<(Object<Vm>, DrainStatus)> {
    let node = object::get::<Node>(at, None, name).ok().flatten();
    let why = node.and_then(|node| Reasons::of(at, &node).ok()).unwrap_or_default();
    let gone = move_back::absent(at, name).into_iter().filter(|vm| !evacuate::is_on(vm, name));
    let gone = gone.map(|vm| {
        let to = node_of(&vm).map(ToString::to_string).unwrap_or_default();
        (vm, DrainStatus::Gone(to))
    });
    let here = evacuate::placed(at, name).into_iter().map(|vm| {
        let stand = match (&vm.status.migration, requests::failed_move(at, &vm)) {
            (Some(migration), _) => DrainStatus::OnItsWay(migration.to.to_string()),
            (None, Some(setback)) => DrainStatus::Again(setback.why),
            (None, None) => match requests::dry_run_move(at, &vm, None, now) {
                Ok(_) => DrainStatus::Next,
                Err(error) => DrainStatus::Stays(why.say(vm.meta.uid, &error)),
            },
        };
        (vm, stand)
    });
    gone.chain(here).collect()
}

fn lines(stands: &[(Object<Vm>, DrainStatus)], now: Time) -> Vec<LogLine> {
    let line = |(vm, stand): &(Object<Vm>, DrainStatus)| LogLine { time: now, text: stand.say(vm) };
    stands.iter().take(LOG_LINES).map(line).collect()
}

/// The final log of a drain task: where each VM ended up.
pub(crate) fn log(at: &Snapshot, node: &str, now: Time) -> Vec<LogLine> {
    lines(&stands(at, node, now), now)
}
