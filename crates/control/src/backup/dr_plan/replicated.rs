//! The parts of a DR plan that differ for a replication.
//!
//! A failover waits until this site owns the VMs and their journals are applied. A test copies each
//! standby while the replication's planner holds it. Both then start the VMs like any other plan.

use std::collections::BTreeSet;

use novacron_model::backup::dr_plan::{
    DrMode, DrPlanSpec, DrReadiness, DrRequest, DrRun, DrRunVm, DrVm, DrVmState,
};
use novacron_model::site::replicated_vm::{ReplicatedVmRole, VmReplication};
use novacron_model::site::replication::{ReplicationRole, ReplicationState};
use novacron_model::{
    DrPlan, Error, Name, Object, Replication, Result, Snapshot as VmSnapshot, Time, Vm,
};
use novacron_store::{Snapshot, Txn, object};

use super::run::{fail, is_open, start_boot_test};
use super::{earlier_point, test_networks, waiting_entry};
use crate::admission::{Request, check_not_deleting, require_unchanged};
use crate::backup::boot_test;
use crate::compute::vm;
use crate::controller::Controller;
use crate::site::readiness::require_startable;
use crate::site::replication::{self, ReplicatedVm, ownership};

/// Refuses the settings that apply only to backups.
pub(super) fn check_spec(spec: &DrPlanSpec) -> Result<()> {
    let settings = [
        ("repository", spec.repository.is_some()),
        ("vms", !spec.vms.is_empty()),
        ("instant", spec.instant),
        ("keep_identity", spec.keep_identity == Some(false)),
        ("rpo_target", spec.rpo_target.is_some()),
    ];
    let Some((field, _)) = settings.iter().find(|(_, is_set)| *is_set) else { return Ok(()) };
    let message = format!("spec.{field} does not apply to the DR plan of a replication");
    Err(Error::invalid(format!("spec.{field}"), message))
}

pub(super) fn readiness(controller: &Controller<'_>, name: &Name) -> DrReadiness {
    let replication = match controller.get::<Replication>(name) {
        Ok(Some(replication)) => replication,
        Ok(None) => return DrReadiness::default(),
        Err(error) => {
            return DrReadiness {
                replication_error: Some(error.message),
                ..DrReadiness::default()
            };
        }
    };

    let status = replication.status;
    let vms = status.health.map_or_default(|health| health.vms);
    let has_late_vm = vms.iter().any(|vm| vm.state == ReplicationState::Behind);
    let replication_error = match status.state {
        ReplicationState::Current => vms.iter().find_map(|vm| {
            Some(format!("VM \"{}\" would not start: {}", vm.name, vm.start_error()?))
        }),
        ReplicationState::FailingOver => None,
        ReplicationState::Behind => status.reason.or(Some("the RPO is missed".to_owned())),
        _ => status.reason.or(Some("the VMs are not synchronized yet".to_owned())),
    };
    DrReadiness {
        scanned: Some(replication.meta.created),
        rpo_missed: has_late_vm || status.state == ReplicationState::Behind,
        is_source: status.ownership.is_some_and(|owner| owner.role == ReplicationRole::Source),
        replication_error,
        ..DrReadiness::default()
    }
}

/// Checks a request for a run, and returns its entries. An unplanned failover takes the VMs over in
/// `txn`.
pub(super) fn admit(
    request: &Request<'_>,
    txn: &mut Txn,
    name: &Name,
    mode: DrMode,
    body: DrRequest,
) -> Result<Vec<DrRunVm>> {
    let state = request.state;
    let scope = request.scope::<Replication>();
    let replication = object::expect::<Replication>(state, scope, name.as_str())?;
    check_not_deleting(&replication)?;
    require_unchanged(txn, scope, &replication);
    if body.before.is_some() && body.planned {
        return Err(Error::invalid("before", "a planned failover uses the newest data"));
    }

    let is_unplanned = mode == DrMode::Failover && !body.planned;
    match ownership(&replication)?.role {
        ReplicationRole::Source => {
            let hint = format!("run this at site \"{}\"", replication.spec.site);
            return Err(Error::conflict(format!("the VMs of \"{name}\" run here")).hint(hint));
        }
        ReplicationRole::Diverged if !is_unplanned || body.before.is_some() => {
            return Err(Error::conflict(format!("replication \"{name}\" has diverged"))
                .hint(format!("run `novacron replication discard {name}` first")));
        }
        ReplicationRole::Standby | ReplicationRole::Diverged => {}
    }

    let mut members = replication::vms_of(state, &replication);
    members.retain(ReplicatedVm::is_recoverable);
    if body.before.is_none() && !members.iter().any(has_data) {
        return Err(Error::conflict(format!("no VM of \"{name}\" has a recovery point yet"))
            .hint(format!("see `novacron replication show {name}`")));
    }

    if body.planned {
        replication::check_link(state, &replication, request.now)?;
        require_startable(state, &replication, request.now)?;
    }
    if is_unplanned {
        txn.merge(replication::take_over(state, &replication)?);
    }

    let entries = entries_of(state, &members, body.before)?;
    if is_unplanned && body.before.is_some() {
        for member in &members {
            replication::leave_stopped(txn, state, &replication, member)?;
        }
    }
    Ok(entries)
}

