//! Updates to a VM's spec. Changes are applied to a running guest where possible; the rest stay
//! pending until its next start.

use novacron_model::compute::host_device::requested;
use novacron_model::compute::vm::{DiskBus, Run, VmSpec};
use novacron_model::tenancy::quota::QuotaResource;
use novacron_model::{Error, Object, Result, Vm, Volume, key};
use novacron_store::{Txn, object};
use uuid::Uuid;

use super::{ORDERS, check, ha, hardware, is_live, is_stopped, reservation, snapshot_schedule};
use crate::admission::{Admitted, ProjectRef, Request, check_immutable};
use crate::compute::capacity::cells::ResourceRequest;
use crate::compute::import::{exclusive, lock};
use crate::conflict::{self, Activity, Operation, Subject};
use crate::tenancy::quota;

/// How an update treats `max_cpus` and `max_memory`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HotplugLimits {
    /// Fill in omitted limits, and raise unchanged ones that the VM outgrows.
    Adjust,
    /// Take them as they are, even if absent, to return to a guest's earlier hardware.
    AsGiven,
}

/// Completes the spec of an update, and admits it. A standby's has the UID of its `original`.
pub(super) fn update(
    request: &mut Request<'_>,
    old: &Object<Vm>,
    mut new: Object<Vm>,
    original: Option<Uuid>,
) -> Result<Admitted> {
    crate::compute::profile::assign_to_changed(request.state, &old.spec, &mut new.spec)?;
    super::hardware_version::keep_omitted(&old.spec, &mut new.spec);
    super::nic_identity::assign_to_changed(request, &old.spec, &mut new.spec)?;
    super::machine_type::resolve(request.state, Some(&old.spec), &mut new.spec)?;
    super::unattend::seal(request, Some(&old.spec), &mut new.spec)?;

    super::restore::check_update(request.state, old, &new)?;
    update_spec(request, old, new, HotplugLimits::Adjust, original)
}

/// Validates a changed VM, and builds the transaction that stores it with the reservation, index
/// rows and ports that it needs. `limits` says whether `max_cpus` and `max_memory` are adjusted to
/// the VM's new size.
pub(super) fn update_spec(
    request: &mut Request<'_>,
    old: &Object<Vm>,
    mut new: Object<Vm>,
    limits: HotplugLimits,
    original: Option<Uuid>,
) -> Result<Admitted> {
    if old.spec.driver.is_remote() {
        return super::remote::update(request, old, new);
    }

    let mut txn = conflict::admit_vm(request.state, Operation::UpdateVm, old)?;
    // These two guard imports: a VM that is still being imported must not start, and an imported VM
    // must not run on the network while its source may run.
    lock::check_update(request.state, old, &new)?;
    exclusive::check_update(request.state, old, &new)?;
    check_immutable_except_buses(old, &new)?;
    super::driver::check_spec(&new.spec)?;
    super::version_gate::check(request.state, &new.spec)?;
    super::machine_type::check_node(request.state, old, &new.spec)?;
    new.spec.check_timeouts()?;

    // A container's registry credentials must never be sent to another registry, so the stored ones
    // are kept only if the registry is the same. `container::check` also normalizes the image
    // reference and encrypts a new password.
    new.spec.drop_credentials_of_old_registry(&old.spec);
    let stored_password = old.spec.password_kept_by(&new.spec);
    super::container::check(request, &mut new.spec, stored_password)?;

    check::round_memory(&mut new.spec);
    hardware::check(&new.spec)?;
    snapshot_schedule::check(&new.spec)?;
    check::node_selector(&new.spec)?;

    let project = request.project_ref()?;
    check_read_only_disks(request, &project, old, &new.spec)?;

    // These are checked only when they change, so a pool that can no longer fail over does not
    // block other updates.
    let ha_settings = |spec: &VmSpec| (spec.ha, spec.restart_order, spec.start_delay, spec.tpm);
    if ha_settings(&old.spec) != ha_settings(&new.spec) {
        let no_new_volumes = &[];
        ha::check(request.state, &project, &new.spec, no_new_volumes)?;
    }
    // `check_immutable` lets only a container change its image.
    if old.spec.image != new.spec.image {
        super::container::check_new_image(request, &mut txn, old, &new.spec)?;
    }
    if let Some(cloud_init) = &mut new.spec.cloud_init {
        // This also normalizes the settings and encrypts a new password.
        check::cloud_init(request, cloud_init, old.spec.cloud_init.as_ref())?;
    }

    update_reservation(request, &mut txn, &project, old, &new.spec)?;
    if limits == HotplugLimits::Adjust {
        super::max_size::for_update(request.state, &old.spec, &mut new.spec)?;
    }

    // This validates what the new spec refers to, and gives NICs without a network the default one.
    // `None` keeps the stored index rows.
    let rows = hardware::changed_rows(request, &mut txn, &project, old, &mut new, original)?;
    super::suspend::check_update(request.state, old, &new)?;
    if old.spec.nics != new.spec.nics {
        let nics = new.spec.nics.as_deref().unwrap_or_default();
        super::mac::check_generated(request.state, &mut txn, &project, old, nics)?;

        // A `Port` object is a NIC's attachment to a network. Both the new spec's NICs and the
        // running guest's need theirs, so the new spec is combined with the stored status.
        let changed = Object { spec: new.spec.clone(), ..old.clone() };
        crate::network::port::sync(request.state, &mut txn, &project, &changed)?;
    }

    if old.spec.run != new.spec.run {
        handle_run_change(request, &mut txn, &project, old, &new)?;
    }

    request.put_changed(&mut txn, old, &new, rows)?;
    Ok(Admitted::done(txn))
}

