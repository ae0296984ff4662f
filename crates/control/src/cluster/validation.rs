//! Admission of validations, and the rules for the daemon that runs one.
//!
//! Any replica may claim a pending validation by writing its own name into the section `run`. If
//! that node is lost or its daemon restarts, the checks are not resumed: whichever replica gets the
//! validation next reports the interruption, and deletes the temporary project.

use novacron_model::cluster::node::NodeState;
use novacron_model::cluster::validation::{
    LABEL, ValidationRun, ValidationSpec, ValidationState, ValidationStatus,
};
use novacron_model::network::NetworkKind;
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::task::Action;
use novacron_model::tenancy::project;
use novacron_model::{
    ClusterView, Error, Image, Kind, Level, Member, Name, Network, Node, Object, Pool, Project,
    Repository, Result, Task, Time, Validation, Vm, key,
};
use novacron_store::version::VALIDATIONS;
use novacron_store::{Key, Precondition, ReadExt, Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{Admitted, DeleteOptions, Request, Resource, require_unchanged_record};
use crate::compute::vm::is_stopped;
use crate::events::{self, EventDraft};
use crate::index::{self, row};
use crate::kind::{Controlled, Hooks, QuotaUsage, Since, TaskHooks};
use crate::task::{self, Verdict};

const RUN: &str = "run";

/// Index of the validations that need a daemon, with the two values below.
const WORK_INDEX: &str = "validation-work";
const UNFINISHED: &str = "unfinished";
const NEEDS_CLEANUP: &str = "needs-cleanup";

/// The number of finished validations that a new one leaves in the store.
const REPORTS_KEPT: usize = 20;
const NAMES_MAX: usize = 256;

impl Controlled for Validation {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(VALIDATIONS, "a validation"),
        planner: None,
        related: None,
        quota: QuotaUsage::None,
        tasks: Some(TaskHooks {
            goal: |state, _, task, _| evaluate(state, task),
            progress_node: |_, _| None,
        }),
        worker: None,
    };
}

impl Resource for Validation {
    fn create(_request: &mut Request<'_>, _draft: Draft<Self>) -> Result<Admitted> {
        Err(Error::internal("a validation is started with the state of the quorum"))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        if old.status.run.finished_at.is_none() {
            return Err(still_running(old));
        }

        let mut txn = Txn::new();
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }
}

/// Creates a validation and its task. Only one can run at a time.
pub fn start(
    request: &mut Request<'_>,
    view: &ClusterView,
    spec: &ValidationSpec,
) -> Result<Admitted> {
    let state = request.state;
    if let Some(running) = object::try_indexed::<Validation>(state, WORK_INDEX, UNFINISHED)?.first()
    {
        return Err(still_running(running));
    }
    check_names(state, spec)?;
    let drain =
        spec.failover_node.as_ref().map(|node| check_failover_node(state, view, node, None));
    let drain_task = drain.transpose().map_err(|error| error.at("failover_node"))?;

    let mut txn = Txn::new();
    txn.preconditions.push(Precondition::NoIndex(WORK_INDEX.to_owned(), UNFINISHED.to_owned()));

    // The last digits of a UUIDv7 are random, so no project has this name.
    let unique = (request.fresh_uid)().simple().to_string();
    let draft = DraftMeta { name: format!("validation-{}", &unique[24..]), ..DraftMeta::default() };
    let meta = request.new_meta::<Validation>(&mut txn, draft)?;
    let validation =
        Object::<Validation> { meta, spec: spec.clone(), status: ValidationStatus::default() };
    request.put_new(&mut txn, &validation, Vec::new())?;

    let task = task::start(request, &mut txn, Action::Test, &validation, task::NO_ORDER)?;
    let run = ValidationRun { task, drain_task, ..ValidationRun::default() };
    put_run(&mut txn, state, &validation, &run)?;

    remove_old_reports(&mut txn, state);
    Ok(Admitted::task(txn, task))
}

fn still_running(validation: &Object<Validation>) -> Error {
    let task = validation.status.run.task;
    Error::conflict(format!("validation \"{}\" is still running", validation.name()))
        .hint(format!("wait for it, or cancel it (CLI: `novacron task cancel {task}`)"))
}