/// The entries of a run. With `before`, they name the points from that time.
fn entries_of(
    state: &Snapshot,
    members: &[ReplicatedVm],
    before: Option<Time>,
) -> Result<Vec<DrRunVm>> {
    let orders: BTreeSet<i32> = members.iter().map(|member| member.vm.spec.restart_order).collect();
    let mut entries = Vec::new();
    for ReplicatedVm { vm, .. } in members {
        let order = u32::try_from(orders.range(..vm.spec.restart_order).count());
        let order = order.unwrap_or(u32::MAX);
        let mut entry = waiting_entry(&DrVm { name: Name::new(vm.name())?, order });
        if let Some(time) = before {
            earlier_point::choose(state, &mut entry, vm, time)?;
        }
        entries.push(entry);
    }

    if let Some(time) = before.filter(|_| !entries.iter().any(is_open)) {
        return Err(Error::conflict(format!("no VM has a kept point from {time} or before"))
            .at("before")
            .hint("`novacron snapshot list` lists the points; clone a VM that has left the replication"));
    }
    Ok(entries)
}

fn has_data(member: &ReplicatedVm) -> bool {
    member.section.role != ReplicatedVmRole::Standby
        || member.section.failover_point.is_some()
        || member.vm.status.replication_report.as_ref().is_some_and(|report| report.point.is_some())
}

/// Takes the next step before the VMs start. Returns whether none is left.
pub(super) fn prepare(
    controller: &mut Controller<'_>,
    plan: &Object<DrPlan>,
    run: &mut DrRun,
) -> bool {
    if !run.vms.iter().any(is_open) {
        return true;
    }

    let result = match run.mode {
        DrMode::Test => copy_standbys(controller, run),
        DrMode::Failover => is_taken_over(controller, plan, run),
    };
    if run.mode == DrMode::Failover && matches!(result, Ok(true)) {
        earlier_point::roll_back(controller, run);
    }

    result.unwrap_or_else(|error| {
        for entry in run.vms.iter_mut().filter(|entry| is_open(entry)) {
            fail(entry, error.clone());
        }
        run.error = Some(error.message);
        run.finished = Some(controller.now);
        false
    })
}

fn is_taken_over(controller: &Controller<'_>, plan: &Object<DrPlan>, run: &DrRun) -> Result<bool> {
    let scope = Some(controller.scope());
    let replication = object::expect::<Replication>(controller.state, scope, plan.name())?;
    check_not_deleting(&replication)?;

    let site = &replication.spec.site;
    match ownership(&replication)?.role {
        ReplicationRole::Source => return Ok(true),
        ReplicationRole::Standby if run.planned => {}
        _ => return Err(Error::conflict(format!("site \"{site}\" has taken the VMs over"))),
    }

    let peer = replication.status.peer.clone().unwrap_or_default();
    let answer = peer.handover.filter(|handover| handover.task == run.task);
    if let Some(error) = answer.and_then(|handover| handover.error) {
        return Err(Error::conflict(format!("site \"{site}\" keeps the VMs: {error}")));
    }
    if peer.role.is_none() {
        return Err(Error::conflict(format!("site \"{site}\" does not have the replication")));
    }
    replication::check_link(controller.state, &replication, controller.now)?;
    Ok(false)
}

/// Copies the next standby that is held. Returns whether all are copied.
fn copy_standbys(controller: &mut Controller<'_>, run: &mut DrRun) -> Result<bool> {
    let awaits_copy = |entry: &DrRunVm| entry.state == DrVmState::Waiting && entry.uid.is_none();
    if !run.vms.iter().any(awaits_copy) {
        return Ok(true);
    }
    if !test_networks::create(controller, run)? {
        return Ok(false);
    }

    for position in 0..run.vms.len() {
        if awaits_copy(&run.vms[position])
            && controller.txn.is_empty()
            && let Err(error) = copy_standby(controller, run, position)
        {
            fail(&mut run.vms[position], error);
        }
    }
    Ok(false)
}

