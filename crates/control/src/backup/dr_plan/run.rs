//! Runs a DR plan's test or failover: one boot test per VM, in the plan's order.
//!
//! A VM that fails does not block the later ones, so that as many as possible are recovered.

use novacron_model::backup::boot_test::BootTestSpec;
use novacron_model::backup::dr_plan::{
    DrMode, DrReadiness, DrRun, DrRunVm, DrVmState, MeasuredRto, RestorePurpose,
};
use novacron_model::backup::order::is_future;
use novacron_model::backup::restore::BackupRestoreRequest;
use novacron_model::backup::{DEFINITION, VmDefinition};
use novacron_model::compute::vm::VmState;
use novacron_model::request::DraftMeta;
use novacron_model::{Backup, DrPlan, Error, Level, Name, Object, Result, Task, Vm, key, network};
use novacron_store::version::SITE_READINESS;
use novacron_store::{ReadExt, Txn, object};

use super::readiness::newest_backups;
use super::{LAST_TEST, RUN, replicated, test_networks};
use crate::admission::Request;
use crate::backup::boot_test::StartedTest;
use crate::backup::usable::taken_at_if_usable;
use crate::backup::{boot_test, restore};
use crate::cluster::member::version;
use crate::controller::Controller;

/// The most failed VMs that a run's error names.
const NAMED_MAX: usize = 5;

/// Takes the next step of a run. A test ends only after its VMs have been deleted, unless it keeps them.
pub(super) fn advance(
    controller: &mut Controller<'_>,
    plan: &Object<DrPlan>,
    readiness: &DrReadiness,
    mut run: DrRun,
) -> Result<()> {
    if run.finished.is_none() {
        recover_vms(controller, plan, readiness, &mut run);
    } else if let Some(keep) = run.keep.filter(|_| !controller.is_cancelled(run.task)) {
        run.kept_until = Some(controller.now.plus(keep));
        return finish(controller, plan, &run);
    } else if run.mode == DrMode::Failover || delete_copies(controller, &run) {
        return finish(controller, plan, &run);
    }

    let tasks = run.vms.iter().filter_map(|vm| vm.task).chain([run.task]);
    let mut rows: Vec<_> = tasks.map(|task| controller.waits_on::<Task>(&task)).collect();
    let restored = run.vms.iter().filter_map(|vm| vm.restored_as.as_ref());
    rows.extend(restored.map(|name| controller.waits_on::<Vm>(name)));
    controller.store(RUN, Some(&run), rows)
}

/// Advances a test or failover: records in `run` which VMs have booted or failed, then starts
/// restoring at most one more, or marks the run as finished if all are done.
fn recover_vms(
    controller: &mut Controller<'_>,
    plan: &Object<DrPlan>,
    readiness: &DrReadiness,
    run: &mut DrRun,
) {
    // The run waits below for a repository scan that began after `started`. A start time from a
    // clock that was ahead is reset, or the run would wait until that time.
    if is_future(run.started, controller.now) {
        run.started = controller.now;
    }
    record_boot_results(controller, run);

    // A replication's VMs exist already, and must all be ready before the first one starts.
    if plan.spec.replication.is_some() && !replicated::prepare(controller, plan, run) {
        return;
    }

    // The entries are sorted by order. A higher one waits until the VMs before it are up or failed.
    let Some(order) = run.vms.iter().find(|entry| is_open(entry)).map(|entry| entry.order) else {
        run.error = summarize_failures(run).or_else(|| check_booted(run));
        run.finished = Some(controller.now);
        return;
    };
    let is_next = |entry: &DrRunVm| entry.state == DrVmState::Waiting && entry.order == order;
    // If all remaining VMs of this order are already starting, the run waits for them.
    let Some(next) = run.vms.iter().position(is_next) else { return };

    if plan.spec.replication.is_some() {
        return replicated::start_next(controller, plan, run, order);
    }

    // A scan from before the run may lack the newest backups. `advance_scan` starts a new one.
    if readiness.scanned < Some(run.started) {
        return;
    }
    // The backups of all VMs are chosen at once. Otherwise a scan during the run could give the
    // later VMs newer backups than those that are already restored.
    let has_chosen_backups =
        run.vms.iter().any(|entry| entry.state == DrVmState::Waiting && entry.backup.is_some());
    if !has_chosen_backups {
        choose_backups(controller, plan, run);
    }

    // A VM that fails does not end the run, so that as many as possible are recovered.
    if let Err(error) = start_vm(controller, plan, run.mode, &mut run.vms[next]) {
        fail(&mut run.vms[next], error);
    }
}

