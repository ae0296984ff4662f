//! Returns a VM to a snapshot: its disks, and optionally its hardware and its memory.

use novacron_model::compute::driver::Capability;
use novacron_model::compute::vm::generation_id::ROLLED_BACK_AT;
use novacron_model::compute::vm::{
    Disk, Hardware, Nic, RequestCounters, Run, SpecBeforeRestore, StopOptions, VmSpec, VmState,
};
use novacron_model::request::RestoreRequest;
use novacron_model::storage::snapshot::{POINT_SETTINGS, SnapshotData, SnapshotState};
use novacron_model::task::Action;
use novacron_model::{Error, Object, Project, Result, Seconds, Snapshot, Time, Vm, key};
use novacron_store::{Snapshot as StateSnapshot, Txn, object, version};
use uuid::Uuid;

use super::power::{admit_action, check_node_allows_start, start_task, state_error};
use super::update::{HotplugLimits, update_spec};
use super::{ORDERS, is_live, is_stopped};
use crate::admission::{
    Admitted, ProjectRef, Request, commit_error, finalize, require_unchanged,
    require_unchanged_record,
};
use crate::conflict::{self, Activity, Operation, Subject};
use crate::events::CONTROL;
use crate::events::display_ref;
use crate::reference::recorded::{self, RecordedTargets};
use crate::storage::snapshot::memory;
use crate::storage::volume_copy;

/// A guest whose memory and disks are all replaced has nothing to save.
const POWER_OFF: StopOptions = StopOptions { timeout: Seconds(0), force: true };

/// Admits the restore of a snapshot's disks, and optionally its hardware and memory. The VM must be
/// stopped, unless `body.stop` lets its node stop it, restore it and start it again.
pub fn restore(
    request: &mut Request<'_>,
    vm: &Object<Vm>,
    body: &RestoreRequest,
) -> Result<Admitted> {
    vm.spec.driver.require(Capability::Snapshots)?;
    let no_conflict = conflict::admit_vm(request.state, Operation::RestoreSnapshot, vm)?;

    let project = request.project_ref()?;
    let snapshot = find_snapshot(request, vm, body)?;
    let mut data = snapshot.status.data.clone().unwrap_or_default();
    let with_memory = body.memory.unwrap_or(data.memory.is_some());

    // A failover detaches disks whatever snapshots they have. A snapshot is whole only with all.
    if data.point.is_some() || vm.status.replication.is_some() {
        for volume in &data.volumes {
            vm.spec.disk_of_snapshot(volume)?;
        }
    }

    let mut new = vm.clone();
    // Enrolling Secure Boot certificates makes BitLocker ask for its recovery key unless it was
    // suspended first. It may be active on the restored disks, so enrollment is turned off.
    new.spec.enroll_certificates = false;
    // Saved memory can be loaded only into the hardware that it was saved from.
    if body.hardware || with_memory {
        let hardware =
            data.hardware.as_mut().ok_or_else(|| missing_part_error(&snapshot, "hardware"))?;
        update_references(request, &snapshot, vm, hardware)?;
        new.spec.cdroms.clone_from(&hardware.cdroms);
        new.spec.revert_to(hardware);
        take_settings_of_point(request, &snapshot, &mut new.spec)?;
    }

    // `orders` counts the VM's requests of each kind. The node restores the snapshot when it sees
    // that `restore` is ahead of its count of completed restores.
    let mut orders = RequestCounters {
        restore: vm.status.orders.restore + 1,
        restore_from: Some(snapshot.meta.name.clone()),
        restore_at: Some(request.now),
        restore_guest: None,
        stop: vm.spec.stop_options(),
        ..vm.status.orders.clone()
    };
    // The spec changes now, but the restore may still fail on the node. From this cluster version
    // on, `plan` then undoes the change if the old guest is still running.
    let supports_undo = version::active(request.state.state()) >= version::RESTORE_UNDO;
    if with_memory {
        check_node_allows_start(request, vm)?;
        orders.restore_guest = Some(Box::new(saved_guest(&snapshot, &data, &new)?));
        new.spec.run = Run::Running;

        // A guest whose memory and disks are replaced needs no clean shutdown. Nodes that support
        // undo skip the shutdown on their own, so only older ones get `POWER_OFF`. Setting it has a
        // risk: it stays in `orders` after a refused restore, where it would make a following stop
        // or restart cut the power.
        if !supports_undo {
            orders.stop = POWER_OFF;
        }
    }

    // The current spec is saved for that undo.
    if supports_undo && is_live(vm) && new.spec != vm.spec {
        let before = SpecBeforeRestore { hardware: vm.spec.hardware(), desired_state: vm.spec.run };
        // If an earlier restore is still open, the spec from before that one is kept.
        orders.before_restore.get_or_insert(Box::new(before));
    }

    // `admit` validates the new spec like an update, stores it with `orders`, and starts the task.
    let mut admitted = admit(request, vm, new, &orders)?;
    if with_memory {
        // The saved memory must be readable where the VM starts. A stopped VM may have no CPUs and
        // memory reserved, so `admit` may have moved it to another node.
        let placed = vm_after(request, &admitted.txn, vm)?;
        memory::require_readable(request.state, &mut admitted.txn, &project, &snapshot, &placed)?;
    }

    // The commit fails if the snapshot's deletion or a conflicting activity begins meanwhile.
    require_unchanged(&mut admitted.txn, Some(project.uid), &snapshot);
    admitted.txn.merge(no_conflict);
    Ok(admitted)
}

