//! DR plans: admission, and the controller that tracks their recovery points and runs them.

mod earlier_point;
mod kept_test;
mod readiness;
mod replicated;
mod run;
mod test_networks;

use std::collections::BTreeSet;

use novacron_model::backup::dr_plan::{
    DrMode, DrPlanSpec, DrPlanStatus, DrRequest, DrRun, DrRunVm, DrVm, DrVmState,
};
use novacron_model::backup::restore::NetworkMapping;
use novacron_model::compute::vm::VmState;
use novacron_model::request::Draft;
use novacron_model::task::Action;
use novacron_model::{
    DrPlan, Error, Name, Object, Repository, Result, Seconds, Task, Time, Vm, key,
};
use novacron_store::version::DR_IDENTITY;
use novacron_store::{Snapshot, Txn, object};

pub use self::kept_test::end_test;
use super::boot_test;
use crate::admission::{
    Admitted, DeleteOptions, ProjectRef, Request, Resource, check_immutable, require_unchanged,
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
const LAST_TEST: &str = "last_test";
const VMS_MAX: usize = 256;
const NETWORKS_MAX: usize = 64;
const INTERVAL_MIN: Seconds = Seconds(60);
/// How often a plan checks for changes of backups, which do not wake it.
const POLL_INTERVAL: Seconds = Seconds(60);

impl Resource for DrPlan {
    fn create(request: &mut Request<'_>, mut draft: Draft<Self>) -> Result<Admitted> {
        if draft.spec.replication.is_some() {
            let message = "a replication creates its own DR plan";
            return Err(Error::invalid("spec.replication", message));
        }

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
        check_immutable(old, &new)?;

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
        if let Some(replication) = &old.spec.replication {
            return Err(Error::conflict(format!("DR plan \"{}\" has a replication", old.name()))
                .hint(format!("`novacron replication delete {replication}` deletes both")));
        }

        if old.status.kept_test().is_some() {
            let name = old.name();
            return Err(Error::conflict(format!("DR plan \"{name}\" keeps the copies of a test"))
                .hint(format!("`novacron dr end-test {name}` deletes them")));
        }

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

pub(crate) fn require_idle(
    request: &Request<'_>,
    txn: &mut Txn,
    plan: &Object<DrPlan>,
) -> Result<()> {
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
    if spec.replication.is_some() {
        replicated::check_spec(spec)?;
    } else if spec.repository.is_none() {
        return Err(Error::invalid("spec.repository", "a DR plan needs a repository"));
    } else if !(1..=VMS_MAX).contains(&spec.vms.len()) {
        return Err(Error::invalid("spec.vms", format!("a DR plan has 1 to {VMS_MAX} VMs")));
    }

    let mut vms = BTreeSet::new();
    if let Some(vm) = spec.vms.iter().find(|vm| !vms.insert(vm.name.clone())) {
        return Err(Error::invalid("spec.vms", format!("VM \"{}\" is listed twice", vm.name)));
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

    let mut rows = Vec::new();
    if let Some(repository) = &spec.repository {
        let name = repository.as_str();
        reference::find::<Repository>(request.state, txn, None, name, "spec.repository")?;
        rows.push(row(index::REPOSITORY, repository));
    }
    resolve_mappings(request, txn, spec.pool.as_ref(), &spec.networks)?;
    Ok(rows)
}

/// Resolves the `pool` and `networks` of a DR plan or a site.
pub(crate) fn resolve_mappings(
    request: &Request<'_>,
    txn: &mut Txn,
    pool: Option<&Name>,
    networks: &[NetworkMapping],
) -> Result<()> {
    if networks.len() > NETWORKS_MAX {
        let message = format!("at most {NETWORKS_MAX} networks can be mapped");
        return Err(Error::invalid("spec.networks", message));
    }

    let mut mapped = BTreeSet::new();
    if let Some(mapping) = networks.iter().find(|mapping| !mapped.insert(&mapping.from)) {
        let message = format!("network \"{}\" is mapped twice", mapping.from);
        return Err(Error::invalid("spec.networks", message));
    }

    let state = request.state;
    if let Some(pool) = pool {
        reference::pool(state, txn, pool, "spec.pool")?;
    }
    let project = request.project_ref()?;
    for (n, mapping) in networks.iter().enumerate() {
        reference::network(state, txn, &project, &mapping.to, &format!("spec.networks[{n}].to"))?;
    }
    Ok(())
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

    if body.force && !body.planned {
        return Err(Error::invalid("force", "only a planned failover can be forced"));
    }
    if body.planned && (mode == DrMode::Test || plan.spec.replication.is_none()) {
        return Err(Error::invalid("planned", "only the failover of a replication can be planned"));
    }

    kept_test::check_request(state, mode, body)?;

    let mut vms = match &plan.spec.replication {
        Some(replication) => replicated::admit(request, &mut txn, replication, mode, body)?,
        None => entries_for_restore(request, plan, mode)?,
    };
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
        planned: body.planned,
        force: body.force,
        keep: body.keep,
        kept_until: None,
        networks: Vec::new(),
        network_error: None,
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

/// A failover never replaces a VM. If the name is taken, `kept_entry` keeps a VM that the plan's last
/// failover has restored, and refuses any other. A test restores under temporary names.
fn entries_for_restore(
    request: &Request<'_>,
    plan: &Object<DrPlan>,
    mode: DrMode,
) -> Result<Vec<DrRunVm>> {
    let mut entries = Vec::new();
    for vm in &plan.spec.vms {
        let existing = object::get::<Vm>(request.state, request.scope::<Vm>(), vm.name.as_str())?;
        entries.push(match existing {
            Some(existing) if mode == DrMode::Failover => {
                DrRunVm { order: vm.order, ..kept_entry(plan, &existing)? }
            }
            _ => waiting_entry(vm),
        });
    }
    Ok(entries)
}

fn waiting_entry(vm: &DrVm) -> DrRunVm {
    DrRunVm {
        name: vm.name.clone(),
        order: vm.order,
        state: DrVmState::Waiting,
        backup: None,
        snapshot: None,
        taken: None,
        restored_as: None,
        uid: None,
        boot_test: None,
        task: None,
        up_after_ms: None,
        unconfirmed: false,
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
    Ok(DrRunVm { state, task: None, up_after_ms: None, unconfirmed: false, error, ..entry.clone() })
}

/// Updates the recovery points of a DR plan, or else takes the next step of its run.
pub(crate) fn plan(state: &Snapshot, plan_key: &str, now: Time) -> Result<Plan> {
    let Some(plan) = object::by_key::<DrPlan>(state, plan_key)? else {
        return Ok(Plan::default());
    };

    let mut controller = Controller::new(state, &plan, now)?;
    let readiness = match &plan.spec.replication {
        Some(replication) => replicated::readiness(&controller, replication),
        None => readiness::update(&mut controller, &plan)?,
    };
    let rows = readiness.scan_task.iter().map(|task| controller.waits_on::<Task>(task)).collect();
    controller.store(READINESS, Some(&readiness), rows)?;

    // The update may have started a scan, and one reconciliation submits at most one request.
    let mut kept = kept_test::KeptTest::default();
    if controller.txn.is_empty() {
        kept = kept_test::advance(&mut controller, &plan)?;
    }
    if controller.txn.is_empty()
        && !kept.delays_run
        && let Some(run) = plan.status.run.clone()
    {
        run::advance(&mut controller, &plan, &readiness, run)?;
    }

    if let Some(txn) = controller.finish(&[RUN, READINESS, LAST_TEST]) {
        return Ok(Plan::commit(txn));
    }

    // The steps of a rollback do not wake the plan.
    let poll_at = now.plus(match &plan.status.run {
        Some(run) if run.vms.iter().any(earlier_point::is_awaited) => Seconds(1),
        Some(_) => Seconds(5),
        None => POLL_INTERVAL,
    });
    Ok(Plan::wake(kept.wake_at.map_or(poll_at, |wake_at| wake_at.min(poll_at))))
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
