//! The balance task: runs the moves of a proposal, a few at a time, and reports the result.

use novacron_model::compute::balance::{Balance, Move, VmUsage};
use novacron_model::request::BalanceRequest;
use novacron_model::task::{Action, Outcome, TaskSpec, TaskState};
use novacron_model::{Error, Object, ObjectRef, Project, Result, Task, Time, Vm, key};
use novacron_store::version::LEARNED_MODELS;
use novacron_store::{ReadExt, Snapshot, Txn, object};

use super::{imbalance, percent, propose_for};
use crate::admission::{Admitted, ProjectRef, Request, require_unchanged_record};
use crate::cluster::maintenance::requests;
use crate::cluster::member::version;
use crate::plan::Plan;
use crate::task;

/// Status section of the task.
const SECTION: &str = "balance";
/// Maximum number of concurrent migrations.
const CONCURRENCY_MAX: usize = 2;

/// Creates a task that evens out the allocations.
pub fn apply(request: &mut Request<'_>, body: &BalanceRequest) -> Result<Admitted> {
    apply_for(request, body, None)
}

/// Creates a task that runs the moves found by [`propose_for`].
pub fn apply_for(
    request: &mut Request<'_>,
    body: &BalanceRequest,
    usage: Option<&VmUsage>,
) -> Result<Admitted> {
    if usage.is_some() {
        version::require(request.state, LEARNED_MODELS, "rebalancing on measured load")?;
    }
    let balance = propose_for(request.state, body, usage, request.now)?;
    start(request, balance)
}

/// Creates the task for a proposal, and asks the target nodes to fetch the VMs' images.
pub(super) fn start(request: &mut Request<'_>, balance: Balance) -> Result<Admitted> {
    let state = request.state;
    if balance.moves.is_empty() {
        return Err(Error::conflict(balance.summary));
    }

    let target = ObjectRef::cluster();
    let spec = TaskSpec { action: Action::Balance, target, generation: 0, order: 0, cancel: false };
    let mut txn = Txn::new();
    let watched = balance.moves.iter().filter_map(|vm_move| vm_key_of(state, &vm_move.vm));
    let task = task::create(request, &mut txn, spec, watched)?;

    let moves = balance.moves.iter().map(|vm_move| (&vm_move.vm, &vm_move.to));
    crate::storage::image_prefetch::request(request, &mut txn, task, moves)?;

    let task_key = key::object::<Task>(request.scope::<Task>(), &task.to_string());
    object::put_section(&mut txn, state, &task_key, SECTION, &balance, Vec::new())?;
    Ok(Admitted::task(txn, task))
}

fn vm_key_of(state: &Snapshot, vm: &ObjectRef) -> Option<String> {
    let project =
        object::get::<Project>(state, None, vm.project.as_ref()?.as_str()).skip_undecodable()?;
    Some(key::object::<Vm>(Some(project.meta.uid), &vm.name))
}

fn find_vm(state: &Snapshot, vm: &ObjectRef) -> Option<Object<Vm>> {
    let found = object::by_key::<Vm>(state, &vm_key_of(state, vm)?).skip_undecodable()?;
    Some(found).filter(|found| found.meta.uid == vm.uid)
}

/// Starts the next move, or finishes the task when all moves are done.
pub(crate) fn plan(
    state: &Snapshot,
    task_key: &str,
    task: &Object<Task>,
    now: Time,
) -> Result<Plan> {
    let Some(mut balance) = task.status.balance.clone() else { return Ok(Plan::default()) };

    let in_progress = balance.moves.iter().filter(|vm_move| is_in_progress(state, vm_move)).count();
    let is_queued = |vm_move: &&mut Move| vm_move.task.is_none() && vm_move.refused.is_none();
    // A cancelled task starts no more moves, but waits for those that have begun.
    let next = if task.spec.cancel { None } else { balance.moves.iter_mut().find(is_queued) };
    let mut txn = match next {
        Some(next) if in_progress < CONCURRENCY_MAX => start_move(state, next, now),
        None if in_progress == 0 => finish_task(state, task_key, task, &mut balance, now)?,
        _ => return Ok(Plan::default()),
    };

    require_unchanged_record(&mut txn, state, &key::section(task_key, SECTION));
    object::put_section(&mut txn, state, task_key, SECTION, &balance, Vec::new())?;
    Ok(Plan::commit(txn))
}

