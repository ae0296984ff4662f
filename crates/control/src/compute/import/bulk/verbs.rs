//! Admission of a plan's verbs. Each adds a request to the VMs that it applies to.

use novacron_model::compute::bulk_import::status::{
    BulkImportAction, BulkImportRequest, ImportState, ImportStep, ImportedVm,
};
use novacron_model::compute::bulk_import::{
    CutoverRequest, ImportStartRequest, ImportTestRequest, RollbackRequest,
};
use novacron_model::compute::hypervisor::HypervisorState;
use novacron_model::compute::hypervisor::source::ImportSource;
use novacron_model::task::Action;
use novacron_model::text::count;
use novacron_model::{BulkImport, Error, Hypervisor, Name, Object, Result};
use novacron_store::{Txn, object};
use uuid::Uuid;

use super::check::{Inspection, awaits_cutover, evaluate, restarted};
use super::store_entry;
use crate::admission::{Admitted, Request, check_not_deleting, require_unchanged};
use crate::compute::import::exclusive::find_source;
use crate::task;

/// Starts an import plan, or starts it again. Requests a copy of the disks of each selected VM that
/// is new to the plan, and of each known VM that awaits its cutover and has no such request yet.
///
/// `inspection` is what the source hypervisor has just reported. If the check of any VM finds an
/// error, no VM is started.
pub fn start(
    request: &mut Request<'_>,
    plan: &Object<BulkImport>,
    inspection: &Inspection,
    body: ImportStartRequest,
) -> Result<Admitted> {
    // `entries` begins with the VMs that are new to the plan. The known ones are added below.
    let (check, mut entries) =
        evaluate(request.state, plan, inspection, body.ignore_capacity, request.now)?;

    let mut errors = check.all_errors();
    if let Some(first) = errors.next() {
        let hint = match errors.count() {
            0 => first.hint.clone(),
            more => Some(format!(
                "`novacron import-plan check {}` shows this and {}",
                plan.name(),
                count(more, "more problem")
            )),
        };
        // The error's field would not be one of this request's body, so it is dropped.
        return Err(Error { hint, field: None, ..first });
    }

    for entry in &plan.status.vms {
        if awaits_cutover(entry) && entry.request(BulkImportAction::Start).is_none() {
            // `restarted` gives a failed VM the plan's current copy settings, and changes no other.
            entries.push(restarted(&plan.spec, entry));
        }
    }
    if entries.is_empty() {
        let message = format!("import plan \"{}\" has nothing to start", plan.name());
        let hint = "its VMs are being copied or have been cut over; to import one again after a \
                    rollback, delete its copy";
        return Err(Error::conflict(message).hint(hint));
    }

    add_requests(request, plan, entries, |task| {
        BulkImportRequest::new(BulkImportAction::Start, task)
    })
}

/// Requests a test boot of the copies.
pub fn test(
    request: &mut Request<'_>,
    plan: &Object<BulkImport>,
    body: &ImportTestRequest,
) -> Result<Admitted> {
    let entries = choose_vms(plan, &body.vms, "tested", |entry| {
        if entry.cold && awaits_cutover(entry) {
            Some("it is copied only at its cutover")
        } else if entry.request(BulkImportAction::Test).is_some() {
            Some("it is being tested")
        } else {
            why_not_awaiting_cutover(entry)
        }
    })?;

    add_requests(request, plan, entries, |task| {
        BulkImportRequest::new(BulkImportAction::Test, task)
    })
}

/// Requests the cutover of VMs. It replaces a cutover that has not begun.
pub fn cutover(
    request: &mut Request<'_>,
    plan: &Object<BulkImport>,
    body: &CutoverRequest,
) -> Result<Admitted> {
    let begins = body.start_at.unwrap_or(request.now).max(request.now);
    if body.deadline_at.is_some_and(|deadline| deadline <= begins) {
        return Err(Error::invalid("deadline_at", "the deadline must be after the cutover begins"));
    }

    let entries = choose_vms(plan, &body.vms, "cut over", why_not_awaiting_cutover)?;
    add_requests(request, plan, entries, |task| BulkImportRequest {
        start_at: body.start_at,
        deadline_at: body.deadline_at,
        keep_stopped: body.keep_stopped,
        ..BulkImportRequest::new(BulkImportAction::Cutover, task)
    })
}

/// Requests the rollback of VMs. It also withdraws a cutover that has not begun.
pub fn rollback(
    request: &mut Request<'_>,
    plan: &Object<BulkImport>,
    body: &RollbackRequest,
) -> Result<Admitted> {
    let entries =
        choose_vms(plan, &body.vms, "rolled back", |entry| rollback_refusal_reason(plan, entry))?;
    for entry in entries.iter().filter(|entry| entry.may_have_run) {
        check_source_can_start(request, plan, entry)?;
    }

    add_requests(request, plan, entries, |task| BulkImportRequest {
        force: body.force,
        ..BulkImportRequest::new(BulkImportAction::Rollback, task)
    })
}

/// Why a VM cannot be rolled back.
fn rollback_refusal_reason(plan: &Object<BulkImport>, entry: &ImportedVm) -> Option<&'static str> {
    let is_requested = entry.request(BulkImportAction::Rollback).is_some();
    if is_requested || entry.state == ImportState::RollingBack {
        return Some("it is being rolled back");
    }

    // A source that was too slow for its cutover may have shut down after that failed.
    let left_source_off = plan.status.report(entry).is_some_and(|report| report.stopped_source);
    let has_cutover =
        entry.step == ImportStep::Completed || entry.request(BulkImportAction::Cutover).is_some();
    if has_cutover || left_source_off { None } else { Some("it has not been cut over") }
}

