//! Boot tests: admission restores the temporary VM, and the controller judges and deletes it.
//!
//! ```text
//!  #guest ─▶ VM runs: #location ─▶ #probe ─▶ #result ─▶ VM and #guest removed
//! ```

mod space;

use std::collections::BTreeMap;

use novacron_model::backup::boot_test::{
    BootTestGuest, BootTestResult, BootTestSource, BootTestSpec, BootTestState, BootTestStatus,
    LABEL,
};
use novacron_model::backup::dr_plan::RestorePurpose;
use novacron_model::backup::restore::BackupRestoreRequest;
use novacron_model::compute::vm::{ExitCause, Run, VmSpec, VmState};
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::storage::volume::Location;
use novacron_model::task::Action;
use novacron_model::{
    Backup, BootTest, Bytes, Code, Error, Level, Name, Object, Result, Seconds, Task, Time, Vm, key,
};
use novacron_store::version::BACKUP_SAFEGUARDS;
use novacron_store::{ReadExt, Snapshot, Txn, object};
use uuid::Uuid;

use super::restore;
use crate::admission::{Admitted, DeleteOptions, ProjectRef, Request, Resource, require_unchanged};
use crate::cluster::member::version;
use crate::compute::vm;
use crate::controller::{Controller, created_uid, with_task};
use crate::index::{self, row};
use crate::plan::Plan;
use crate::storage::storage_placement::{self, LOCATION};
use crate::task::{Verdict, goal};
use crate::{reference, task};

const GUEST: &str = "guest";
const RESULT: &str = "result";
const TIMEOUT_MAX: Seconds = Seconds(3600);
/// Limits the background copy per second on nodes that cannot leave it out.
const FILL: Bytes = Bytes::mib(1);
/// How long the restore may take before the test is given up.
const RESTORE_TIMEOUT: Seconds = Seconds(12 * 3600);
/// How often a running test checks its deadlines and its node.
const POLL_INTERVAL: Seconds = Seconds(5);

/// A boot test that has been admitted.
pub(super) struct StartedTest {
    /// The task of the test. That of its restore is in `guest`.
    pub task: Uuid,
    pub guest: BootTestGuest,
}

impl Resource for BootTest {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        if draft.spec.plan.is_some() {
            return Err(Error::invalid("spec.plan", "only a DR plan can set spec.plan"));
        }

        // The guest reads only what it needs to boot. The scrub checks the rest.
        let body = BackupRestoreRequest {
            instant: true,
            boot_test: version::is_active(request.state, BACKUP_SAFEGUARDS),
            bandwidth: Some(FILL),
            pool: space::choose_pool(request, draft.spec.backup.as_ref())?,
            ..restore_request(RestorePurpose::Test)
        };
        let (txn, started) = start(request, draft.meta, draft.spec, body)?;
        Ok(Admitted::task(txn, started.task))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        if old.meta.deleting.is_some() {
            return task::find_or_start(request, old, Action::Delete);
        }
        let mut txn = Txn::new();
        let task = storage_placement::start_deletion(request, &mut txn, old)?;
        Ok(Admitted::task(txn, task))
    }
}

pub(super) fn check_timeout(timeout: Seconds, field: &str) -> Result<()> {
    if (Seconds(1)..=TIMEOUT_MAX).contains(&timeout) {
        return Ok(());
    }
    Err(Error::invalid(field, "the boot timeout must be between 1 second and 1 hour"))
}

pub(super) fn restore_request(purpose: RestorePurpose) -> BackupRestoreRequest {
    BackupRestoreRequest {
        run: Run::Running,
        disconnected: purpose == RestorePurpose::Test,
        purpose: Some(purpose),
        ..BackupRestoreRequest::default()
    }
}

/// Adapts the definition of a VM that is restored for a boot test or a DR failover. `purpose` is
/// `None` in a user's restore, which is left unchanged.
pub(crate) fn adapt_definition(
    purpose: Option<RestorePurpose>,
    backup: &str,
    spec: &mut VmSpec,
    labels: &mut BTreeMap<String, String>,
) {
    // The node selector becomes a preference, because another cluster may have neither the zone nor
    // the node labels.
    if purpose.is_some()
        && let Some(selector) = &mut spec.on
    {
        selector.preferred = true;
    }

    if purpose == Some(RestorePurpose::Test) {
        // With its labels, the copy would join policies and load balancers.
        *labels = BTreeMap::from([(LABEL.to_owned(), backup.to_owned())]);
    }
}

