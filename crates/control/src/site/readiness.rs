//! Checks whether a failover would start each standby, and how the VM would then differ.
//!
//! The check runs the real start requests through admission in order, on a copy of the state. It
//! would delay the control loop, so the leader's link to the site runs it.

mod differences;

use novacron_model::site::replicated_vm::ReplicatedVmRole;
use novacron_model::site::replication::{ReplicationRole, StandbyCheck};
use novacron_model::site::report::{StandbyChecks, shorten};
use novacron_model::{Error, Node, Object, Replication, Result, Site, Time, Vm};
use novacron_store::version::SITE_READINESS;
use novacron_store::{Snapshot, Txn, object};

pub(super) use self::differences::Services;
use super::replication::{self, OWNERSHIP, ReplicatedVm, ownership};
use crate::admission::{self, ProjectRef, commit_error};
use crate::cluster::member::version;
use crate::compute::scheduler::placement_constraints;
use crate::compute::{capacity, vm};
use crate::controller::Controller;

/// The hidden section of a replication with its [`StandbyChecks`]. Writer: the leader, which at the
/// source copies them from the other site's report.
pub(super) const CHECKS: &str = "standby_checks";
/// The most differences that are listed for one VM.
const DIFFERENCES_MAX: usize = 16;

/// Repeats the checks of a site's standbys, and returns the results that have changed.
pub fn refresh(state: &Snapshot, site: &Object<Site>, now: Time) -> Result<Txn> {
    let mut txn = Txn::new();
    for replication in replication::of_site(state, site)? {
        if ownership(&replication)?.role == ReplicationRole::Source {
            continue;
        }

        let mut controller = Controller::new(state, &replication, now)?;
        store(&mut controller, &check_standbys(state, &replication, now)?)?;
        txn.merge(controller.finish(&[OWNERSHIP]).unwrap_or_default());
    }
    Ok(txn)
}

/// Stores the checks of a replication. They may be from the other site.
pub(super) fn store(controller: &mut Controller<'_>, checks: &StandbyChecks) -> Result<()> {
    if !version::is_active(controller.state, SITE_READINESS) {
        return Ok(());
    }

    let limit = |check: &StandbyCheck| StandbyCheck {
        start_error: check.start_error.as_deref().map(shorten),
        differences: check.differences.iter().take(DIFFERENCES_MAX).map(|it| shorten(it)).collect(),
    };
    let checks: StandbyChecks = checks.iter().map(|(id, check)| (*id, limit(check))).collect();
    controller.store(CHECKS, Some(&checks).filter(|all| !all.is_empty()), Vec::new())
}

/// Fails unless every standby would start. A planned failover asks before any guest is shut down.
pub(crate) fn require_startable(
    state: &Snapshot,
    replication: &Object<Replication>,
    now: Time,
) -> Result<()> {
    let members = standbys(state, replication);
    for (member, obstacle) in members.iter().zip(obstacles(state, replication, &members, now)) {
        let Some(obstacle) = obstacle else { continue };
        let message = format!("VM \"{}\" would not start here: {obstacle}", member.vm.name());
        return Err(Error::conflict(message)
            .hint("fix that, or at the source stop the VM or take it out of the replication"));
    }
    Ok(())
}

fn check_standbys(
    state: &Snapshot,
    replication: &Object<Replication>,
    now: Time,
) -> Result<StandbyChecks> {
    let members = standbys(state, replication);
    let services = Services::read(state, ProjectRef::of(state, replication)?.uid);

    let mut checks = StandbyChecks::new();
    for (member, obstacle) in members.iter().zip(obstacles(state, replication, &members, now)) {
        let differences = differences::of(state, member, services.of(&member.vm))?;
        checks.insert(member.section.vm_id, StandbyCheck { start_error: obstacle, differences });
    }
    Ok(checks)
}

/// The standbys that a failover takes over, in the order in which it starts them.
fn standbys(state: &Snapshot, replication: &Object<Replication>) -> Vec<ReplicatedVm> {
    let mut members = replication::vms_of(state, replication);
    members.retain(|member| {
        member.is_recoverable() && member.section.role == ReplicatedVmRole::Standby
    });
    members.sort_by_key(|member| member.vm.spec.restart_order);
    members
}

/// Why each of the members would not start. One that is stopped at the source is not started.
fn obstacles(
    state: &Snapshot,
    replication: &Object<Replication>,
    members: &[ReplicatedVm],
    now: Time,
) -> Vec<Option<String>> {
    // Each VM finds only the room that the earlier ones have left.
    let mut state = without_kept_test(state, replication).unwrap_or_else(|_| state.clone());
    let mut try_start = |member: &ReplicatedVm| {
        state = after_start(&state, replication, &member.vm, now)?;
        Ok::<(), Error>(())
    };

    let mut obstacles = Vec::new();
    for member in members {
        let result = if member.section.was_running { try_start(member) } else { Ok(()) };
        obstacles.push(result.err().map(|error| cause_of(&error, &member.vm)));
    }
    obstacles
}

/// The state with the room that a failover gains by deleting the copies of a kept test.
fn without_kept_test(state: &Snapshot, replication: &Object<Replication>) -> Result<Snapshot> {
    let plan = replication::plan_of(state, replication)?;
    let test = plan.as_ref().and_then(|plan| plan.status.kept_test());
    let scope = Some(ProjectRef::of(state, replication)?.uid);

    let mut txn = Txn::new();
    for entry in test.iter().flat_map(|test| &test.vms) {
        let Some(name) = &entry.restored_as else { continue };
        let copy = object::get::<Vm>(state, scope, name.as_str())?;
        let copy = copy.filter(|copy| Some(copy.meta.uid) == entry.uid);
        if let Some(placement) = copy.and_then(|copy| copy.status.placement) {
            txn.counters.extend(capacity::release(&placement));
        }
    }
    state.after(&txn).map_err(|error| commit_error(&error))
}

/// The state after the start of a standby that is no longer one.
fn after_start(
    state: &Snapshot,
    replication: &Object<Replication>,
    standby: &Object<Vm>,
    now: Time,
) -> Result<Snapshot> {
    let mut promoted = standby.clone();
    promoted.status.replication = None;

    let mut controller = Controller::new(state, replication, now)?;
    let (mut txn, ()) =
        controller.dry_run(|request| Ok((vm::start(request, &promoted)?.txn, ())))?;
    admission::finalize(state, &mut txn, now)?;
    let after = state.after(&txn).map_err(|error| commit_error(&error))?;

    // The start may have moved the VM to a node that has room.
    let project = ProjectRef::of(state, standby)?;
    check_host(&after, &project, &object::expect(&after, Some(project.uid), standby.name())?)?;
    Ok(after)
}

/// Admission does not ask whether the node can start the guest, because a start may wait for it.
fn check_host(state: &Snapshot, project: &ProjectRef, vm: &Object<Vm>) -> Result<()> {
    let Some(name) = vm::node(vm) else {
        let reason = vm.status.placement.as_ref().and_then(|placement| placement.reason.clone());
        return Err(Error::conflict(reason.unwrap_or_else(|| "it has no node yet".to_owned())));
    };

    let node = object::expect::<Node>(state, None, name.as_str())?;
    let needs = placement_constraints(state, project, vm)?.needs;
    needs.check(state, &node).map_err(|why| Error::conflict(format!("node \"{name}\": {why}")))
}

/// The error without the words that the callers' messages repeat.
fn cause_of(error: &Error, vm: &Object<Vm>) -> String {
    let subject = format!("VM \"{}\" cannot start: ", vm.name());
    error.message.strip_prefix(&subject).unwrap_or(&error.message).to_owned()
}