/// Why a VM no longer awaits its cutover.
fn why_not_awaiting_cutover(entry: &ImportedVm) -> Option<&'static str> {
    if awaits_cutover(entry) {
        return None;
    }

    Some(match entry.state {
        ImportState::CuttingOver => "its cutover has begun",
        ImportState::RollingBack => "it is being rolled back",
        ImportState::RolledBack => "it has been rolled back",
        _ if entry.step == ImportStep::Completed => "it has been cut over",
        _ => "its import has been abandoned",
    })
}

/// Checks that the source exists and can be reached, so that no copy is stopped for a source that
/// cannot replace it.
fn check_source_can_start(
    request: &Request<'_>,
    plan: &Object<BulkImport>,
    entry: &ImportedVm,
) -> Result<()> {
    let name = &plan.spec.hypervisor;
    let hypervisor = object::expect::<Hypervisor>(request.state, None, name.as_str())?;
    if hypervisor.status.state != HypervisorState::Ready {
        return Err(Error::unavailable(format!("hypervisor \"{name}\" is not reachable"))
            .hint(format!("see `novacron hypervisor show {name}`")));
    }

    let source = ImportSource {
        hypervisor: name.clone(),
        id: entry.source_id.clone(),
        uuid: entry.source_uuid.clone(),
    };
    if find_source(request.state, &source)?.is_none() {
        let message = format!("the source of VM \"{}\" no longer exists", entry.name);
        return Err(Error::conflict(message).hint("name the other VMs to roll back"));
    }
    Ok(())
}

/// The named VMs or, without names, all for which `refusal_reason` returns `None`. A named VM that
/// it refuses is an error, in whose message `participle` completes "cannot be".
fn choose_vms(
    plan: &Object<BulkImport>,
    names: &[Name],
    participle: &str,
    refusal_reason: impl Fn(&ImportedVm) -> Option<&'static str>,
) -> Result<Vec<ImportedVm>> {
    let plan_name = plan.name();
    if plan.status.vms.is_empty() {
        return Err(Error::conflict(format!("import plan \"{plan_name}\" has not been started"))
            .hint(format!("run `novacron import-plan start {plan_name}`")));
    }

    let hint = format!("see `novacron import-plan show {plan_name}`");
    for name in names {
        let Some(entry) = plan.status.vm(name.as_str()) else {
            let message = format!("import plan \"{plan_name}\" has no VM \"{name}\"");
            return Err(Error::invalid("vms", message).hint(hint));
        };
        if let Some(reason) = refusal_reason(entry) {
            let message = format!("VM \"{name}\" cannot be {participle}: {reason}");
            return Err(Error::conflict(message).hint(hint));
        }
    }

    let is_chosen = |entry: &&ImportedVm| {
        (names.is_empty() || names.contains(&entry.name)) && refusal_reason(entry).is_none()
    };
    let chosen: Vec<_> = plan.status.vms.iter().filter(is_chosen).cloned().collect();
    if chosen.is_empty() {
        let message = format!("no VM of import plan \"{plan_name}\" can be {participle}");
        return Err(Error::conflict(message).hint(hint));
    }
    Ok(chosen)
}

/// Starts one task for the API call `request`, and queues a [`BulkImportRequest`] in each of
/// `entries`. `new_vm_request` builds it from the task's UID.
fn add_requests(
    request: &mut Request<'_>,
    plan: &Object<BulkImport>,
    entries: Vec<ImportedVm>,
    new_vm_request: impl Fn(Uuid) -> BulkImportRequest,
) -> Result<Admitted> {
    check_not_deleting(plan)?;
    let project = request.project_ref()?;
    let mut txn = Txn::new();
    require_unchanged(&mut txn, Some(project.uid), plan);

    // The task does not exist yet, so a request without one is built to learn the action.
    let (action, event_name) = match new_vm_request(Uuid::nil()).action {
        BulkImportAction::Start => (Action::Import, "start"),
        BulkImportAction::Test => (Action::Test, "test"),
        BulkImportAction::Cutover => (Action::Cutover, "cutover"),
        BulkImportAction::Rollback => (Action::Rollback, "rollback"),
    };
    let task = task::start(request, &mut txn, action, plan, task::NO_ORDER)?;

    let noun = if action == Action::Import { "copy" } else { event_name };
    let text = format!(
        "the {noun} of {} of import plan \"{}\" was requested",
        count(entries.len(), "VM"),
        plan.name()
    );
    request.record_event(
        &mut txn,
        &format!("bulk-import.{event_name}"),
        &plan.reference(),
        text,
    )?;

    // A VM has at most one open request of each action, so an earlier one ends with an error.
    for mut entry in entries {
        let added = new_vm_request(task);
        let replaced = Some("a later request has replaced this one".to_owned());
        super::reconciler::finish_request(
            request.state,
            &project,
            &mut entry,
            added.action,
            replaced,
        );
        entry.requests.push(added);
        store_entry(&mut txn, request.state, &project, plan, &entry)?;
    }
    Ok(Admitted::task(txn, task))
}