/// A name for a temporary copy of a VM.
pub(super) fn test_vm_name(vm: &Name, unique: Uuid) -> Result<Name> {
    Name::new(format!("{:.24}-test-{}", vm.as_str(), &unique.simple().to_string()[26..]))
}

/// Creates a boot test and restores its VM from the backup.
///
/// A DR failover also starts its VMs this way. The returned transaction holds both the test and the
/// restore, so an error leaves nothing behind.
pub(super) fn start(
    request: &mut Request<'_>,
    draft: DraftMeta,
    spec: BootTestSpec,
    mut body: BackupRestoreRequest,
) -> Result<(Txn, StartedTest)> {
    let state = request.state;
    let scope = Some(request.project_ref()?.uid);
    let mut txn = Txn::new();
    let meta = request.new_meta::<BootTest>(&mut txn, draft)?;
    check_timeout(spec.timeout, "spec.timeout")?;
    let unnamed = || Error::invalid("spec.backup", "a boot test needs the name of a backup");
    let backup_name = spec.backup.as_ref().ok_or_else(unnamed)?.as_str();
    let backup = reference::find::<Backup>(state, &mut txn, scope, backup_name, "spec.backup")?;

    // The VM of a failover stays, so it gets the name of the original.
    let name = match body.purpose {
        Some(RestorePurpose::Failover) => backup.spec.vm.clone(),
        _ => test_vm_name(&backup.spec.vm, meta.uid)?,
    };
    body.name = Some(name.clone());
    let (restore_txn, restore_task) = with_task(restore::restore(request, &backup, &body)?)?;
    let vm_key = key::object::<Vm>(scope, name.as_str());
    let guest =
        BootTestGuest { vm: name, task: restore_task, uid: created_uid(&restore_txn, &vm_key)? };
    txn.merge(restore_txn);

    // This is the UID of the original VM, by which a later test finds the earlier ones. `restore`
    // has refused a backup without `data`, so the default is never used.
    let vm_uid = backup.status.data.as_ref().map_or_default(|data| data.vm_uid);
    let source = BootTestSource { backup_uid: backup.meta.uid, vm: backup.spec.vm.clone(), vm_uid };
    let test = Object::<BootTest> { meta, spec, status: BootTestStatus::default() };
    request.put_new(&mut txn, &test, vec![row(index::BACKUP_OF, &vm_uid)])?;

    // The row wakes the test's planner when the backup changes.
    let test_key = key::object::<BootTest>(scope, test.name());
    let backup_row = row(index::WAITS_ON, &key::object::<Backup>(scope, backup.name()));
    object::put_section(&mut txn, state, &test_key, "source", &source, vec![backup_row])?;
    watch(request, txn, &test, guest)
}

/// Starts a replicated VM, or a test's copy of one, with a boot test that learns when it is up.
pub(super) fn start_existing(
    request: &mut Request<'_>,
    draft: DraftMeta,
    spec: BootTestSpec,
    existing: &Object<Vm>,
) -> Result<(Txn, StartedTest)> {
    let (mut txn, task) = with_task(vm::start(request, existing)?)?;
    let meta = request.new_meta::<BootTest>(&mut txn, draft)?;
    let test = Object::<BootTest> { meta, spec, status: BootTestStatus::default() };
    request.put_new(&mut txn, &test, Vec::new())?;

    let guest = BootTestGuest { vm: Name::new(existing.name())?, task, uid: existing.meta.uid };
    watch(request, txn, &test, guest)
}

/// Gives a new test its guest and its task.
fn watch(
    request: &mut Request<'_>,
    mut txn: Txn,
    test: &Object<BootTest>,
    guest: BootTestGuest,
) -> Result<(Txn, StartedTest)> {
    let scope = request.scope::<BootTest>();
    let rows = vec![
        row(index::WAITS_ON, &key::object::<Vm>(scope, guest.vm.as_str())),
        row(index::WAITS_ON, &key::object::<Task>(scope, &guest.task.to_string())),
    ];
    let test_key = key::object::<BootTest>(scope, test.name());
    object::put_section(&mut txn, request.state, &test_key, GUEST, &guest, rows)?;

    let task = task::start(request, &mut txn, Action::Run, test, task::NO_ORDER)?;
    Ok((txn, StartedTest { task, guest }))
}