/// Disks come and go only through verbs, but those of a QEMU guest can change their bus in place.
fn check_immutable_except_buses(old: &Object<Vm>, new: &Object<Vm>) -> Result<()> {
    let mut with_old_buses = new.clone();
    with_old_buses.spec.copy_disk_buses(&old.spec.disks);
    check_immutable(old, &with_old_buses)?;

    if old.spec.disks != new.spec.disks && !old.spec.driver.is_qemu() {
        let message = format!("driver {} cannot change the bus of a disk", old.spec.driver);
        return Err(Error::unsupported(message).at("spec.disks"));
    }
    Ok(())
}

/// QEMU refuses to start with a read-only SATA disk, such as an attached backup.
fn check_read_only_disks(
    request: &Request<'_>,
    project: &ProjectRef,
    old: &Object<Vm>,
    spec: &VmSpec,
) -> Result<()> {
    for disk in spec.disks.iter().filter(|disk| !old.spec.disks.contains(disk)) {
        let is_sata = disk.bus.unwrap_or(spec.preset.disk_bus()) == DiskBus::Sata;
        let Some(name) = disk.volume.as_ref().filter(|_| is_sata) else { continue };

        let volume = object::get::<Volume>(request.state, Some(project.uid), name.as_str())?;
        if volume.is_some_and(|volume| volume.status.is_read_only()) {
            let message =
                format!("disk \"{}\" is read-only, and SATA does not support that", disk.name);
            return Err(Error::invalid("spec.disks", message).hint("keep it on the virtio bus"));
        }
    }
    Ok(())
}

/// Updates the CPUs, memory and host devices that are reserved for the VM on its node to match its
/// new `spec`. A stopped VM may have released its CPUs and memory, and then reserves them again if
/// `spec` needs them.
fn update_reservation(
    request: &Request<'_>,
    txn: &mut Txn,
    project: &ProjectRef,
    old: &Object<Vm>,
    spec: &VmSpec,
) -> Result<()> {
    let is_resized = ResourceRequest::of(&old.spec) != ResourceRequest::of(spec)
        || old.spec.devices != spec.devices;
    if is_resized {
        check::size(request.state, spec)?;
        check_quota_shrink(request, old, spec)?;
        check_affinity(old, spec)?;
    }

    let starts = old.spec.run == Run::Stopped && spec.run != Run::Stopped;
    let begins_reserving = spec.reserve_when_stopped && !old.spec.reserve_when_stopped;
    let needs_reservation = starts || begins_reserving;
    // `acquire` takes a released reservation again, at the new size. It cannot resize one that is
    // still held, so that case is left to `resize_from`. Both make the commit fail if the
    // reservation is released concurrently.
    let resizes_held_reservation = !reservation::is_released(old) && is_resized;
    if needs_reservation && !resizes_held_reservation {
        let new = Object { spec: spec.clone(), ..old.clone() };
        return reservation::acquire(request.state, txn, project, &new, request.now);
    }

    if is_resized {
        reservation::resize_from(request.state, txn, project, old, spec)
    } else {
        Ok(())
    }
}