fn is_in_progress(state: &Snapshot, vm_move: &Move) -> bool {
    let migration = find_vm(state, &vm_move.vm).and_then(|vm| vm.status.migration);
    migration.is_some_and(|migration| Some(migration.task) == vm_move.task)
}

/// Starts a move. Skips a VM that has moved elsewhere or can no longer be migrated.
fn start_move(state: &Snapshot, vm_move: &mut Move, now: Time) -> Txn {
    let vm = find_vm(state, &vm_move.vm)
        .filter(|vm| crate::compute::vm::node(vm) == Some(&vm_move.from));
    let Some(vm) = vm else {
        let message = format!("the VM is no longer on node \"{}\"", vm_move.from);
        vm_move.refused = Some(Error::conflict(message));
        return Txn::new();
    };

    match requests::migrate(state, &vm, Some(&vm_move.to), now) {
        Ok(admitted) => {
            vm_move.task = admitted.task;
            admitted.txn
        }
        Err(error) => {
            vm_move.refused = Some(error);
            Txn::new()
        }
    }
}

/// Records the result in `balance` and ends the task, which fails only if every move has failed.
fn finish_task(
    snapshot: &Snapshot,
    task_key: &str,
    task: &Object<Task>,
    balance: &mut Balance,
    now: Time,
) -> Result<Txn> {
    // Only allocations can be measured now. The metrics show the effect on usage minutes later.
    let balances_allocations = balance.load.is_none();
    balance.measured = balances_allocations.then(|| imbalance(snapshot));
    balance.summary = final_summary(snapshot, balance);

    let errors: Vec<Error> =
        balance.moves.iter().filter_map(|vm_move| move_error(snapshot, vm_move)).collect();
    let all_failed = errors.len() == balance.moves.len();
    let (state, error) = match errors.into_iter().next() {
        _ if task.spec.cancel => (TaskState::Cancelled, None),
        Some(error) if all_failed => (TaskState::Failed, Some(error)),
        _ => (TaskState::Succeeded, None),
    };

    // The history keeps the task as it is passed here, so it must include the result.
    let mut task = task.clone();
    task.status.balance = Some(balance.clone());
    let project = ProjectRef::of(snapshot, &task)?;
    task::finish(snapshot, &project, task_key, &task, &Outcome { state, finished: now, error })
}

/// Why a move was refused, or why its migration has failed.
fn move_error(state: &Snapshot, vm_move: &Move) -> Option<Error> {
    let Some(task_uid) = vm_move.task else { return vm_move.refused.clone() };

    let project_name = vm_move.vm.project.as_ref()?;
    let project = object::get::<Project>(state, None, project_name.as_str()).for_display()?;
    let task =
        object::get::<Task>(state, Some(project.meta.uid), &task_uid.to_string()).for_display()?;
    task.status.outcome?.error
}

/// Describes the measured imbalance or, without one, how many VMs have reached their targets.
fn final_summary(state: &Snapshot, balance: &Balance) -> String {
    let before = percent(balance.before);
    let predicted = percent(balance.predicted);
    if let Some(actual) = balance.measured.map(percent) {
        return format!("the imbalance went from {before} to {actual}; expected: {predicted}");
    }

    let has_arrived = |vm_move: &&Move| {
        find_vm(state, &vm_move.vm)
            .is_some_and(|vm| crate::compute::vm::node(&vm) == Some(&vm_move.to))
    };
    let moved = balance.moves.iter().filter(has_arrived).count();
    let planned = balance.moves.len();
    format!("{moved} of {planned} VMs moved to bring the imbalance from {before} to {predicted}")
}
