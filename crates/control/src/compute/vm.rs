//! VMs: admission of all lifecycle operations, and the VM planner.
//!
//! `spec.run` is the desired state; restart, reset and restore are commands with sequence numbers.
//! Every operation increments the VM's generation, which shows whether a node's report is newer
//! than the request. A long-running operation creates a task that watches for its goal; nothing
//! here blocks.
//!
//! Forwarded host ports are index rows of the VM: `ADDRESS:PORT/PROTOCOL` (with `*` for a wildcard
//! address) and `any:PORT/PROTOCOL`, so two VMs can never commit the same port. Ports are unique
//! across the cluster.

use novacron_model::compute::vm::{Placement, Run, VmState, firmware_state};
use novacron_model::request::{DeletePreview, Draft};
use novacron_model::{Node, Object, Result, Time, Vm, key};
use novacron_store::{Snapshot, Txn, object};
use serde_json::Value;

use crate::admission::{Admitted, DeleteOptions, Request, Resource};
use crate::compute::scheduler::{self, NodeCache};
use crate::compute::{failover, import, migration};
use crate::plan::Plan;
use crate::storage::pending_image;

mod add_disk;
mod attach;
mod attach_backup;
mod check;
mod clone;
mod container;
mod copy_identity;
mod create;
mod delete;
pub(crate) mod devices;
mod disks;
mod driver;
mod finalise;
mod from_backup;
mod guest_agent;
mod ha;
mod hardware;
pub(crate) mod hardware_version;
mod image_defaults;
mod mac;
pub(crate) mod machine_type;
mod max_size;
mod migrate;
mod nic_identity;
pub mod observed;
pub(crate) mod overrides;
pub(crate) mod ports;
mod power;
mod project_move;
pub mod remote;
mod removed_node;
pub(crate) mod replicas;
pub(crate) mod reservation;
mod restore;
mod snapshot_schedule;
mod standby;
mod static_address;
mod storage_migration;
pub(crate) mod suspend;
mod sync_spec;
pub(crate) mod unattend;
mod update;
mod version_gate;
mod xen;

pub use add_disk::add_disk;
pub use attach::{attach, detach};
pub(crate) use attach_backup::attach_backup;
pub use clone::clone;
pub(crate) use create::create_with_secrets;
pub(crate) use finalise::preview_removal;
pub(crate) use from_backup::create_from_backup;
pub use migrate::migrate;
pub(crate) use migrate::migration_operation;
pub(crate) use nic_identity::assign_indexes as assign_nic_indexes;
pub use power::{pause, reset, restart, resume, start, stop};
pub(crate) use power::{set_run_state, stop_options};
pub use project_move::move_to_project;
pub(crate) use project_move::require_movable;
pub use restore::restore;
pub(crate) use restore::{renew_generation_id, spec_at_point};
pub(crate) use standby::{
    add_standby_disk, arrange_standby_disks, clone_for_test, create_standby, drop_disks,
    grow_standby_disk, power_off, update_standby,
};
pub use suspend::{discard_saved_state, suspend};
pub use update::revert;

/// Status section with the one-shot commands, such as restart and reset.
pub(crate) const ORDERS: &str = "orders";
/// Status section with the VM's node.
pub(crate) const PLACEMENT: &str = "placement";

impl Resource for Vm {
    fn fill_draft(request: &Request<'_>, draft: &mut Value) -> Result<()> {
        super::profile::fill_draft(request.state, draft)?;
        image_defaults::fill(request, draft)
    }

    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        create::create(request, draft)
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        new: Object<Self>,
    ) -> Result<Admitted> {
        update::update(request, old, new, None)
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        options: DeleteOptions,
    ) -> Result<Admitted> {
        delete::delete(request, old, options)
    }

    fn complete(state: &Snapshot, vm: &mut Object<Self>) {
        observed::observe(state, vm);

        let nics = vm.spec.nics.iter().flatten().enumerate();
        let macs = nics.map(|(position, nic)| nic.mac_address(vm.meta.uid, position).to_string());
        vm.status.mac_addresses = macs.collect();

        let ports = crate::network::port::of_vm(state, vm.meta.uid);
        let addresses = ports.iter().flat_map(|port| port.spec.addresses());
        vm.status.addresses = addresses.map(|address| address.to_string()).collect();

        for port in &ports {
            let Some(host_address) = port.spec.host_address else { continue };
            vm.status.host_addresses.push(host_address.to_string());
            let private = port.spec.addresses();
            vm.status.private_addresses.extend(private.iter().map(ToString::to_string));
        }

        if let Some(remote) = &vm.status.remote
            && let Some(info) = &remote.vm
        {
            vm.status.addresses.extend(info.addresses.iter().cloned());
        }

        if let Some(warning) = import::exclusive::warning(state, vm) {
            vm.status.warning = Some(warning);
        } else if vm.status.warning.is_none() {
            vm.status.warning = replicas::failover_warning(state, vm);
        }
    }

    fn preview_delete(state: &Snapshot, vm: &Object<Self>) -> DeletePreview {
        delete::preview(state, vm)
    }
}