/// Refuses to shrink a VM that is under a quota, unless it is stopped.
///
/// Quotas count specs, so shrinking the spec of a running guest would release quota that is still
/// in use.
pub(super) fn check_quota_shrink(
    request: &Request<'_>,
    old: &Object<Vm>,
    new: &VmSpec,
) -> Result<()> {
    if is_stopped(old) {
        return Ok(());
    }

    // The guest's actual size counts, so a growth that it has not received yet can be taken back. A
    // VM that is about to start has no guest, and its stored spec counts.
    let (cpus, memory) = hardware::size_in_use(old).unwrap_or((old.spec.cpus, old.spec.memory));
    // Devices are compared per class, not in total: if one replaces another and the guest refuses
    // the unplug, both stay reserved.
    let drops_device =
        old.spec.devices.iter().any(|device| requested(&new.devices, &device.class) < device.count);
    let resources = [
        (QuotaResource::Cpus, new.cpus < cpus),
        (QuotaResource::Memory, new.memory < memory),
        (QuotaResource::Devices, drops_device),
    ];

    for (resource, shrinks) in resources {
        if shrinks && quota::is_limited(request.state, old, resource)? {
            let message =
                format!("VM \"{}\" is under a quota and cannot shrink while it runs", old.name());
            return Err(Error::conflict(message)
                .at(format!("spec.{}", resource.as_str()))
                .hint("stop it first"));
        }
    }
    Ok(())
}

/// Rejects changes to NUMA policy and CPU pinning while the guest runs; both are fixed at start.
fn check_affinity(old: &Object<Vm>, new: &VmSpec) -> Result<()> {
    let field = match &old.spec {
        spec if spec.numa != new.numa => "spec.numa",
        spec if spec.pinned != new.pinned => "spec.pinned",
        _ => return Ok(()),
    };
    if !is_live(old) {
        return Ok(());
    }

    let message = format!("{field} cannot change while VM \"{}\" runs", old.name());
    Err(Error::conflict(message).at(field).hint("stop the VM first"))
}

/// Handles a direct write of `spec.run`, which acts like the matching operation without a task.
pub(super) fn handle_run_change(
    request: &Request<'_>,
    txn: &mut Txn,
    project: &ProjectRef,
    old: &Object<Vm>,
    new: &Object<Vm>,
) -> Result<()> {
    if new.spec.run != Run::Stopped {
        let subject = Subject::vm(request.state, old)?;
        for activity in [Activity::Standby, Activity::Handover, Activity::Divergence] {
            subject.require_no(txn, activity).map_err(|error| error.at("spec.run"))?;
        }
    }
    if new.spec.run == Run::Paused && !is_live(old) {
        return Err(Error::invalid("spec.run", "only a running VM can be paused"));
    }

    let mut orders = old.status.orders.clone();
    orders.stop = new.spec.stop_options();
    if orders != old.status.orders {
        let vm_key = key::object::<Vm>(Some(project.uid), old.name());
        object::put_section(txn, request.state, &vm_key, ORDERS, &orders, Vec::new())?;
    }
    Ok(())
}

/// Discards pending changes: resets the spec to the running guest's hardware.
pub fn revert(request: &mut Request<'_>, vm: &Object<Vm>) -> Result<Admitted> {
    let mut new = vm.clone();
    if let Some(running) = hardware::running_hardware(vm) {
        new.spec.revert_to(&running);
        if !running.has_unattend {
            new.spec.unattend = None;
        }
    }

    if new.spec == vm.spec {
        let message = format!("VM \"{}\" has no pending changes", vm.name());
        return Err(Error::conflict(message));
    }
    update_spec(request, vm, new, HotplugLimits::AsGiven, None)
}