/// Watches the guest of a test until there is a result, and then deletes its VM.
pub(crate) fn plan(state: &Snapshot, test_key: &str, now: Time) -> Result<Plan> {
    let Some(test) = object::by_key::<BootTest>(state, test_key)? else {
        return Ok(Plan::default());
    };

    let mut controller = Controller::new(state, &test, now)?;
    let is_over = test.status.result.is_some() || test.meta.deleting.is_some();
    // `guest` is present until the test has released its VM. Storing `None` deletes a section.
    match &test.status.guest {
        Some(guest) if is_over => {
            // Without a location, the VM's node stops watching the guest.
            controller.store::<Location>(LOCATION, None, Vec::new())?;
            // A DR plan deletes its test VMs itself, and keeps those of a failover. Otherwise
            // `delete_vm` requests the deletion, and returns true in a later pass, when the VM is
            // gone.
            if test.spec.plan.is_some() || controller.delete_vm(&guest.vm, guest.uid) {
                controller.store::<BootTestGuest>(GUEST, None, Vec::new())?;
            }
        }
        Some(guest) => watch_guest(&mut controller, &test, guest)?,
        None => remove_outdated(&mut controller, &test),
    }

    // The transaction requires these sections to be unchanged. A test with a guest polls in order
    // to notice its deadlines and the loss of its node.
    Ok(match controller.finish(&[GUEST, LOCATION, RESULT]) {
        Some(txn) => Plan::commit(txn),
        None if test.status.guest.is_some() => Plan::wake(now.plus(POLL_INTERVAL)),
        None => Plan::default(),
    })
}

/// Has the VM's node watch the running guest, and records the result once there is one.
fn watch_guest(
    controller: &mut Controller<'_>,
    test: &Object<BootTest>,
    guest: &BootTestGuest,
) -> Result<()> {
    let found = controller.get::<Vm>(&guest.vm)?.filter(|vm| vm.meta.uid == guest.uid);
    if let Some((state, reason)) = evaluate_boot(controller, test, guest, found.as_ref()) {
        return record_result(controller, test, state, reason);
    }

    let running =
        found.as_ref().filter(|vm| matches!(vm.status.state, VmState::Running | VmState::Paused));
    let Some(node) = running.and_then(vm::node) else { return Ok(()) };
    let location = Location { node: node.clone() };
    controller.store(LOCATION, Some(&location), vec![row(index::NODE, node)])
}

/// The test's result and its reason; `None` while the guest may still come up.
///
/// A failure is held against the backup, so trouble with the cluster is only inconclusive.
fn evaluate_boot(
    controller: &Controller<'_>,
    test: &Object<BootTest>,
    guest: &BootTestGuest,
    vm: Option<&Object<Vm>>,
) -> Option<(BootTestState, Option<String>)> {
    let failed = |reason: String| Some((BootTestState::Failed, Some(reason)));
    let inconclusive = |reason: String| Some((BootTestState::Inconclusive, Some(reason)));

    // The node reports a probe with a signal when the guest is up, and one without when the timeout
    // has passed. A probe decides the test, whatever has happened to the VM since.
    let timeout = test.spec.timeout;
    match &test.status.probe {
        Some(probe) if probe.signal.is_some() => return Some((BootTestState::Passed, None)),
        Some(_) => {
            let seconds = timeout.0;
            return failed(format!("no guest agent or login prompt appeared within {seconds} s"));
        }
        None => {}
    }

    let Some(vm) = vm.filter(|vm| vm.meta.deleting.is_none()) else {
        return inconclusive(format!("VM \"{}\" was deleted", guest.vm));
    };
    if let Err(error) = controller.check_node(vm) {
        return inconclusive(error.message);
    }
    if let Some(error) = space::shortage(controller, vm) {
        return inconclusive(error.with_hint());
    }

    let is_past = |limit: Seconds| test.meta.created.plus(limit) <= controller.now;
    let reason = vm.status.reason.as_deref().unwrap_or("its node reported no reason");
    let exit = vm.status.runtime.as_ref().and_then(|runtime| runtime.exit.as_ref());
    let has_shut_down = exit.is_some_and(|exit| exit.cause == ExitCause::Guest);

    // The outcome is `None` while the restore runs, during which a stopped VM proves nothing. A
    // guest that runs despite a failed restore is left to the probe.
    let restore_outcome = controller.outcome(guest.task);
    match (restore_outcome, vm.status.state) {
        (Some(Err(error)), state) if state != VmState::Running => match error.code {
            Code::Unavailable | Code::StorageFull => inconclusive(error.message),
            _ => failed(error.message),
        },
        (Some(_), VmState::Stopped) if has_shut_down => {
            failed("the guest shut down before it was up".to_owned())
        }
        (Some(_), VmState::Stopped) => inconclusive("the VM was stopped".to_owned()),
        (Some(_), VmState::Failed) => inconclusive(reason.to_owned()),
        (_, VmState::Pending) if is_past(timeout) => {
            inconclusive(format!("no node can run the VM: {reason}"))
        }
        _ if is_past(RESTORE_TIMEOUT) => inconclusive("the restore took over 12 hours".to_owned()),
        _ => None,
    }
}