/// The VM planner. Handles deletion, migration, guest-initiated state changes, released resources,
/// placement and scheduled snapshots.
///
/// The first step that has a transaction ends the run. The later steps wait for the next run.
pub(crate) fn plan(
    state: &Snapshot,
    vm_key: &str,
    now: Time,
    cache: &mut NodeCache,
) -> Result<Plan> {
    let Some(vm) = object::by_key::<Vm>(state, vm_key)? else { return Ok(Plan::default()) };
    if vm.meta.deleting.is_some() {
        // The plan is empty while the deletion waits for a node or a volume.
        return Ok(finalise::plan(state, vm_key, &vm, now)?.map_or_default(Plan::commit));
    }
    if vm.spec.driver.is_remote() {
        // For a VM on vSphere or Hyper-V, the node that connects to the hypervisor (its gateway)
        // does everything but schedule snapshots.
        return snapshot_schedule::plan(state, vm_key, &vm, now);
    }

    // This comes first, because a paused guest may be waiting for it.
    if let Some(txn) = suspend::plan(state, &vm, now)? {
        return Ok(Plan::commit(txn));
    }

    // `reservation::plan` releases the CPUs and memory of a stopped VM, and reserves them again for
    // a start. It does nothing during a migration, and `port::plan` changes only the network ports,
    // so both can precede the migration's step.
    let reservation_plan = reservation::plan(state, &vm, now)?;
    if reservation_plan.txn.is_some() {
        return Ok(reservation_plan);
    }
    if let Some(txn) = crate::network::port::plan(state, &vm)? {
        return Ok(Plan::commit(txn));
    }

    let ended_evictions = failover::end_evictions(state, vm_key, &vm)?;
    if !ended_evictions.is_empty() {
        return Ok(Plan::commit(ended_evictions));
    }

    // Until a migration ends, none of the later steps may change the VM's spec or placement.
    if let Some(migration) = &vm.status.migration {
        return migration::plan(state, vm_key, &vm, migration, now);
    }
    // The VM does not wait for a removed or fenced node to clean up after an earlier migration.
    if let Some(txn) = migration::drop_lost_cleanup(state, vm_key, &vm) {
        return Ok(Plan::commit(txn));
    }

    // Once the node has finished a snapshot restore, the spec that was saved before it is
    // discarded, or put back if the restore has failed and the old guest still runs.
    if let Some(txn) = restore::plan(state, &vm, now)? {
        return Ok(Plan::commit(txn));
    }
    // `spec.run` follows a guest that has shut itself down, or has failed to stop, pause or resume.
    if let Some(txn) = sync_spec::plan(state, &vm, now)? {
        return Ok(Plan::commit(txn));
    }
    // Volumes, devices and capacity that were removed from the spec are released only once the
    // guest no longer uses them.
    if let Some(txn) = attach::release_detached(state, &vm, now)? {
        return Ok(Plan::commit(txn));
    }
    if let Some(txn) = hardware::release_unused(state, vm_key, &vm)? {
        return Ok(Plan::commit(txn));
    }
    if let Some(txn) = scheduler::sync_index_rows(state, vm_key, &vm)? {
        return Ok(Plan::commit(txn));
    }

    let Some(node) = node(&vm) else {
        // A disk may take its size from an image that has only now been imported.
        if let Some(txn) = pending_image::resolve_pending(state, &vm)? {
            return Ok(Plan::commit(txn));
        }
        return scheduler::plan(state, vm_key, &vm, now, cache);
    };
    if state.get(&key::object::<Node>(None, node.as_str())).is_none() {
        return removed_node::plan(state, vm_key, &vm, node, now, cache);
    }

    // A VM with replicated volumes needs a node with current copies, and may need capacity reserved
    // for a failover.
    let replica_plan = replicas::plan(state, vm_key, &vm, now)?;
    if replica_plan.txn.is_some() {
        return Ok(replica_plan);
    }

    let image_plan = crate::storage::spare_image::plan(state, &vm, node, now)?;
    if image_plan.txn.is_some() {
        return Ok(image_plan);
    }

    // The earlier steps had no transaction, but may have asked for a retry.
    let snapshot_plan = snapshot_schedule::plan(state, vm_key, &vm, now)?;
    let wake_times =
        [snapshot_plan.wake, reservation_plan.wake, replica_plan.wake, image_plan.wake];
    let wake = wake_times.into_iter().flatten().min();
    Ok(Plan { wake, ..snapshot_plan })
}

