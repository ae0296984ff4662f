//! The balance task: runs the moves of a proposal, a few at a time, and reports the result.

use novacron_model::compute::balance::{Balance, Move};
use novacron_model::request::BalanceRequest;
use novacron_model::task::{Action, Outcome, TaskSpec, TaskState};
use novacron_model::{Error, Object, ObjectRef, Project, Result, Task, Time, Vm, key};
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use super::{imbalance, percent, propose};
use crate::admission::{Admitted, ProjectRef, Request, require_unchanged_record};
use crate::cluster::maintenance::requests;
use crate::plan::Plan;
use crate::task;

/// Status section of the task.
const SECTION: &str = "balance";
/// Maximum number of concurrent migrations.
const AT_ONCE: usize = 2;

/// Creates a task that runs the moves found by [`propose`].
pub fn apply(request: &mut Request<'_>, body: &BalanceRequest) -> Result<Admitted> {
    let (at, balance) = (request.at, propose(request.at, body, request.now)?);
    if balance.moves.is_empty() {
        return Err(Error::conflict(balance.summary));
    }
    let target = ObjectRef {
        kind: "cluster".to_owned(),
        project: None,
        name: "all nodes".to_owned(),
        uid: Uuid::nil(),
    };
    let spec = TaskSpec { action: Action::Balance, target, generation: 0, order: 0, cancel: false };
    let mut txn = Txn::new();
    let watched = balance.moves.iter().filter_map(|each| family(at, &each.vm));
    let task = task::create(request, &mut txn, spec, watched)?;
    let own = key::object::<Task>(request.scope::<Task>(), &task.to_string());
    object::put_section(&mut txn, at, &own, SECTION, &balance, Vec::new())?;
    Ok(Admitted::task(txn, task))
}

fn family(at: &Snapshot, vm: &ObjectRef) -> Option<String> {
    let project = object::get::<Project>(at, None, vm.project.as_ref()?.as_str()).ok()??;
    Some(key::object::<Vm>(Some(project.meta.uid), &vm.name))
}

fn find(at: &Snapshot, vm: &ObjectRef) -> Option<Object<Vm>> {
    let found = object::by_key::<Vm>(at, &family(at, vm)?).ok()??;
    Some(found).filter(|found| found.meta.uid == vm.uid)
}

/// Starts the next move, or ends the task when all moves have finished.
pub(crate) fn plan(at: &Snapshot, own: &str, task: &Object<Task>, now: Time) -> Result<Plan> {
    let Some(mut balance) = task.status.balance.clone() else { return Ok(Plan::default()) };
    let under_way = balance.moves.iter().filter(|each| is_under_way(at, each)).count();
    let waits = |each: &&mut Move| each.task.is_none() && each.refused.is_none();
    let next = balance.moves.iter_mut().find(waits).filter(|_| !task.spec.cancel);
    let mut txn = match next {
        Some(next) if under_way < AT_ONCE => begin(at, next, now),
        None if under_way == 0 => end(at, own, task, &mut balance, now)?,
        _ => return Ok(Plan::default()),
    };
    require_unchanged_record(&mut txn, at, &key::section(own, SECTION));
    object::put_section(&mut txn, at, own, SECTION, &balance, Vec::new())?;
    Ok(Plan::commit(txn))
}

fn is_under_way(at: &Snapshot, each: &Move) -> bool {
    let migration = find(at, &each.vm).and_then(|vm| vm.status.migration);
    migration.is_some_and(|migration| Some(migration.task) == each.task)
}

/// Starts a move. Skips a VM that has moved elsewhere or can no longer be migrated.
fn begin(at: &Snapshot, each: &mut Move, now: Time) -> Txn {
    let vm = find(at, &each.vm).filter(|vm| crate::compute::vm::node(vm) == Some(&each.from));
    let gone = || Error::conflict(format!("the VM is no longer on node \"{}\"", each.from));
    match vm.ok_or_else(gone).and_then(|vm| requests::migrate(at, &vm, Some(&each.to), now)) {
        Ok(admitted) => {
            each.task = admitted.task;
            admitted.txn
        }
        Err(error) => {
            each.refused = Some(error);
            Txn::new()
        }
    }
}

fn end(
    at: &Snapshot,
    own: &str,
    task: &Object<Task>,
    balance: &mut Balance,
    now: Time,
) -> Result<Txn> {
    let measured = imbalance(at);
    let (before, predicted) = (percent(balance.before), percent(balance.predicted));
    let came = percent(measured);
    balance.summary = format!("the imbalance went from {before} to {came}; expected: {predicted}");
    balance.measured = Some(measured);
    let begun = balance.moves.iter().any(|each| each.task.is_some());
    let refused = balance.moves.iter().find_map(|each| each.refused.clone());
    let (state, error) = match refused {
        _ if task.spec.cancel => (TaskState::Cancelled, None),
        Some(error) if !begun => (TaskState::Failed, Some(error)),
        _ => (TaskState::Succeeded, None),
    };
    let mut task = task.clone();
    task.status.balance = Some(balance.clone());
    task::end(at, &ProjectRef::of(at, &task)?, own, &task, &Outcome { state, finished: now, error })
}
