//! Import plans: their admission, and the goals of their tasks.
//!
//! `start` turns the selection into one section for each VM. The verbs add requests to those
//! sections, and the [controller](steps) works through them, giving jobs to the agents.

mod check;
mod cutover;
mod reconciler;
mod select;
mod steps;
mod verbs;

use std::collections::BTreeSet;

use novacron_model::compute::bulk_import::job::REPORTS;
use novacron_model::compute::bulk_import::status::{
    BulkImportStatus, ImportState, ImportStep, ImportedVm, VMS,
};
use novacron_model::compute::bulk_import::{BulkImportSpec, VMS_MAX};
use novacron_model::compute::driver::Driver;
use novacron_model::compute::hypervisor::HypervisorState;
use novacron_model::request::{DeletePreview, Draft};
use novacron_model::task::Action;
use novacron_model::text::{count, excerpt};
use novacron_model::{
    BulkImport, Bytes, Error, Hypervisor, Object, Result, Seconds, Task, Time, Vm, key,
};
use novacron_store::version::SNAPSHOT_EXPORT;
use novacron_store::{Key, ReadExt, Snapshot, Txn, object};

pub use self::check::{Inspection, check};
pub use self::select::{Folders, wanted_sources};
pub(crate) use self::steps::plan;
pub use self::verbs::{cutover, rollback, start, test};
use crate::admission::{
    Admitted, DeleteOptions, ProjectRef, Request, Resource, check_immutable, check_not_deleting,
    require_unchanged_record,
};
use crate::cluster::member::version;
use crate::controller::check_count;
use crate::index::{self, row};
use crate::storage::storage_placement;
use crate::task::Verdict;
use crate::{reference, task};

const SELECTORS_MAX: usize = 64;
const MAPPINGS_MAX: usize = 256;
const TEXT_BYTES_MAX: usize = 512;
const CONCURRENT_MAX: u32 = 32;
const ORDER_MAX: u32 = 1000;
const BANDWIDTH_MIN: Bytes = Bytes::mib(1);
const DAY: u64 = 24 * 3600;

impl Resource for BulkImport {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        check_count::<Self>(request)?;
        resolve_spec(request, &mut txn, &draft.spec)?;

        let plan = Object::<Self> { meta, spec: draft.spec, status: BulkImportStatus::default() };
        request.put_new(&mut txn, &plan, Vec::new())?;
        Ok(Admitted::done(txn))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        new: Object<Self>,
    ) -> Result<Admitted> {
        check_not_deleting(old)?;
        check_immutable(old, &new)?;

        let mut txn = Txn::new();
        resolve_spec(request, &mut txn, &new.spec)?;
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }

    /// The controller removes the plan's snapshots and its incomplete copies. With `force`, it does
    /// not wait for a hypervisor that is gone.
    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        options: DeleteOptions,
    ) -> Result<Admitted> {
        let mut admitted = if old.meta.deleting.is_some() {
            task::find_or_start(request, old, Action::Delete)?
        } else {
            let mut txn = Txn::new();
            require_no_cutover(request, &mut txn, old)?;
            let task = storage_placement::start_deletion(request, &mut txn, old)?;
            Admitted::task(txn, task)
        };

        if options.force {
            forget_snapshots(request, &mut admitted.txn, old)?;
        }
        Ok(admitted)
    }

    fn preview_delete(state: &Snapshot, plan: &Object<Self>) -> DeletePreview {
        let mut preview = DeletePreview::default();
        let Ok(project) = ProjectRef::of(state, plan) else { return preview };

        for entry in &plan.status.vms {
            let Some(copy) = find_copy(state, &project, entry) else { continue };
            let list = if entry.may_have_run { &mut preview.stays } else { &mut preview.goes };
            list.push(copy.reference());
        }
        preview
    }
}