/// The node's name, once it has one.
pub(crate) fn node(vm: &Object<Vm>) -> Option<&novacron_model::Name> {
    vm.status.placement.as_ref().and_then(|placement| placement.node.as_ref())
}

/// Records why a placed VM cannot run, if that has changed.
pub(crate) fn put_placement_reason(
    txn: &mut Txn,
    state: &Snapshot,
    vm_key: &str,
    vm: &Object<Vm>,
    reason: Option<String>,
) -> Result<()> {
    let mut placement = vm.status.placement.clone().unwrap_or_default();
    if placement.reason == reason {
        return Ok(());
    }

    placement.reason = reason;
    replace_placement(txn, state, vm_key, &placement)
}

/// Rewrites a VM's placement with its index rows as they are, provided that it is unchanged.
pub(crate) fn replace_placement(
    txn: &mut Txn,
    state: &Snapshot,
    vm_key: &str,
    placement: &Placement,
) -> Result<()> {
    let section = key::section(vm_key, PLACEMENT);
    let rows = state.get(&section).map_or_default(|record| record.index.to_vec());
    crate::admission::require_unchanged_record(txn, state, &section);
    object::put_section(txn, state, vm_key, PLACEMENT, placement, rows)?;
    Ok(())
}

/// Whether another node can continue with the VM's UEFI variables and TPM state: the store has a
/// copy, or no guest has created any yet.
pub(crate) fn firmware_can_move(state: &Snapshot, vm: &Object<Vm>) -> Result<bool> {
    let project = crate::admission::ProjectRef::of(state, vm)?;
    let vm_key = key::object::<Vm>(Some(project.uid), vm.name());
    let saved = state.get(&key::section(&vm_key, firmware_state::SECTION));
    Ok(saved.is_some() || vm.status.runtime.as_ref().is_none_or(|runtime| runtime.epoch == 0))
}

/// Whether a guest process may exist.
pub(crate) fn is_live(vm: &Object<Vm>) -> bool {
    let state = vm.status.runtime.as_ref().map(|runtime| runtime.state);
    matches!(
        state,
        Some(VmState::Starting | VmState::Running | VmState::Paused | VmState::Stopping)
    )
}

/// Whether no guest process exists and none should be started.
pub(crate) fn is_stopped(vm: &Object<Vm>) -> bool {
    vm.spec.run == Run::Stopped && !is_live(vm)
}

/// Rewrites the spec record with a higher generation, whether or not the spec differs.
pub(crate) fn put_spec(
    txn: &mut Txn,
    state: &Snapshot,
    old: &Object<Vm>,
    mut new: Object<Vm>,
    rows: Option<Vec<crate::index::Row>>,
) -> Result<Object<Vm>> {
    standby::check_journal_name(old, &new)?;

    let project = crate::admission::ProjectRef::of(state, old)?;
    new.meta.generation = old.meta.generation + 1;
    crate::admission::rewrite(txn, state, Some(project.uid), old, &new, rows)?;
    Ok(new)
}