/// Records the boot tests that have ended. If the run was cancelled, the remaining VMs fail.
fn record_boot_results(controller: &Controller<'_>, run: &mut DrRun) {
    let elapsed = controller.now.since(run.started);
    let is_cancelled = controller.is_cancelled(run.task);
    for entry in run.vms.iter_mut().filter(|entry| is_open(entry)) {
        match entry.task.and_then(|task| controller.outcome(task)) {
            Some(Ok(())) => {
                entry.state = DrVmState::Up;
                entry.up_after_ms = Some(elapsed);
            }
            Some(Err(error)) => {
                entry.unconfirmed = is_running(controller, entry)
                    && version::is_active(controller.state, SITE_READINESS);
                fail(entry, error);
            }
            None if is_cancelled => fail(entry, Error::conflict("the run was cancelled")),
            None => {}
        }
    }
}

/// Whether the entry's VM runs on a node that responds.
fn is_running(controller: &Controller<'_>, entry: &DrRunVm) -> bool {
    let name = entry.restored_as.as_ref();
    name.and_then(|name| controller.get::<Vm>(name).for_display()).is_some_and(|vm| {
        Some(vm.meta.uid) == entry.uid
            && vm.status.state == VmState::Running
            && vm.status.observed_state.is_none()
            && controller.check_node(&vm).is_ok()
    })
}

pub(super) fn is_open(entry: &DrRunVm) -> bool {
    matches!(entry.state, DrVmState::Waiting | DrVmState::Starting)
}

pub(super) fn fail(entry: &mut DrRunVm, error: Error) {
    entry.state = DrVmState::Failed;
    entry.error = Some(error.message);
}

/// Chooses all backups at once, so that a later scan cannot mix two generations.
fn choose_backups(controller: &Controller<'_>, plan: &Object<DrPlan>, run: &mut DrRun) {
    let backups = newest_backups(controller, plan, run.before);
    for entry in run.vms.iter_mut().filter(|entry| entry.state == DrVmState::Waiting) {
        let backup = backups.get(&entry.name);
        entry.backup = backup.and_then(|backup| Name::new(backup.name()).ok());
        entry.taken = backup.and_then(taken_at_if_usable);
    }
}

/// Starts the boot test that restores one VM from its chosen backup.
///
/// A failover uses a boot test too, to learn when the guest is up, but keeps the VM. After an
/// error, nothing was submitted and `entry` is unchanged.
fn start_vm(
    controller: &mut Controller<'_>,
    plan: &Object<DrPlan>,
    mode: DrMode,
    entry: &mut DrRunVm,
) -> Result<()> {
    let backup = entry.backup.as_ref().map_or(Ok(None), |name| controller.get::<Backup>(name))?;
    let backup = backup.ok_or_else(|| {
        let scan_error =
            plan.status.readiness.as_ref().and_then(|readiness| readiness.scan_error.as_ref());
        let repository = plan.spec.repository.as_ref().map_or("", Name::as_str);
        Error::conflict(match scan_error {
            Some(error) => format!("no backup of it is known, and the scan failed: {error}"),
            None => format!("repository \"{repository}\" has no backup of it"),
        })
    })?;

    let mut body = failover_request(controller, plan, &backup)?;
    if mode == DrMode::Test {
        // The test VM has no NICs, so it cannot reveal a missing network. A dry run of the
        // failover's restore does. It uses a temporary name, because the original VM may exist.
        controller.dry_run(|request| {
            body.name = Some(boot_test::test_vm_name(&entry.name, (request.fresh_uid)())?);
            Ok((restore::restore(request, &backup, &body)?.txn, ()))
        })?;

        // The original VM may still be running, so the test VM stays off the network and does not
        // take its identity, such as the SMBIOS UUID.
        body.purpose = Some(RestorePurpose::Test);
        body.disconnected = true;
        body.keep_identity = false;
    }

    start_boot_test(controller, plan, entry, |request, draft, spec| {
        boot_test::start(request, draft, spec, body)
    })
}