/// Stores the result in the test and, unless it is inconclusive, in the backup.
fn record_result(
    controller: &mut Controller<'_>,
    test: &Object<BootTest>,
    state: BootTestState,
    reason: Option<String>,
) -> Result<()> {
    // The probe is the node's wait for a signal that the guest is up: its agent or a login prompt.
    // Without a signal it has timed out, so its duration is not a boot time.
    let probe = test.status.probe.as_ref().filter(|probe| probe.signal.is_some());
    let name = Name::new(test.name())?;
    let boot_ms = probe.map(|probe| probe.boot_ms);
    let result = BootTestResult { test: name, state, time: controller.now, reason, boot_ms };
    controller.store(RESULT, Some(&result), Vec::new())?;
    if state == BootTestState::Inconclusive {
        return Ok(());
    }

    // If the backup was deleted meanwhile, only the test has the result.
    let Some(backup) = tested_backup(controller, test) else { return Ok(()) };
    let snapshot = controller.state;
    let scope = Some(controller.scope());
    let txn = &mut controller.txn;
    let backup_key = key::object::<Backup>(scope, backup.name());
    require_unchanged(txn, scope, &backup);
    object::put_section(txn, snapshot, &backup_key, "boot_test", &result, Vec::new())?;

    // A test that has passed has no reason, and needs no event.
    let Some(reason) = &result.reason else { return Ok(()) };
    let message = format!("backup \"{}\" failed its boot test: {reason}", backup.name());
    controller.record_event(Level::Error, "boot-test.failed", message)
}

fn tested_backup(controller: &Controller<'_>, test: &Object<BootTest>) -> Option<Object<Backup>> {
    let uid = test.status.source.as_ref()?.backup_uid;
    controller
        .get::<Backup>(test.spec.backup.as_ref()?)
        .skip_undecodable()
        .filter(|backup| backup.meta.uid == uid)
}

/// Cleans up after a test that has released its VM: removes the earlier tests of the same original
/// VM, and the test itself once its backup is gone. This bounds the space that screenshots take in
/// the store. If the test's deletion was requested, it removes only that test.
fn remove_outdated(controller: &mut Controller<'_>, test: &Object<BootTest>) {
    let state = controller.state;
    let project = controller.scope();

    let vm_uid = test.status.source.as_ref().map_or_default(|source| source.vm_uid);
    let mut outdated = object::indexed::<BootTest>(state, index::BACKUP_OF, &vm_uid.to_string());
    // Several projects may list backups of one VM. A test with a guest has yet to release it.
    outdated.retain(|other| {
        other.meta.project == test.meta.project
            && other.meta.created < test.meta.created
            && other.status.guest.is_none()
    });
    if tested_backup(controller, test).is_none() {
        outdated.push(test.clone());
    }

    // An open task has yet to read the result of its test.
    let is_awaited =
        |test: &Object<BootTest>| task::open_for(state, project, test, Action::Run).is_some();
    let removed: Vec<&Object<BootTest>> = match test.meta.deleting {
        Some(_) => vec![test],
        None => outdated.iter().filter(|other| !is_awaited(other)).collect(),
    };
    for old in removed {
        // This lets the transaction commit even if the store is full.
        controller.txn.frees = true;
        object::remove(&mut controller.txn, state, Some(project), old);
    }
}

pub(crate) fn goal(state: &Snapshot, project: &ProjectRef, task: &Object<Task>) -> Result<Verdict> {
    goal::evaluate_target::<BootTest>(state, project, task, |_, test| {
        // The task ends only after the test has released its VM.
        if test.status.guest.is_some() {
            return Verdict::Wait;
        }
        let Some(result) = &test.status.result else { return Verdict::Wait };
        let Some(reason) = &result.reason else { return Verdict::Done };

        let Some(backup) = &test.spec.backup else {
            return Verdict::Failed(Error::conflict(reason));
        };
        let error = if result.state == BootTestState::Inconclusive {
            Error::unavailable(format!("backup \"{backup}\" could not be booted: {reason}"))
        } else {
            Error::conflict(format!("backup \"{backup}\" did not boot: {reason}"))
        };
        Verdict::Failed(error)
    })
}