/// Refuses a misspelt name, which would otherwise pass without having been tested.
fn check_names(state: &Snapshot, spec: &ValidationSpec) -> Result<()> {
    find_all::<Node>(state, None, &spec.nodes, "nodes")?;
    find_all::<Pool>(state, None, &spec.pools, "pools")?;
    find_all::<Repository>(state, None, &spec.repositories, "repositories")?;

    let project = object::expect::<Project>(state, None, spec.source_project())?;
    let scope = Some(project.meta.uid);
    find_all::<Image>(state, scope, spec.image.as_slice(), "image")?;

    for network in find_all::<Network>(state, scope, &spec.networks, "networks")? {
        if network.spec.kind == NetworkKind::User {
            let message = format!("network \"{}\" does not connect guests", network.name());
            return Err(
                Error::invalid("networks", message).hint("name a bridge or managed network")
            );
        }
    }
    Ok(())
}

fn find_all<K: Kind>(
    state: &Snapshot,
    scope: Option<Uuid>,
    names: &[Name],
    field: &str,
) -> Result<Vec<Object<K>>> {
    if names.len() > NAMES_MAX {
        return Err(Error::invalid(field, format!("at most {NAMES_MAX} {field} can be named")));
    }

    let find = |name: &Name| object::expect::<K>(state, scope, name.as_str());
    names.iter().map(find).collect::<Result<_>>().map_err(|error| error.at(field))
}

/// Repeats the admission of a failover test just before the power is cut, which may be an hour
/// later.
pub fn check_power_cut(
    state: &Snapshot,
    view: &ClusterView,
    validation: &Object<Validation>,
) -> Result<()> {
    let Some(node) = &validation.spec.failover_node else { return Ok(()) };
    let drain_task = check_failover_node(state, view, node, Some(validation.meta.uid))?;
    if Some(drain_task) != validation.status.run.drain_task {
        return Err(Error::conflict(
            "the node's maintenance has changed since the validation began",
        ));
    }
    Ok(())
}

/// The loss of the node must affect neither a guest, nor a replicated disk, nor the quorum. Only
/// the guests of `validation` may run there. Returns the task of the node's drain.
fn check_failover_node(
    state: &Snapshot,
    view: &ClusterView,
    name: &Name,
    validation: Option<Uuid>,
) -> Result<Uuid> {
    let node = object::expect::<Node>(state, None, name.as_str())?;
    let is_responding_and_drained = node.status.state == NodeState::Maintenance;
    let Some(drain) = node.status.maintenance.filter(|_| is_responding_and_drained) else {
        return Err(Error::conflict(format!("node \"{name}\" is not drained, or not responding"))
            .hint(format!("drain it first (CLI: `novacron node drain {name}`)")));
    };

    let vms = object::try_indexed::<Vm>(state, index::NODE, name.as_str())?;
    let label = validation.map(|uid| uid.to_string());
    let is_test_guest =
        |vm: &Object<Vm>| label.is_some() && vm.meta.labels.get(LABEL) == label.as_ref();
    if let Some(vm) = vms.iter().find(|vm| !is_stopped(vm) && !is_test_guest(vm)) {
        return Err(Error::conflict(format!("node \"{name}\" still runs VM \"{}\"", vm.name()))
            .hint("wait until the drain has finished"));
    }

    // A drained node keeps its copies, and a guest whose own disk has failed runs on the other one.
    if let Some(problem) = super::update::last_copy(state, name.as_str()) {
        return Err(Error::conflict(problem));
    }

    let is_voter = view.members.iter().any(|member| member.name == name.as_str() && member.voter);
    if is_voter && view.tolerates == 0 {
        return Err(Error::conflict(format!("the cluster has no quorum without node \"{name}\"")));
    }
    Ok(drain.task)
}

fn remove_old_reports(txn: &mut Txn, state: &Snapshot) {
    let mut finished = object::list::<Validation>(state, None);
    finished.retain(|validation| validation.status.run.cleanup_error.is_none());

    // The revision orders them even if the clock was wrong.
    finished.sort_by_key(|validation| validation.meta.revision);
    for old in finished.iter().rev().skip(REPORTS_KEPT) {
        object::remove(txn, state, None, old);
    }
}

/// The validations that a replica should run or clean up, the unfinished one first.
pub fn work_for(state: &Snapshot, node: &Name) -> Vec<Object<Validation>> {
    let mut work = object::indexed::<Validation>(state, WORK_INDEX, UNFINISHED);
    work.extend(object::indexed::<Validation>(state, WORK_INDEX, NEEDS_CLEANUP));
    work.retain(|validation| may_write(state, validation, node));
    work
}

fn may_write(state: &Snapshot, validation: &Object<Validation>, node: &Name) -> bool {
    match &validation.status.run.node {
        Some(runner) if runner == node => true,
        // That node loses its power during the run.
        _ if validation.spec.failover_node.as_ref() == Some(node) => false,
        Some(runner) => is_gone(state, runner),
        None => true,
    }
}