/// Submits the boot test of an entry, and records it there.
pub(super) fn start_boot_test(
    controller: &mut Controller<'_>,
    plan: &Object<DrPlan>,
    entry: &mut DrRunVm,
    start: impl FnOnce(&mut Request<'_>, DraftMeta, BootTestSpec) -> Result<(Txn, StartedTest)>,
) -> Result<()> {
    let name = controller.unique_name(entry.name.as_str())?;
    let draft = DraftMeta { name: name.to_string(), ..DraftMeta::default() };
    let spec = BootTestSpec {
        backup: entry.backup.clone(),
        timeout: plan.spec.boot_timeout,
        plan: Some(Name::new(plan.name())?),
    };
    let StartedTest { task, guest } = controller.submit(|request| start(request, draft, spec))?;

    entry.state = DrVmState::Starting;
    entry.boot_test = Some(name);
    entry.task = Some(task);
    entry.restored_as = Some(guest.vm);
    entry.uid = Some(guest.uid);
    Ok(())
}

/// The restore of one VM, with the mappings of the networks that it uses.
fn failover_request(
    controller: &Controller<'_>,
    plan: &Object<DrPlan>,
    backup: &Object<Backup>,
) -> Result<BackupRestoreRequest> {
    let backup_key = key::object::<Backup>(Some(controller.scope()), backup.name());
    let definition = object::section::<VmDefinition>(controller.state, &backup_key, DEFINITION)?;
    let nics = definition.and_then(|definition| definition.spec.nics).unwrap_or_default();
    let used: Vec<&str> = nics
        .iter()
        .map(|nic| nic.network.as_ref().map_or(network::DEFAULT, Name::as_str))
        .collect();

    let mut networks = plan.spec.networks.clone();
    networks.retain(|mapping| used.contains(&mapping.from.as_str()));
    Ok(BackupRestoreRequest {
        pool: plan.spec.pool.clone(),
        networks,
        instant: plan.spec.instant,
        keep_identity: plan.spec.keep_identity == Some(true),
        ..boot_test::restore_request(RestorePurpose::Failover)
    })
}

/// A test in which every VM was left stopped has shown nothing.
fn check_booted(run: &DrRun) -> Option<String> {
    let has_booted = run.vms.iter().any(|vm| vm.state == DrVmState::Up);
    let is_empty_test = run.mode == DrMode::Test && !has_booted;
    is_empty_test.then(|| "no VM was booted, because none runs at the source".to_owned())
}

fn summarize_failures(run: &DrRun) -> Option<String> {
    let describe = |vm: &DrRunVm| {
        let state = if vm.unconfirmed { " is running, not confirmed" } else { "" };
        Some(format!("VM \"{}\"{state}: {}", vm.name, vm.error.as_ref()?))
    };
    let mut failures: Vec<String> = run.vms.iter().filter_map(describe).collect();
    let failed = failures.len();
    let total = run.vms.len();
    if failed == 0 {
        return None;
    }

    let may_be_up = run.vms.iter().any(|vm| vm.unconfirmed);
    let outcome = if may_be_up { "were not seen to come up" } else { "did not come up" };
    failures.truncate(NAMED_MAX);
    Some(format!("{failed} of {total} VMs {outcome}: {}", failures.join("; ")))
}

/// Requests the deletion of one VM or network of a test. Returns whether all are gone.
pub(super) fn delete_copies(controller: &mut Controller<'_>, test: &DrRun) -> bool {
    delete_test_vms(controller, test) && test_networks::delete(controller, test)
}

/// Requests the deletion of one VM. Returns whether all are gone.
fn delete_test_vms(controller: &mut Controller<'_>, run: &DrRun) -> bool {
    let mut all_gone = true;
    for vm in &run.vms {
        let Some(name) = &vm.restored_as else { continue };
        let Some(uid) = vm.uid else { continue };

        // One reconciliation submits at most one request.
        let is_gone = controller.txn.is_empty() && controller.delete_vm(name, uid);
        all_gone &= is_gone;
    }
    all_gone
}

/// Stores the run as the last test or failover, with its recovery time, and reports its outcome.
fn finish(controller: &mut Controller<'_>, plan: &Object<DrPlan>, run: &DrRun) -> Result<()> {
    let (section, noun) = match run.mode {
        DrMode::Test => (LAST_TEST, "test"),
        DrMode::Failover => ("last_failover", "failover"),
    };
    // Storing `None` deletes the current run, which lets the plan start another one.
    controller.store::<DrRun>(RUN, None, Vec::new())?;
    controller.store(section, Some(run), Vec::new())?;

    let subject = format!("the {noun} of DR plan \"{}\"", plan.name());
    if let Some(error) = &run.error {
        let text = format!("{subject} failed: {error}");
        return controller.record_event(Level::Error, "dr-plan.failed", text);
    }

    // The recovery time (RTO) is stored only if this run has brought up every VM. A failover that
    // kept VMs of an earlier one has not measured a full recovery.
    let measured = run.finished.unwrap_or(controller.now);
    let duration_ms = measured.since(run.started);
    if plan.spec.replication.is_some() || run.vms.iter().all(|vm| vm.state == DrVmState::Up) {
        let rto = MeasuredRto { mode: run.mode, measured, duration_ms };
        controller.store("rto", Some(&rto), Vec::new())?;
    }

    let text = format!("{subject} succeeded in {} s", duration_ms.div_ceil(1000));
    controller.record_event(Level::Info, "dr-plan.succeeded", text)
}
