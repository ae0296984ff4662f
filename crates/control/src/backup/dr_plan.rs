//! DR plans: admission, and the controller that tracks their recovery points and runs them.

mod readiness;
mod run;

use std::collections::BTreeSet;

use novacron_model::backup::dr_plan::{
    DrMode, DrPlanSpec, DrPlanStatus, DrRequest, DrRun, DrRunVm, DrVm, DrVmState,
};
use novacron_model::compute::vm::VmState;
use novacron_model::request::Draft;
use novacron_model::task::Action;
use novacron_model::{DrPlan, Error, Object, Repository, Result, Seconds, Task, Time, Vm, key};
use novacron_store::version::DR_IDENTITY;
use novacron_store::{Snapshot, Txn, object};

use super::boot_test;
use crate::admission::{
    Admitted, DeleteOptions, ProjectRef, Request, Resource, require_unchanged,
    require_unchanged_record,
};
use crate::cluster::member::version;
use crate::controller::{Controller, check_count};
use crate::index::{self, Row, row};
use crate::plan::Plan;
use crate::task::Verdict;
use crate::{reference, task};

const READINESS: &str = "readiness";
const RUN: &str = "run";
const VMS_MAX: usize = 256;
const NETWORKS_MAX: usize = 64;
const INTERVAL_MIN: Seconds = Seconds(60);
/// How often a plan checks for changes of backups, which do not wake it.
const POLL_INTERVAL: Seconds = Seconds(60);

impl Resource for DrPlan {
    fn create(request: &mut Request<'_>, mut draft: Draft<Self>) -> Result<Admitted> {
        let default = version::is_active(request.state, DR_IDENTITY).then_some(true);
        fill_keep_identity(request, &mut draft.spec, default)?;

        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        check_count::<Self>(request)?;
        let rows = resolve_spec(request, &mut txn, &draft.spec)?;
        let plan = Object::<Self> { meta, spec: draft.spec, status: DrPlanStatus::default() };
        request.put_new(&mut txn, &plan, rows)?;
        Ok(Admitted::done(txn))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        mut new: Object<Self>,
    ) -> Result<Admitted> {
        fill_keep_identity(request, &mut new.spec, old.spec.keep_identity)?;

        let mut txn = Txn::new();
        if old.spec != new.spec {
            require_idle(request, &mut txn, old)?;
        }
        let rows = resolve_spec(request, &mut txn, &new.spec)?;
        request.put_changed(&mut txn, old, &new, Some(rows))?;
        Ok(Admitted::done(txn))
    }

    /// The VMs of a failover stay.
    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let mut txn = Txn::new();
        require_idle(request, &mut txn, old)?;
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }
}

fn fill_keep_identity(
    request: &Request<'_>,
    spec: &mut DrPlanSpec,
    default: Option<bool>,
) -> Result<()> {
    if spec.keep_identity.is_none() {
        spec.keep_identity = default;
        return Ok(());
    }
    version::require(request.state, DR_IDENTITY, "this setting")
        .map_err(|error| error.at("spec.keep_identity"))
}

fn require_idle(request: &Request<'_>, txn: &mut Txn, plan: &Object<DrPlan>) -> Result<()> {
    if let Some(run) = &plan.status.run {
        return Err(Error::conflict(format!("DR plan \"{}\" is running", plan.name()))
            .hint(format!("wait for it, or stop it with `novacron task cancel {}`", run.task)));
    }
    let plan_key = key::object::<DrPlan>(request.scope::<DrPlan>(), plan.name());
    require_unchanged_record(txn, request.state, &key::section(&plan_key, RUN));
    Ok(())
}

/// Validates a spec without its references.
fn check_spec(spec: &DrPlanSpec) -> Result<()> {
    if !(1..=VMS_MAX).contains(&spec.vms.len()) {
        return Err(Error::invalid("spec.vms", format!("a DR plan has 1 to {VMS_MAX} VMs")));
    }
    if spec.networks.len() > NETWORKS_MAX {
        let message = format!("a DR plan maps at most {NETWORKS_MAX} networks");
        return Err(Error::invalid("spec.networks", message));
    }

    let mut vms = BTreeSet::new();
    if let Some(vm) = spec.vms.iter().find(|vm| !vms.insert(vm.name.clone())) {
        return Err(Error::invalid("spec.vms", format!("VM \"{}\" is listed twice", vm.name)));
    }

    let mut networks = BTreeSet::new();
    if let Some(mapping) =
        spec.networks.iter().find(|mapping| !networks.insert(mapping.from.clone()))
    {
        let message = format!("network \"{}\" is mapped twice", mapping.from);
        return Err(Error::invalid("spec.networks", message));
    }

    let intervals = [("scan_interval", Some(spec.scan_interval)), ("rpo_target", spec.rpo_target)];
    for (field, interval) in intervals {
        if interval.is_some_and(|interval| interval < INTERVAL_MIN) {
            let message = format!("spec.{field} must be at least 1 minute");
            return Err(Error::invalid(format!("spec.{field}"), message));
        }
    }
    boot_test::check_timeout(spec.boot_timeout, "spec.boot_timeout")
}

fn resolve_spec(request: &Request<'_>, txn: &mut Txn, spec: &DrPlanSpec) -> Result<Vec<Row>> {
    check_spec(spec)?;

    let state = request.state;
    let project = request.project_ref()?;
    reference::find::<Repository>(state, txn, None, spec.repository.as_str(), "spec.repository")?;
    if let Some(pool) = &spec.pool {
        reference::pool(state, txn, pool, "spec.pool")?;
    }
    for (n, mapping) in spec.networks.iter().enumerate() {
        reference::network(state, txn, &project, &mapping.to, &format!("spec.networks[{n}].to"))?;
    }
    Ok(vec![row(index::REPOSITORY, &spec.repository)])
}

