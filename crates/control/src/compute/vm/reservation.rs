//! A placed VM's reservation of CPUs and memory: it is resized with the spec, released when the VM
//! has stopped, and taken again when it starts.
//!
//! A VM that has released its reservation keeps its node and its host devices. Its node starts no
//! guest for it, so a request that sets `spec.run` without taking the reservation only waits for
//! the planner to take it.

use novacron_model::compute::vm::{Placement, Run, VmSpec, VmState};
use novacron_model::{Code, Error, Name, Node, Object, Result, Time, Vm, key};
use novacron_store::{Snapshot, Txn, object};

use super::{PLACEMENT, devices, hardware, is_live, migrate};
use crate::admission::{ProjectRef, require_unchanged, require_unchanged_record};
use crate::cluster::settings;
use crate::compute::capacity::{self, VmAllocation};
use crate::compute::scheduler;
use crate::plan::Plan;

/// Whether the VM must hold its CPUs and memory.
pub(crate) fn is_required(state: &Snapshot, vm: &Object<Vm>) -> bool {
    let is_stopped_by_drain = vm.status.away.as_ref().is_some_and(|away| away.stopped);
    vm.spec.run != Run::Stopped
        || vm.spec.reserve_when_stopped
        || is_live(vm)
        || is_stopped_by_drain
        || settings::read(state).reserve_stopped_vms
}

pub(super) fn is_released(vm: &Object<Vm>) -> bool {
    vm.status.placement.as_ref().is_some_and(|placement| placement.released)
}

/// Whether the VM has a reservation that it does not need, and its node has confirmed the stop.
pub(crate) fn is_due_for_release(state: &Snapshot, vm: &Object<Vm>) -> bool {
    let has_stopped = vm.status.runtime.as_ref().is_some_and(|runtime| {
        matches!(runtime.state, VmState::Stopped | VmState::Failed)
            && !runtime.has_guest()
            && runtime.observed_generation >= vm.meta.generation
    });
    has_stopped
        && super::node(vm).is_some()
        && vm.status.migration.is_none()
        && !is_released(vm)
        && !is_required(state, vm)
}

/// Releases or takes the reservation, if either is due. If the VM fits nowhere, the plan has only
/// the time of the next attempt.
pub(super) fn plan(state: &Snapshot, vm: &Object<Vm>, now: Time) -> Result<Plan> {
    let is_missing = is_released(vm) && vm.status.migration.is_none() && is_required(state, vm);
    if !is_missing && !is_due_for_release(state, vm) {
        return Ok(Plan::default());
    }

    let project = ProjectRef::of(state, vm)?;
    let mut txn = Txn { frees: !is_missing, ..Txn::new() };
    require_unchanged(&mut txn, Some(project.uid), vm);
    require_unchanged_record(&mut txn, state, settings::KEY);

    let changed = if is_missing {
        acquire(state, &mut txn, &project, vm, now)
    } else {
        resize(state, &mut txn, &project, vm)
    };
    match changed {
        Ok(()) => Ok(Plan::commit(txn)),
        Err(_) => Ok(Plan::wake(scheduler::next_retry(now))),
    }
}

/// Reserves CPUs and memory again for a VM that released them when it stopped, if its new spec
/// needs them: on its own node or, for a start, on any node that can reach its disks. `vm` has the
/// new spec and the stored status.
pub(super) fn acquire(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    vm: &Object<Vm>,
    now: Time,
) -> Result<()> {
    let needs_cpus_and_memory = is_required(state, vm);
    if !needs_cpus_and_memory {
        return Ok(());
    }

    // The planner may concurrently release the reservation, or place the VM without one. This
    // commit must then fail, or the VM could start with nothing reserved. The precondition
    // therefore precedes the early return.
    let vm_key = key::object::<Vm>(Some(project.uid), vm.name());
    require_unchanged_record(txn, state, &key::section(&vm_key, PLACEMENT));
    if !is_released(vm) {
        return Ok(());
    }

    // A VM whose node was removed gets its reservation with its next node.
    let is_removed = |node: &Name| state.get(&key::object::<Node>(None, node.as_str())).is_none();
    if super::node(vm).is_some_and(is_removed) {
        return Ok(());
    }

    // The VM is still placed on its node, with no CPUs or memory. Resizing that allocation to the
    // spec reserves them there.
    match resize(state, txn, project, vm) {
        // A failed `resize` has left `txn` unchanged, so another node can be tried.
        Err(error) if error.code == Code::Exhausted && vm.spec.run != Run::Stopped => {
            let moved = migrate::place_on_other_node(state, project, vm, now)?;
            txn.merge(moved.map_err(|why_not_moved| cannot_start(vm, &error, &why_not_moved))?);
            Ok(())
        }
        reserved => reserved,
    }
}