/// The VM's spec at the recovery point of a snapshot, with the present names of what it refers to.
pub(crate) fn spec_at_point(
    request: &Request<'_>,
    vm: &Object<Vm>,
    snapshot: &Object<Snapshot>,
) -> Result<VmSpec> {
    let mut data = snapshot.status.data.clone().unwrap_or_default();
    if let Some(hardware) = &mut data.hardware {
        update_references(request, snapshot, vm, hardware)?;
    }

    let mut spec = data.spec_at_point(&vm.spec)?;
    take_settings_of_point(request, snapshot, &mut spec)?;
    Ok(spec)
}

/// Does nothing unless the snapshot was taken of a standby.
fn take_settings_of_point(
    request: &Request<'_>,
    snapshot: &Object<Snapshot>,
    spec: &mut VmSpec,
) -> Result<()> {
    let snapshot_key = key::object::<Snapshot>(request.scope::<Snapshot>(), snapshot.name());
    if let Some(saved) = object::section(request.state, &snapshot_key, POINT_SETTINGS)? {
        spec.take_settings_of_point(saved);
    }
    Ok(())
}

/// Gives a new VM generation ID to a VM that has no guest, and whose disks go back in time.
pub(crate) fn renew_generation_id(
    request: &Request<'_>,
    txn: &mut Txn,
    vm: &Object<Vm>,
) -> Result<()> {
    if version::active(request.state.state()) < version::HARDWARE_VERSIONS {
        return Ok(());
    }
    let vm_key = key::object::<Vm>(request.scope::<Vm>(), vm.name());
    object::put_section(txn, request.state, &vm_key, ROLLED_BACK_AT, &request.now, Vec::new())
}

/// Refuses other hardware for a live guest whose restore is being checked. That restore would
/// fail after the guest was stopped, or would be undone together with this change.
pub(super) fn check_update(
    state: &StateSnapshot,
    old: &Object<Vm>,
    new: &Object<Vm>,
) -> Result<()> {
    if is_live(old) && old.spec.hardware() != new.spec.hardware() {
        Subject::vm(state, old)?.check_no(Activity::SnapshotRestore)?;
    }
    Ok(())
}