/// Fails if a VM is being cut over or rolled back, and makes the commit fail if that begins first.
fn require_no_cutover(
    request: &Request<'_>,
    txn: &mut Txn,
    plan: &Object<BulkImport>,
) -> Result<()> {
    let plan_key = key::object::<BulkImport>(request.scope::<BulkImport>(), plan.name());
    for entry in &plan.status.vms {
        if matches!(entry.state, ImportState::CuttingOver | ImportState::RollingBack) {
            let message = format!("VM \"{}\" is being cut over or rolled back", entry.name);
            return Err(Error::conflict(message).hint("wait until that has ended"));
        }
        require_unchanged_record(
            txn,
            request.state,
            &key::section(&plan_key, &section_name(entry)),
        );
    }
    Ok(())
}

fn is_reachable(state: &Snapshot, plan: &Object<BulkImport>) -> bool {
    let hypervisor = object::get::<Hypervisor>(state, None, plan.spec.hypervisor.as_str());
    hypervisor.skip_undecodable().is_some_and(|found| found.status.state == HypervisorState::Ready)
}

/// Gives up the snapshots whose hypervisor is unreachable, or whose removal has failed.
fn forget_snapshots(request: &Request<'_>, txn: &mut Txn, plan: &Object<BulkImport>) -> Result<()> {
    let plan_key = key::object::<BulkImport>(request.scope::<BulkImport>(), plan.name());
    for entry in &plan.status.vms {
        let has_snapshot = plan.status.report(entry).is_some_and(|report| report.has_snapshot);
        let can_be_removed = is_reachable(request.state, plan) && entry.wait_reason.is_none();
        // A copy that has been handed over must not become idle, or it would be deleted.
        if !has_snapshot || can_be_removed || entry.may_have_run {
            continue;
        }

        txn.deletes.push(Key::from(key::section(&plan_key, &format!("{REPORTS}/{}", entry.name))));
        let idle = ImportedVm { step: ImportStep::Idle, job: None, ..entry.clone() };
        store_entry(txn, request.state, &request.project_ref()?, plan, &idle)?;

        let text = format!("a snapshot may be left on source \"{}\"", entry.source_name);
        request.record_event(txn, "bulk-import.snapshot_left", &plan.reference(), text)?;
    }
    Ok(())
}

/// Validates an import plan's spec, and checks that its hypervisor, pools and networks exist. The
/// lookups add preconditions to `txn`, so that this still holds at commit.
fn resolve_spec(request: &Request<'_>, txn: &mut Txn, spec: &BulkImportSpec) -> Result<()> {
    check_selection(spec)?;
    check_limits(spec)?;
    if spec.export_snapshot {
        version::require(request.state, SNAPSHOT_EXPORT, "the export of a snapshot")
            .map_err(|error| error.at("spec.export_snapshot"))?;
    }

    let state = request.state;
    let project = request.project_ref()?;
    let name = spec.hypervisor.as_str();
    let hypervisor = reference::find::<Hypervisor>(state, txn, None, name, "spec.hypervisor")?;
    if hypervisor.spec.kind != Driver::Vsphere {
        let message = format!("driver {} cannot read disks", hypervisor.spec.kind);
        return Err(Error::unsupported(message).at("spec.hypervisor"));
    }

    if let Some(pool) = &spec.pool {
        reference::pool(state, txn, pool, "spec.pool")?;
    }
    for (n, mapping) in spec.pools.iter().enumerate() {
        reference::pool(state, txn, &mapping.to, &format!("spec.pools[{n}].to"))?;
    }
    for (n, mapping) in spec.networks.iter().enumerate() {
        reference::network(state, txn, &project, &mapping.to, &format!("spec.networks[{n}].to"))?;
    }
    Ok(())
}