fn cannot_start(vm: &Object<Vm>, cause: &Error, why_not_moved: &str) -> Error {
    let name = vm.name();
    let hint =
        format!("stop another VM, or make this one smaller; it cannot move: {why_not_moved}");
    Error::new(Code::Exhausted, format!("VM \"{name}\" cannot start: {}", cause.message)).hint(hint)
}

/// Sets the allocation of a placed VM to what its spec needs on its node. A running guest's
/// allocation only grows. `vm` has the new spec and the stored status. A failure leaves `txn`
/// unchanged.
pub(super) fn resize(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    vm: &Object<Vm>,
) -> Result<()> {
    resize_from(state, txn, project, vm, &vm.spec)
}

/// Sets a VM's allocation of CPUs, memory and host devices on its node to what `spec` needs. `old`
/// is the stored VM. If the VM does not fit, this fails before it has changed `txn`.
pub(super) fn resize_from(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    old: &Object<Vm>,
    spec: &VmSpec,
) -> Result<()> {
    // A VM without a node gets its allocation when the scheduler places it.
    let Some(placement) = &old.status.placement else { return Ok(()) };
    let Some(name) = &placement.node else { return Ok(()) };
    let node = object::expect::<Node>(state, None, name.as_str())?;

    // A stopped VM normally needs no CPUs and memory, but it keeps those that it has until its node
    // has confirmed the stop.
    let new = Object { spec: spec.clone(), ..old.clone() };
    let cannot_release_yet = || !is_released(old) && !is_due_for_release(state, old);
    let needs_cpus_and_memory = is_required(state, &new) || cannot_release_yet();
    let mut allocation = if needs_cpus_and_memory {
        allocation_on(state, &node, old, spec, placement)?
    } else {
        VmAllocation::released()
    };

    // A VM that releases its CPUs and memory keeps its host devices. That release must succeed even
    // if a device has vanished, so it chooses devices again only if the spec changes them.
    allocation.devices = if needs_cpus_and_memory || old.spec.devices != spec.devices {
        devices::reserve(state, &node, placement, spec)?
    } else {
        placement.devices.clone()
    };

    require_unchanged(txn, None, &node);
    let vm_key = key::object::<Vm>(Some(project.uid), old.name());
    require_unchanged_record(txn, state, &key::section(&vm_key, PLACEMENT));
    // The allocation depends on the guest's reported state and size, so the commit must fail if the
    // node reports meanwhile, for example that a guest has started with the old, larger spec.
    require_unchanged_record(txn, state, &key::section(&vm_key, "runtime"));

    txn.counters.extend(capacity::resize(&node, placement, &allocation));
    let mut placement = placement.clone();
    allocation.write_to(&mut placement);
    let rows = scheduler::placement_rows(state, &vm_key);
    object::put_section(txn, state, &vm_key, PLACEMENT, &placement, rows)
}

/// Computes the CPUs and memory that the VM needs with `spec` on its current node, in place of
/// those in `placement`. Fails if they do not fit. It reserves nothing.
fn allocation_on(
    state: &Snapshot,
    node: &Object<Node>,
    vm: &Object<Vm>,
    spec: &VmSpec,
    placement: &Placement,
) -> Result<VmAllocation> {
    let name = node.name();
    let Some(total) = capacity::allocatable_on(node) else {
        return Err(Error::unavailable(format!("node \"{name}\" has not reported yet")));
    };
    let no_memory = || capacity::exhausted(&format!("memory/{name}")).at("spec.memory");

    // A running guest may be larger than `spec`, and then its present size counts.
    let resources = hardware::required_resources(vm, spec);
    // This adds QEMU's memory overhead, and counts a pinned vCPU as a whole physical CPU.
    let size = capacity::charged_size(node, &resources);

    // Only growth is checked, so that a VM can shrink on a node that is over its capacity.
    let allocated = capacity::allocated(state, name);
    let others_memory = allocated.memory.0.saturating_sub(placement.memory.0);
    if size.memory > placement.memory && others_memory + size.memory.0 > total.memory.0 {
        return Err(no_memory());
    }
    let others_cpu = allocated.cpu.0.saturating_sub(placement.cpu.0);
    if size.cpu > placement.cpu && others_cpu + size.cpu.0 > total.cpu.0 {
        return Err(capacity::exhausted(&format!("cpu/{name}")).at("spec.cpus"));
    }

    // The node's totals suffice, but the VM must also fit into its NUMA cells.
    let allocation = capacity::reallocate(state, node, &resources, placement, is_live(vm));
    let allocation = allocation.map_err(|misfit| {
        let error = capacity::numa_misfit_error(name, misfit);
        let hint = "a running VM can grow only within its NUMA cells; stop it first";
        if is_live(vm) { error.hint(hint) } else { error }
    })?;

    // The total includes the node's free huge pages, which a VM on ordinary pages cannot use.
    if capacity::fits_page_size(state, node, placement, &allocation) {
        Ok(allocation)
    } else {
        Err(no_memory())
    }
}