fn copy_standby(controller: &mut Controller<'_>, run: &mut DrRun, position: usize) -> Result<()> {
    let member = find(controller, &run.vms[position].name)?;
    let ReplicatedVm { vm: standby, section } = &member;
    let point = earlier_point::point_of(controller, &run.vms[position])?;
    if section.role != ReplicatedVmRole::Standby || (point.is_none() && !has_data(&member)) {
        return Err(Error::conflict("it has no recovery point"));
    }
    if !was_running(section, point.as_ref()) {
        run.vms[position].state = DrVmState::Kept;
        return Ok(());
    }

    let (spec, taken) = match &point {
        Some(point) => {
            let (_, spec) = controller
                .dry_run(|request| Ok((Txn::new(), vm::spec_at_point(request, standby, point)?)))?;
            (spec, point.status.data.as_ref().and_then(|data| data.taken))
        }
        // The node reports when it has stopped writing to the disks.
        None if standby.status.has_changing_disks() => return check_progress(controller, standby),
        None => {
            let taken = standby.status.held_point().map(|point| point.captured_at);
            (standby.spec_of_newest_point()?, taken)
        }
    };

    let standby = &Object { spec, ..standby.clone() };
    let nics = test_networks::nics(controller, run, standby);
    let entry = &mut run.vms[position];
    let (name, uid) = controller.submit(|request| {
        let name = boot_test::test_vm_name(&entry.name, (request.fresh_uid)())?;
        let (txn, uid) =
            vm::clone_for_test(request, standby, entry.snapshot.as_ref(), &name, nics)?;
        Ok((txn, (name, uid)))
    })?;
    entry.restored_as = Some(name);
    entry.uid = Some(uid);
    entry.taken = taken;
    Ok(())
}

/// Whether the guest ran at the source: at an earlier point, or else when it was last heard of.
fn was_running(section: &VmReplication, earlier: Option<&Object<VmSnapshot>>) -> bool {
    let point = earlier.and_then(|snapshot| snapshot.status.point());
    point.map_or(section.was_running, |point| point.was_running)
}

/// Starts the first VM of this order that is ready.
pub(super) fn start_next(
    controller: &mut Controller<'_>,
    plan: &Object<DrPlan>,
    run: &mut DrRun,
    order: u32,
) {
    let mode = run.mode;
    for entry in &mut run.vms {
        if entry.state == DrVmState::Waiting
            && entry.order == order
            && controller.txn.is_empty()
            && let Err(error) = start_vm(controller, plan, mode, entry)
        {
            fail(entry, error);
        }
    }
}

fn start_vm(
    controller: &mut Controller<'_>,
    plan: &Object<DrPlan>,
    mode: DrMode,
    entry: &mut DrRunVm,
) -> Result<()> {
    let vm = if mode == DrMode::Test {
        let copy =
            entry.restored_as.as_ref().map_or(Ok(None), |name| controller.get::<Vm>(name))?;
        let copy = copy.filter(|copy| Some(copy.meta.uid) == entry.uid);
        copy.ok_or_else(|| Error::conflict("its copy was deleted"))?
    } else {
        let ReplicatedVm { vm, section } = find(controller, &entry.name)?;
        match section.role {
            ReplicatedVmRole::Source => {}
            ReplicatedVmRole::Ending => return Err(Error::conflict("it has no recovery point")),
            _ => return check_progress(controller, &vm),
        }

        let point = earlier_point::point_of(controller, entry)?;
        if point.is_none() {
            entry.taken = section.failover_point.as_ref().map(|point| point.captured_at);
        } else if !earlier_point::is_rolled_back(controller, entry, &vm)? {
            return Ok(());
        }

        if !was_running(&section, point.as_ref()) && vm::is_stopped(&vm) {
            entry.state = DrVmState::Kept;
            return Ok(());
        }
        vm
    };

    start_boot_test(controller, plan, entry, |request, draft, spec| {
        boot_test::start_existing(request, draft, spec, &vm)
    })
}

pub(super) fn find(controller: &Controller<'_>, name: &Name) -> Result<ReplicatedVm> {
    let vm = controller.get::<Vm>(name)?.filter(|vm| vm.meta.deleting.is_none());
    let vm = vm.ok_or_else(|| Error::conflict("it was deleted or renamed"))?;
    let section = vm.status.replication.clone();
    let section = section.ok_or_else(|| Error::conflict("it has no recovery point"))?;
    Ok(ReplicatedVm { vm, section })
}

/// Fails if waiting for the VM's node is of no use.
fn check_progress(controller: &Controller<'_>, vm: &Object<Vm>) -> Result<()> {
    controller.check_node(vm)?;

    // A standby that cannot open its journal does not report its present generation.
    let report = match &vm.status.replication {
        Some(section) if section.held => vm.status.replication_report.as_ref(),
        Some(section) if section.role == ReplicatedVmRole::Promoting => {
            vm.status.current_replication_report()
        }
        _ => None,
    };
    match report.and_then(|report| report.error.as_ref()) {
        Some(error) => Err(Error::unavailable(error)),
        None => Ok(()),
    }
}