fn check_selection(spec: &BulkImportSpec) -> Result<()> {
    if spec.vms.is_empty() && spec.patterns.is_empty() && spec.folders.is_empty() {
        let message = "an import plan must select VMs by name, by pattern or by folder";
        return Err(Error::invalid("spec.vms", message));
    }

    check_list("vms", spec.vms.iter().map(|vm| vm.source.as_str()), VMS_MAX)?;
    check_list("patterns", spec.patterns.iter().map(String::as_str), SELECTORS_MAX)?;
    check_list("folders", spec.folders.iter().map(String::as_str), SELECTORS_MAX)?;
    check_list("pools", spec.pools.iter().map(|mapping| mapping.from.as_str()), MAPPINGS_MAX)?;
    let networks = spec.networks.iter().map(|mapping| mapping.from.as_deref().unwrap_or("*"));
    check_list("networks", networks, MAPPINGS_MAX)?;

    if spec.vms.iter().any(|vm| vm.order > ORDER_MAX) {
        return Err(Error::invalid("spec.vms", format!("order must be at most {ORDER_MAX}")));
    }
    Ok(())
}

fn check_list<'a>(field: &str, items: impl Iterator<Item = &'a str>, max: usize) -> Result<()> {
    let mut seen = BTreeSet::new();
    for item in items {
        let message = if item.is_empty() || item.len() > TEXT_BYTES_MAX {
            format!("each entry of spec.{field} must be 1 to {TEXT_BYTES_MAX} bytes long")
        } else if !seen.insert(item) {
            format!("\"{}\" is listed twice", excerpt(item))
        } else if seen.len() > max {
            format!("an import plan lists at most {max} {field}")
        } else {
            continue;
        };
        return Err(Error::invalid(format!("spec.{field}"), message));
    }
    Ok(())
}

fn check_limits(spec: &BulkImportSpec) -> Result<()> {
    if !(1..=CONCURRENT_MAX).contains(&spec.max_concurrent) {
        let message = format!("1 to {CONCURRENT_MAX} VMs can be imported at the same time");
        return Err(Error::invalid("spec.max_concurrent", message));
    }
    if spec.bandwidth.is_some_and(|limit| limit < BANDWIDTH_MIN) {
        let message = format!("the bandwidth must be at least {BANDWIDTH_MIN} per second");
        return Err(Error::invalid("spec.bandwidth", message));
    }

    let durations = [
        ("sync_interval", spec.sync_interval, 60..=30 * DAY, "1 minute and 30 days"),
        ("shutdown_timeout", spec.shutdown_timeout, 1..=DAY, "1 second and 1 day"),
        ("boot_timeout", spec.boot_timeout, 1..=3600, "1 second and 1 hour"),
    ];
    for (field, Seconds(seconds), allowed, limits) in durations {
        if !allowed.contains(&seconds) {
            let message = format!("spec.{field} must be between {limits}");
            return Err(Error::invalid(format!("spec.{field}"), message));
        }
    }
    Ok(())
}

/// Stops all plans from writing to their copies. A restored state may not know that a copy has been
/// cut over since, and holds newer data than its source.
pub(crate) fn abandon_all(txn: &mut Txn, state: &Snapshot, now: Time) -> Result<()> {
    for plan in object::list::<BulkImport>(state, None) {
        let project = ProjectRef::of(state, &plan)?;
        for entry in plan.status.vms.iter().filter(|entry| !steps::is_final(entry)) {
            let restored = ImportedVm {
                step: ImportStep::Unlock,
                step_started_at: now,
                draft: None,
                job: None,
                may_have_run: true,
                state_restored: true,
                ..entry.clone()
            };
            store_entry(txn, state, &project, &plan, &restored)?;
        }
    }
    Ok(())
}

/// Whether the plan of a locked copy is cutting it over, or stopping it for a rollback.
pub(crate) fn is_changing_over(state: &Snapshot, copy: &Object<Vm>) -> Result<bool> {
    use ImportStep::{Convert, FinalCopy, ShutDown, Start, StopCopy};

    let Some(lock) = &copy.status.import else { return Ok(false) };
    let project = ProjectRef::of(state, copy)?;
    let plan = object::get::<BulkImport>(state, Some(project.uid), lock.plan.as_str())?;
    let step = plan.and_then(|plan| Some(plan.status.vm(copy.name())?.step));
    Ok(matches!(step, Some(ShutDown | FinalCopy | Convert | Start | StopCopy)))
}

fn section_name(entry: &ImportedVm) -> String {
    format!("{VMS}/{}", entry.name)
}