fn is_gone(state: &Snapshot, name: &Name) -> bool {
    let is_removed = state.get(&key::object::<Member>(None, name.as_str())).is_none();
    let node = object::get::<Node>(state, None, name.as_str()).skip_undecodable();
    is_removed
        || node.is_some_and(|node| node.status.is_lost() || node.status.state == NodeState::Unknown)
}

/// Stores the results of `run.node`. Fails if the validation is gone, or another node has it.
pub fn record(
    state: &Snapshot,
    validation: &Object<Validation>,
    run: &ValidationRun,
    now: Time,
) -> Result<Txn> {
    let name = validation.name();
    let stored = object::expect::<Validation>(state, None, name)?;
    let is_own = run.node.as_ref().is_some_and(|node| may_write(state, &stored, node));
    if stored.meta.uid != validation.meta.uid || !is_own {
        return Err(Error::conflict(format!("another node has taken over validation \"{name}\"")));
    }

    // Of two nodes that claim the validation, only one commits.
    let object_key = key::object::<Validation>(None, name);
    let mut txn = Txn::new().require(Precondition::Present(Key::new(&object_key)));
    require_unchanged_record(&mut txn, state, &key::section(&object_key, RUN));
    put_run(&mut txn, state, &stored, run)?;

    if stored.status.run.finished_at.is_none() && run.finished_at.is_some() {
        note_result(&mut txn, &stored, run, now)?;
    }
    Ok(txn)
}

fn put_run(
    txn: &mut Txn,
    state: &Snapshot,
    validation: &Object<Validation>,
    run: &ValidationRun,
) -> Result<()> {
    let rows = match (run.finished_at, &run.cleanup_error) {
        (None, _) => vec![row(WORK_INDEX, UNFINISHED)],
        (Some(_), Some(_)) => vec![row(WORK_INDEX, NEEDS_CLEANUP)],
        (Some(_), None) => Vec::new(),
    };
    let object_key = key::object::<Validation>(None, validation.name());
    object::put_section(txn, state, &object_key, RUN, run, rows)
}

fn note_result(
    txn: &mut Txn,
    validation: &Object<Validation>,
    run: &ValidationRun,
    now: Time,
) -> Result<()> {
    let (kind, level, predicate) = match run.state() {
        ValidationState::Passed => ("validation.passed", Level::Info, "has passed"),
        ValidationState::Failed => ("validation.failed", Level::Warning, "has failed"),
        // The task records its cancellation.
        ValidationState::Cancelled | ValidationState::Pending | ValidationState::Running => {
            return Ok(());
        }
    };

    let text = format!("validation \"{}\" {predicate}", validation.name());
    let object = Some(validation.reference());
    events::note(txn, now, EventDraft { actor: events::CONTROL, level, kind, object, text })
}

/// Whether a user has cancelled the validation's task.
pub fn is_cancelled(state: &Snapshot, validation: &Object<Validation>) -> Result<bool> {
    let project = object::expect::<Project>(state, None, project::DEFAULT)?;
    let id = validation.status.run.task.to_string();
    let task = object::get::<Task>(state, Some(project.meta.uid), &id)?;
    Ok(task.is_some_and(|task| task.spec.cancel))
}

/// Whether the VM is the guest of a running failover test. No other VM may be placed on a drained
/// node, or stay there.
pub(crate) fn is_failover_guest(state: &Snapshot, vm: &Object<Vm>) -> bool {
    let (Some(node), Some(project)) = (&vm.spec.initial_node, &vm.meta.project) else {
        return false;
    };

    let validation = object::get::<Validation>(state, None, project.as_str()).skip_undecodable();
    validation.is_some_and(|validation| {
        validation.status.run.finished_at.is_none()
            && validation.spec.failover_node.as_ref() == Some(node)
            && vm.meta.labels.get(LABEL) == Some(&validation.meta.uid.to_string())
    })
}

/// The task succeeds once the report is complete, whatever that says.
fn evaluate(state: &Snapshot, task: &Object<Task>) -> Result<Verdict> {
    let target = &task.spec.target;
    let validation = object::get::<Validation>(state, None, &target.name)?;
    let Some(validation) = validation.filter(|found| found.meta.uid == target.uid) else {
        return Ok(Verdict::Cancelled(None));
    };

    Ok(match validation.status.state {
        ValidationState::Pending | ValidationState::Running => Verdict::Wait,
        ValidationState::Passed | ValidationState::Failed => Verdict::Done,
        ValidationState::Cancelled => Verdict::Cancelled(None),
    })
}