/// Starts a test or a failover of a DR plan, and fails if one is already running. This only stores
/// the run and its task; the plan's controller then restores the VMs in ascending `order`.
pub fn start(
    request: &mut Request<'_>,
    plan: &Object<DrPlan>,
    mode: DrMode,
    body: DrRequest,
) -> Result<Admitted> {
    let state = request.state;
    let scope = request.scope::<DrPlan>();
    let mut txn = Txn::new();
    require_idle(request, &mut txn, plan)?;
    require_unchanged(&mut txn, scope, plan);

    // A failover never replaces a VM. If the name is taken, `kept_entry` keeps a VM that the plan's
    // last failover has restored, and refuses any other. A test restores under temporary names.
    let mut vms = Vec::new();
    for vm in &plan.spec.vms {
        let existing = object::get::<Vm>(state, scope, vm.name.as_str())?;
        let entry = match existing {
            Some(existing) if mode == DrMode::Failover => {
                DrRunVm { order: vm.order, ..kept_entry(plan, &existing)? }
            }
            _ => waiting_entry(vm),
        };
        vms.push(entry);
    }
    vms.sort_by_key(|vm| vm.order);

    let (action, noun) = match mode {
        DrMode::Test => (Action::Test, "test"),
        DrMode::Failover => (Action::Failover, "failover"),
    };
    let task = task::start(request, &mut txn, action, plan, task::NO_ORDER)?;

    let run = DrRun {
        mode,
        task,
        started: request.now,
        before: body.before,
        finished: None,
        vms,
        error: None,
    };
    // The row wakes the plan's controller when the task changes, as it does on a cancellation.
    let rows = vec![row(index::WAITS_ON, &key::object::<Task>(scope, &task.to_string()))];
    let plan_key = key::object::<DrPlan>(scope, plan.name());
    object::put_section(&mut txn, state, &plan_key, RUN, &run, rows)?;

    let text = format!("a {noun} of DR plan \"{}\" was started", plan.name());
    request.record_event(&mut txn, &format!("dr-plan.{noun}"), &plan.reference(), text)?;
    Ok(Admitted::task(txn, task))
}

fn waiting_entry(vm: &DrVm) -> DrRunVm {
    DrRunVm {
        name: vm.name.clone(),
        order: vm.order,
        state: DrVmState::Waiting,
        backup: None,
        taken: None,
        restored_as: None,
        uid: None,
        boot_test: None,
        task: None,
        up_after_ms: None,
        error: None,
    }
}

/// A repeated failover keeps the VMs of the earlier one. It never replaces a VM.
fn kept_entry(plan: &Object<DrPlan>, existing: &Object<Vm>) -> Result<DrRunVm> {
    let mut earlier = plan.status.last_failover.iter().flat_map(|run| &run.vms);
    let entry = match earlier.find(|entry| entry.uid == Some(existing.meta.uid)) {
        Some(entry) if existing.meta.deleting.is_none() => entry,
        _ => {
            let message = format!("VM \"{}\" exists already in this project", existing.name());
            return Err(
                Error::conflict(message).hint("a failover never replaces a VM; rename it first")
            );
        }
    };

    let is_broken = entry.error.is_some() && existing.status.state != VmState::Running;
    let error = is_broken.then(|| {
        "it failed in the earlier failover; start it, or rename it and fail over again".to_owned()
    });
    let state = if is_broken { DrVmState::Failed } else { DrVmState::Kept };
    Ok(DrRunVm { state, task: None, up_after_ms: None, error, ..entry.clone() })
}

/// Updates the recovery points of a DR plan, or else takes the next step of its run.
pub(crate) fn plan(state: &Snapshot, plan_key: &str, now: Time) -> Result<Plan> {
    let Some(plan) = object::by_key::<DrPlan>(state, plan_key)? else {
        return Ok(Plan::default());
    };

    let mut controller = Controller::new(state, &plan, now)?;
    let readiness = readiness::update(&mut controller, &plan)?;
    let rows = readiness.scan_task.iter().map(|task| controller.waits_on::<Task>(task)).collect();
    controller.store(READINESS, Some(&readiness), rows)?;

    // The update may have started a scan, and one reconciliation submits at most one request.
    if controller.txn.is_empty()
        && let Some(run) = plan.status.run.clone()
    {
        run::advance(&mut controller, &plan, &readiness, run)?;
    }

    if let Some(txn) = controller.finish(&[RUN, READINESS]) {
        return Ok(Plan::commit(txn));
    }
    let interval = if plan.status.run.is_some() { Seconds(5) } else { POLL_INTERVAL };
    Ok(Plan::wake(now.plus(interval)))
}

pub(crate) fn goal(state: &Snapshot, project: &ProjectRef, task: &Object<Task>) -> Result<Verdict> {
    let name = &task.spec.target.name;
    let status = object::get::<DrPlan>(state, Some(project.uid), name)?.map(|plan| plan.status);
    let DrPlanStatus { run, last_test, last_failover, .. } = status.unwrap_or_default();
    let is_own = |run: &DrRun| run.task == task.meta.uid;
    if run.as_ref().is_some_and(is_own) {
        return Ok(Verdict::Wait);
    }

    let finished_run = last_test.into_iter().chain(last_failover).find(is_own);
    Ok(match finished_run {
        Some(DrRun { error: None, .. }) => Verdict::Done,
        _ if task.spec.cancel => Verdict::Cancelled(None),
        Some(DrRun { error: Some(error), .. }) => Verdict::Failed(
            Error::unavailable(error).hint(format!("`novacron dr show {name}` lists every VM")),
        ),
        None => Verdict::Failed(Error::conflict(format!("DR plan \"{name}\" was deleted"))),
    })
}