/// Ends a snapshot restore that has changed the spec of a running VM, by clearing the earlier spec
/// that was saved in `before_restore`. If the restore has failed and the old guest still runs, the
/// VM first returns to that spec.
///
/// Returns `None` if there is no such restore, or its node has not finished it.
pub(super) fn plan(state: &StateSnapshot, vm: &Object<Vm>, now: Time) -> Result<Option<Txn>> {
    let orders = &vm.status.orders;
    let Some(before) = &orders.before_restore else { return Ok(None) };
    let Some(runtime) = &vm.status.runtime else { return Ok(None) };
    if runtime.done.restore < orders.restore {
        return Ok(None);
    }

    let project = ProjectRef::of(state, vm)?;
    let mut txn = Txn::new();
    if is_live(vm) && runtime.has_failed_restore() {
        let mut undone = vm.clone();
        undone.spec.cdroms.clone_from(&before.hardware.cdroms);
        undone.spec.revert_to(&before.hardware);
        // A restore only ever sets `Running`. Any other state is the user's own request, and stays.
        if vm.spec.run == Run::Running {
            undone.spec.run = before.desired_state;
        }

        let owner = object::expect::<Project>(state, None, project.name.as_str())?;
        // A request needs a UID generator, but an update never calls it.
        let mut no_uid = Uuid::nil;
        let mut request = Request::for_controller(CONTROL, state, now, &owner, &mut no_uid);

        // If admission, the quotas (`finalize`) or a dry run of the commit (`after`) refuse the old
        // spec, the snapshot's spec stays, like any other pending change of a live VM. `finalize`
        // gets a copy, because it runs on the returned transaction later and must not count it
        // against the quotas twice.
        if let Ok(admitted) = update_spec(&mut request, vm, undone, HotplugLimits::AsGiven, None)
            && finalize(state, &mut admitted.txn.clone(), now).is_ok()
            && state.after(&admitted.txn).is_ok()
        {
            txn = admitted.txn;
        }
    }

    let vm_key = key::object::<Vm>(Some(project.uid), vm.name());
    let orders = RequestCounters { before_restore: None, ..orders.clone() };
    // All request counters are written back, which would otherwise erase a concurrent request.
    require_unchanged_record(&mut txn, state, &key::section(&vm_key, ORDERS));
    replace_orders(&mut txn, state, &vm_key, &orders)?;
    Ok(Some(txn))
}

/// Stores the orders in place of any that an update of the spec has put into the transaction.
fn replace_orders(
    txn: &mut Txn,
    state: &StateSnapshot,
    vm_key: &str,
    orders: &RequestCounters,
) -> Result<()> {
    let orders_key = key::section(vm_key, ORDERS);
    txn.puts.retain(|put| put.key.as_str() != orders_key);
    object::put_section(txn, state, vm_key, ORDERS, orders, Vec::new())
}

/// Updates the hardware in a snapshot to the current names of its networks, ISO images and security
/// groups. Its NICs get the VM's current security groups, forwarded ports and limits, so that a
/// restore does not reopen access that was closed after the snapshot.
///
/// Fails if one of those objects was deleted and another one, its replacement, now has its name,
/// because the guest would get an unrelated object. A replacement is accepted only if the VM uses
/// it already.
fn update_references(
    request: &Request<'_>,
    snapshot: &Object<Snapshot>,
    vm: &Object<Vm>,
    hardware: &mut Hardware,
) -> Result<()> {
    let project = request.project_ref()?.uid;
    let snapshot_key = key::object::<Snapshot>(Some(project), snapshot.name());
    let mut references =
        RecordedTargets::read(request.state, project, &snapshot_key, recorded::SECTION)?;
    // This also collects the replacements that it finds in `references.replacements`.
    references.update_devices(&mut hardware.nics, &mut hardware.cdroms)?;
    // A recovery point has its own rules, because the later ones are from a source that is distrusted.
    if snapshot.status.point().is_none() {
        keep_network_rules(&mut hardware.nics, vm.spec.nics.as_deref().unwrap_or_default());
    }

    // Only replacements that the restored spec refers to matter. A NIC that has just been given the
    // VM's current security groups no longer refers to those in the snapshot.
    let mut restored = vm.spec.clone();
    restored.cdroms.clone_from(&hardware.cdroms);
    restored.revert_to(hardware);
    let needed = RecordedTargets::of_spec(request.state, project, &restored)?.targets;
    references.replacements.retain(|replacement| needed.contains(replacement));

    let in_use = RecordedTargets::of_vm(request.state, project, vm)?.targets;
    let Some(replacement) =
        references.replacements.iter().find(|replacement| !in_use.contains(replacement))
    else {
        return Ok(());
    };
    let message =
        format!("{} was replaced after snapshot \"{}\"", display_ref(replacement), snapshot.name());
    Err(Error::conflict(message).hint("add the new one to the VM first, or restore only the disks"))
}