/// Writes a VM's section, unless someone else changes it first. Its rows wake the controller and
/// the agent of its job.
fn store_entry(
    txn: &mut Txn,
    state: &Snapshot,
    project: &ProjectRef,
    plan: &Object<BulkImport>,
    entry: &ImportedVm,
) -> Result<()> {
    let scope = Some(project.uid);
    let plan_key = key::object::<BulkImport>(scope, plan.name());

    let mut rows = vec![row(index::WAITS_ON, &key::object::<Vm>(scope, entry.name.as_str()))];
    for request in &entry.requests {
        let task_key = key::object::<Task>(scope, &request.task.to_string());
        rows.push(row(index::WAITS_ON, &task_key));
    }
    if let Some(job) = &entry.job {
        rows.push(row(index::NODE, &job.node));
    }

    require_unchanged_record(txn, state, &key::section(&plan_key, &section_name(entry)));
    object::put_section(txn, state, &plan_key, &section_name(entry), entry, rows)
}

/// The copy of a plan's VM. After its cutover, it may have been renamed.
fn find_copy(state: &Snapshot, project: &ProjectRef, entry: &ImportedVm) -> Option<Object<Vm>> {
    let uid = entry.vm_uid?;
    let named = object::get::<Vm>(state, Some(project.uid), entry.name.as_str()).skip_undecodable();
    if let Some(vm) = named
        && vm.meta.uid == uid
    {
        return Some(vm);
    }

    if !entry.may_have_run {
        return None;
    }
    object::list::<Vm>(state, Some(project.uid)).into_iter().find(|vm| vm.meta.uid == uid)
}

/// Fails if a VM that [`find_copy`] has skipped, because it cannot be decoded, may be the copy.
fn check_no_unreadable_copy(
    state: &Snapshot,
    project: &ProjectRef,
    entry: &ImportedVm,
) -> Result<()> {
    object::get::<Vm>(state, Some(project.uid), entry.name.as_str())?;

    if entry.may_have_run {
        let prefix = key::prefix::<Vm>(Some(project.uid));
        for record in state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none()) {
            object::by_key::<Vm>(state, record.key.as_str())?;
        }
    }
    Ok(())
}

/// Decides whether a task of an import plan has ended. A start, test, cutover or rollback gives
/// each of its VMs a request. Its task waits for all of them, and fails if any has failed.
pub(crate) fn goal(state: &Snapshot, project: &ProjectRef, task: &Object<Task>) -> Result<Verdict> {
    let target = &task.spec.target;
    let plan = object::get::<BulkImport>(state, Some(project.uid), &target.name)?;
    let plan = plan.filter(|plan| plan.meta.uid == target.uid);
    if task.spec.action == Action::Delete {
        return Ok(if plan.is_some() { Verdict::Wait } else { Verdict::Done });
    }
    let Some(plan) = plan else {
        let message = format!("import plan \"{}\" was deleted", target.name);
        return Ok(Verdict::Failed(Error::conflict(message)));
    };

    let entries = &plan.status.vms;
    let task_uid = task.meta.uid;
    if entries.iter().flat_map(|entry| &entry.requests).any(|request| request.task == task_uid) {
        return Ok(Verdict::Wait);
    }

    // This skips the VMs that the task did not include, and those whose request has succeeded.
    let mut failures = entries.iter().filter_map(|entry| {
        let request = entry.finished.iter().find(|request| request.task == task_uid)?;
        Some(format!("VM \"{}\": {}", entry.name, request.error.as_ref()?))
    });

    // A cancellation that came too late to stop any request does not change the outcome.
    let Some(first) = failures.next() else { return Ok(Verdict::Done) };
    if task.spec.cancel {
        return Ok(Verdict::Cancelled(None));
    }

    let message = match failures.count() {
        0 => first,
        others => format!("{first}; {} failed too", count(others, "other VM")),
    };
    let hint = format!("`novacron import-plan show {}` lists every VM", target.name);
    Ok(Verdict::Failed(Error::unavailable(message).hint(hint)))
}