/// Gives the snapshot's NICs today's rules, so that a restore opens nothing that was closed since.
fn keep_network_rules(saved: &mut [Nic], current: &[Nic]) {
    let mut remaining: Vec<(usize, &Nic)> = current.iter().enumerate().collect();
    let mut replaced = Vec::new();
    for (position, nic) in saved.iter_mut().enumerate() {
        let same_device = remaining.iter().position(|(at, today)| {
            today.device_index_at(*at) == nic.device_index_at(position)
                && today.network == nic.network
                && today.mac == nic.mac
        });
        match same_device {
            Some(index) => copy_rules(remaining.remove(index).1, nic),
            None => replaced.push(nic),
        }
    }

    // A NIC that was removed and added again may have another device index.
    let mut unmatched: Vec<&Nic> = remaining.into_iter().map(|(_, nic)| nic).collect();
    let mut changed = Vec::new();
    for nic in replaced {
        let is_same_nic = |today: &&Nic| today.network == nic.network && today.mac == nic.mac;
        match unmatched.iter().position(is_same_nic) {
            Some(index) => copy_rules(unmatched.remove(index), nic),
            None => changed.push(nic),
        }
    }

    // The NICs whose network or MAC address has changed are paired in their order.
    let is_restricted = |nic: &Nic| !nic.security_groups.is_empty() || nic.link_down;
    let mut unmatched = unmatched.into_iter();
    for nic in changed {
        match unmatched.next() {
            // Admission refuses the restore if the old network cannot apply these rules.
            Some(today) if today.network == nic.network || is_restricted(today) => {
                copy_rules(today, nic);
            }
            _ => nic.ports.clear(),
        }
    }
}

fn copy_rules(from: &Nic, to: &mut Nic) {
    to.security_groups.clone_from(&from.security_groups);
    to.ports.clone_from(&from.ports);
    to.allowed_addresses.clone_from(&from.allowed_addresses);
    to.bandwidth_mbps = from.bandwidth_mbps;
    to.link_down |= from.link_down;
}

/// Finds the snapshot that a restore request names. Fails if it is not ready, or if the VM is not
/// stopped and the request does not allow stopping it.
fn find_snapshot(
    request: &Request<'_>,
    vm: &Object<Vm>,
    body: &RestoreRequest,
) -> Result<Object<Snapshot>> {
    let project = request.project_ref()?;
    let name = format!("{}.{}", vm.name(), body.snapshot);
    let snapshot = volume_copy::snapshot_of_vm(request.state, &project, vm, &name)?;
    let snapshot = snapshot.ok_or_else(|| Error::not_found("snapshot", &name).at("snapshot"))?;

    if snapshot.status.state != SnapshotState::Ready {
        let message = format!("snapshot \"{name}\" is not ready");
        return Err(Error::conflict(message).at("snapshot"));
    }

    if !is_stopped(vm) && !body.stop {
        let reason = match vm.status.state {
            VmState::Running => "is running",
            VmState::Paused => "is paused",
            _ => "is not stopped",
        };
        return Err(
            state_error(vm, reason).hint("stop it first, or let the restore stop it (CLI: --stop)")
        );
    }
    Ok(snapshot)
}

fn missing_part_error(snapshot: &Object<Snapshot>, part: &str) -> Error {
    let message = format!("snapshot \"{}\" does not include the VM's {part}", snapshot.name());
    Error::conflict(message).at(part)
}

/// Returns the hardware with which a guest resumes from the snapshot's saved memory.
///
/// That memory caches what the disks held. So this fails unless the VM has the same disks in the
/// same order, and the snapshot restores all of them.
fn saved_guest(
    snapshot: &Object<Snapshot>,
    data: &SnapshotData,
    vm: &Object<Vm>,
) -> Result<Hardware> {
    let saved = match data.hardware.as_deref() {
        Some(hardware) if data.memory.is_some() => hardware,
        _ => return Err(missing_part_error(snapshot, "memory")),
    };

    // Volume names are looked up in `data.volumes`, which follows renames. Those in `saved.disks`
    // do not, which is also why the result has the VM's current disks.
    let is_same = |(index, disk): (usize, &Disk)| {
        let saved_disk = &saved.disks[index];
        disk.name == saved_disk.name
            && disk.bus == saved_disk.bus
            && disk.volume.as_ref().is_some_and(|volume| data.volumes.contains(volume))
    };
    let disks = &vm.spec.disks;
    // The lengths are compared first, because `is_same` indexes `saved.disks`.
    if disks.len() == saved.disks.len() && disks.iter().enumerate().all(is_same) {
        return Ok(Hardware { disks: disks.clone(), ..saved.clone() });
    }

    let message =
        format!("the disks of VM \"{}\" are not those that its saved memory expects", vm.name());
    let hint = "detach the disks that were added, or restore only the disks (CLI: --no-memory)";
    Err(Error::conflict(message).at("memory").hint(hint))
}

/// Stores the restore's spec and orders, and starts its task. A changed spec passes the same
/// checks, quotas and reservations as an update.
fn admit(
    request: &mut Request<'_>,
    old: &Object<Vm>,
    new: Object<Vm>,
    orders: &RequestCounters,
) -> Result<Admitted> {
    let order = orders.restore;
    if new.spec == old.spec {
        return admit_action(request, Txn::new(), old, new, orders, Action::Restore, order);
    }

    let updated =
        update_spec(request, old, new, HotplugLimits::AsGiven, None).map_err(|error| {
            let message = format!("the snapshot's hardware cannot be restored: {}", error.message);
            Error { message, field: None, ..error }
        })?;
    let mut txn = updated.txn;

    let vm_key = key::object::<Vm>(Some(request.project_ref()?.uid), old.name());
    replace_orders(&mut txn, request.state, &vm_key, orders)?;

    let new = vm_after(request, &txn, old)?;
    start_task(request, txn, &new, Action::Restore, order)
}

/// The VM as it is after `txn`.
fn vm_after(request: &Request<'_>, txn: &Txn, vm: &Object<Vm>) -> Result<Object<Vm>> {
    let after = request.state.after(txn).map_err(|error| commit_error(&error))?;
    object::expect(&after, Some(request.project_ref()?.uid), vm.name())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_restore_opens_nothing_that_was_closed_since() {
        let nics = |list| serde_json::from_value::<Vec<Nic>>(list).unwrap();
        let mut saved = nics(json!([
            {"network": "removed", "security_groups": ["old"], "ports": [{"host": 80, "guest": 80}]},
            {"network": "app", "ports": [{"host": 2222, "guest": 22}]},
        ]));

        let today = json!({"network": "app", "security_groups": ["https"], "link_down": true});
        keep_network_rules(&mut saved, &nics(json!([today])));
        assert_eq!(saved, nics(json!([{"network": "removed", "security_groups": ["old"]}, today])));
    }
}
