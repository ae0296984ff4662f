//! A VM's virtual hardware: validation, the index rows for the resources it uses, and the resources
//! that a running guest still holds from its previous configuration.

use std::collections::BTreeSet;

use novacron_model::compute::vm::{Hardware, StartedChange, VmSpec};
use novacron_model::storage::image::ImageKind;
use novacron_model::{Bytes, Error, Image, Node, Object, Result, Vm, key};
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use super::ports::{Claimant, add_row};
use super::{PLACEMENT, disks, is_live, is_stopped, mac, ports, static_address};
use crate::admission::{ProjectRef, Request, project_row, require_unchanged_record};
use crate::compute::capacity::cells::ResourceRequest;
use crate::compute::{capacity, scheduler};
use crate::index::{self, Row, row};
use crate::reference;

const CDROMS_MAX: usize = 4;
/// The limit that nodes before cluster version 4 enforce.
const DISKS_WITHOUT_HOTPLUG: usize = 16;
const NOTES_BYTES_MAX: usize = 8 << 10;

/// Validates the PCI slots, notes, drives and boot order, as far as that needs only the spec.
pub(super) fn check(spec: &VmSpec) -> Result<()> {
    check_pci_slots(spec)?;
    static_address::check_cloud_init(spec)?;
    if spec.notes.len() > NOTES_BYTES_MAX {
        let message = format!("notes have at most {NOTES_BYTES_MAX} bytes");
        return Err(Error::invalid("spec.notes", message));
    }
    if spec.cdroms.len() > CDROMS_MAX {
        let message = format!("a VM has at most {CDROMS_MAX} CD-ROM drives");
        return Err(Error::invalid("spec.cdroms", message));
    }

    disks::check_names(&spec.disks)?;
    if spec.disks.len() > DISKS_WITHOUT_HOTPLUG && !spec.supports_hotplug() {
        let message = format!("a VM without max_cpus has at most {DISKS_WITHOUT_HOTPLUG} disks");
        return Err(Error::invalid("spec.disks", message).hint(
            "set its maximum CPUs (CLI: --max-cpus) to give it the current virtual hardware, then \
             restart it",
        ));
    }

    let drives = drive_names(spec)?;
    check_boot_order(&spec.boot, &drives)
}

/// The names of all disks and CD-ROM drives. Fails if a CD-ROM drive's name is too long or taken.
fn drive_names(spec: &VmSpec) -> Result<BTreeSet<&str>> {
    let mut names: BTreeSet<&str> = spec.disks.iter().map(|disk| disk.name.as_str()).collect();
    for (n, cdrom) in spec.cdroms.iter().enumerate() {
        if cdrom.name.as_str().len() > disks::NAME_BYTES_MAX {
            let message =
                format!("the name of a drive has at most {} characters", disks::NAME_BYTES_MAX);
            return Err(Error::invalid(format!("spec.cdroms[{n}].name"), message));
        }
        if !names.insert(cdrom.name.as_str()) {
            let message = format!("two drives are named \"{}\"", cdrom.name);
            return Err(Error::invalid(format!("spec.cdroms[{n}].name"), message));
        }
    }
    Ok(names)
}

fn check_boot_order(boot: &[String], drives: &BTreeSet<&str>) -> Result<()> {
    let mut seen = BTreeSet::new();
    for (n, name) in boot.iter().enumerate() {
        let field = format!("spec.boot[{n}]");
        if !drives.contains(name.as_str()) {
            let known: Vec<_> = drives.iter().copied().collect();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            return Err(Error::invalid(field, format!("the VM has no drive \"{name}\""))
                .hint(format!("available drives: {known}")));
        }
        if !seen.insert(name) {
            return Err(Error::invalid(field, format!("\"{name}\" is named twice")));
        }
    }
    Ok(())
}

/// Resolves the objects that a VM's spec refers to, and returns all its index rows except label
/// rows.
///
/// An index row is an entry in one of the store's secondary indexes. A VM's rows let other requests
/// see which images, groups, device classes, networks, MAC addresses and host ports it uses. `txn`
/// gets the preconditions for them, and each NIC without a network gets the default one.
pub(super) fn resolve_references(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    spec: &mut VmSpec,
    claimant: Claimant<'_>,
) -> Result<Vec<Row>> {
    let mut rows = vec![project_row(project)];
    // A missing image is no error here. A request that sets the image resolves it itself, and may
    // create it in the same transaction.
    if let Some(name) = &spec.image
        && let Some(image) = object::get::<Image>(state, Some(project.uid), name.as_str())?
    {
        rows.push(row(index::IMAGE, &image.meta.uid));
    }

    for (n, cdrom) in spec.cdroms.iter().enumerate() {
        let Some(name) = &cdrom.image else { continue };
        let field = format!("spec.cdroms[{n}].image");
        let image = reference::image(state, txn, project, name, &field)?;
        let content = image.status.content.as_ref();
        if content.is_none_or(|content| content.kind != ImageKind::Iso) {
            return Err(Error::invalid(field, format!("image \"{name}\" is not an ISO image"))
                .hint("`novacron image list` shows the kind of each"));
        }
        add_row(&mut rows, row(index::IMAGE, &image.meta.uid));
    }

    for (n, name) in spec.groups.iter().enumerate() {
        let group = reference::group(state, txn, project, name, &format!("spec.groups[{n}]"))?;
        add_row(&mut rows, row(index::GROUP, &group.meta.uid));
    }
    rows.extend(super::devices::rows(state, txn, spec)?);

    let nics = spec.nics.get_or_insert_default();
    for row in ports::resolve_ports(state, txn, project, spec.driver, nics, claimant)? {
        add_row(&mut rows, row);
    }

    // A VM that was restored from a backup with the original's SMBIOS UUID has a row that stops a
    // concurrent restore from taking the same UUID. The spec shows neither whether the VM has that
    // row, nor which MAC addresses it has inherited, so those are copied from the stored rows.
    if let Some(vm_key) = claimant.key {
        for (name, value) in stored_rows(state, vm_key) {
            if name == index::SMBIOS_UUID || name == mac::INHERITED_MAC {
                add_row(&mut rows, (name, value));
            }
        }
    }
    Ok(rows)
}

/// Returns the VM's new index rows if its image, NICs, CD-ROMs, groups or host devices have
/// changed, or `None` to keep the stored rows.
///
/// After such a change, it also gives each NIC of `new` without a network the default one, and adds
/// the rows' preconditions to `txn`. It fails if a reference is invalid, a MAC address or host port
/// is taken, or a CD-ROM image is on another node than the VM.
pub(super) fn changed_rows(
    request: &Request<'_>,
    txn: &mut Txn,
    project: &ProjectRef,
    old: &Object<Vm>,
    new: &mut Object<Vm>,
    original: Option<Uuid>,
) -> Result<Option<Vec<Row>>> {
    let has_same_references = old.spec.nics == new.spec.nics
        && old.spec.cdroms == new.spec.cdroms
        && old.spec.groups == new.spec.groups
        && old.spec.devices == new.spec.devices
        && old.spec.image == new.spec.image;
    if has_same_references {
        return Ok(None);
    }

    let vm_key = key::object::<Vm>(Some(project.uid), old.name());
    let claimant = Claimant { key: Some(&vm_key), original };
    let mut rows = resolve_references(request.state, txn, project, &mut new.spec, claimant)?;
    check_images_on_node(request.state, project, old, &new.spec)?;

    // A running guest may still use its old networks, MAC addresses and host ports, so their rows
    // are kept. `release_unused` drops them once the guest has the new NICs or has stopped.
    // Its old host devices need no rows to stay reserved, because the VM's placement holds them.
    if !is_stopped(old) {
        for (name, value) in stored_rows(request.state, &vm_key) {
            if name == index::NETWORK
                || name == mac::MAC
                || name == index::PORT
                || name == static_address::INDEX
            {
                add_row(&mut rows, (name, value));
            }
        }
    }
    Ok(Some(rows))
}

/// Requires that each CD-ROM image is on the VM's node.
fn check_images_on_node(
    state: &Snapshot,
    project: &ProjectRef,
    old: &Object<Vm>,
    spec: &VmSpec,
) -> Result<()> {
    let Some(node) = super::node(old) else { return Ok(()) };
    for (n, cdrom) in spec.cdroms.iter().enumerate() {
        let Some(name) = &cdrom.image else { continue };
        let image = object::get::<Image>(state, Some(project.uid), name.as_str())?;
        let location = image.and_then(|image| image.status.location);
        if let Some(location) = location.filter(|location| location.node != *node) {
            let message = format!(
                "image \"{name}\" is on node \"{}\", but VM \"{}\" is on node \"{node}\"",
                location.node,
                old.name()
            );
            return Err(Error::conflict(message).at(format!("spec.cdroms[{n}].image")));
        }
    }
    Ok(())
}

/// Releases what only the guest's previous configuration used: host devices once the guest has the
/// spec's devices, ports and networks once it has the spec's NICs, and node capacity once it has
/// both the spec's NICs and its size.
///
/// Returns the first release that is due, and leaves the others to the planner's next run. A VM
/// without a running guest always counts as matching its spec.
pub(super) fn release_unused(
    state: &Snapshot,
    vm_key: &str,
    vm: &Object<Vm>,
) -> Result<Option<Txn>> {
    if guest_matches(vm, |actual, wanted| actual.devices == wanted.devices)
        && let Some(txn) = super::devices::release_unused(state, vm_key, vm)?
    {
        return Ok(Some(txn));
    }

    // Ports, networks and MAC addresses are held by the VM's index rows. The rows are rebuilt from
    // the spec below, which would free those that the guest's old NICs still use.
    if !guest_matches(vm, |actual, wanted| actual.nics == wanted.nics) {
        return Ok(None);
    }

    let project = ProjectRef::of(state, vm)?;
    let mut txn = Txn::new();
    let mut spec = vm.spec.clone();
    let wanted: BTreeSet<Row> =
        resolve_references(state, &mut txn, &project, &mut spec, Claimant::stored(vm_key))?
            .into_iter()
            .collect();
    let stored: BTreeSet<Row> = stored_rows(state, vm_key).into_iter().collect();
    if stored != wanted {
        let rows = Some(wanted.into_iter().collect());
        // The VM is written back unchanged, to replace only its index rows.
        crate::admission::rewrite(&mut txn, state, Some(project.uid), vm, vm, rows)?;
        return Ok(Some(txn));
    }

    let same_size = |actual: &Hardware, wanted: &Hardware| {
        actual.cpus == wanted.cpus && actual.memory == wanted.memory
    };
    if guest_matches(vm, same_size) { correct_allocation(state, vm_key, vm) } else { Ok(None) }
}

/// Whether the guest matches the spec according to `same`, or is not running.
fn guest_matches(vm: &Object<Vm>, same: impl Fn(&Hardware, &Hardware) -> bool) -> bool {
    if !is_live(vm) {
        return true;
    }

    // A guest whose hardware is unknown or changing may still use what it had before.
    let actual = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    let Some(actual) = actual else { return false };
    !actual.is_changing() && !is_resizing(vm) && same(actual, &vm.spec.hardware())
}

/// Corrects an allocation that differs from the spec, usually by shrinking it.
fn correct_allocation(state: &Snapshot, vm_key: &str, vm: &Object<Vm>) -> Result<Option<Txn>> {
    let Some(placement) = &vm.status.placement else { return Ok(None) };
    let Some(name) = &placement.node else { return Ok(None) };
    let Some(node) = object::get::<Node>(state, None, name.as_str())? else { return Ok(None) };

    let resources = ResourceRequest::of(&vm.spec);
    let corrected =
        capacity::corrected_allocation(state, &node, &resources, placement, is_live(vm));
    let Some((allocation, counters)) = corrected else { return Ok(None) };

    let mut txn = Txn { frees: true, counters, ..Txn::new() };
    let project = ProjectRef::of(state, vm)?;
    crate::admission::require_unchanged(&mut txn, Some(project.uid), vm);
    crate::admission::require_unchanged(&mut txn, None, &node);
    require_unchanged_record(&mut txn, state, &key::section(vm_key, PLACEMENT));
    // A guest that starts concurrently may use more.
    require_unchanged_record(&mut txn, state, &key::section(vm_key, "runtime"));

    let mut placement = placement.clone();
    allocation.write_to(&mut placement);
    let rows = scheduler::placement_rows(state, vm_key);
    object::put_section(&mut txn, state, vm_key, PLACEMENT, &placement, rows)?;
    Ok(Some(txn))
}

/// The hardware of the running guest. For a guest started by an older version, assumes the spec's.
pub(super) fn running_hardware(vm: &Object<Vm>) -> Option<Hardware> {
    let runtime = vm.status.runtime.as_ref().filter(|_| is_live(vm))?;
    Some(runtime.hardware.clone().unwrap_or_else(|| vm.spec.hardware()))
}

/// The CPUs and memory that the running guest may have, including an unfinished hot-plug.
pub(super) fn size_in_use(vm: &Object<Vm>) -> Option<(u32, Bytes)> {
    let running = running_hardware(vm)?;
    let is_changing = running.is_changing() || is_resizing(vm);
    let asked = if is_changing { vm.spec.hardware() } else { running.clone() };
    Some((running.cpus.max(asked.cpus), running.memory.max(asked.memory)))
}

/// Whether a resize without hot-plug has started and is neither complete nor refused.
fn is_resizing(vm: &Object<Vm>) -> bool {
    vm.status.runtime.as_ref().is_some_and(|runtime| {
        runtime.begun.contains(&StartedChange::Size {}) && runtime.refused.is_empty()
    })
}

/// The resources needed for this spec while the current guest is still running.
pub(super) fn required_resources(vm: &Object<Vm>, spec: &VmSpec) -> ResourceRequest {
    let requested = ResourceRequest::of(spec);
    let (cpus, memory) = size_in_use(vm).unwrap_or_default();
    ResourceRequest {
        cpus: requested.cpus.max(cpus),
        memory: requested.memory.max(memory),
        ..requested
    }
}

fn stored_rows(state: &Snapshot, vm_key: &str) -> Vec<Row> {
    let label = key::label_index("");
    let rows = state.get(vm_key).map_or_default(|record| record.index.to_vec());
    rows.into_iter().filter(|(name, _)| !name.starts_with(&label)).collect()
}

fn check_pci_slots(spec: &VmSpec) -> Result<()> {
    let nics = spec.nics.as_deref().unwrap_or_default();
    for (number, nic) in nics.iter().enumerate() {
        let Some(slot) = nic.pci_slot else { continue };
        let slots = novacron_model::compute::vm::Nic::PCI_SLOTS;
        let message = if !spec.driver.is_qemu() {
            format!("driver {} does not support PCI slots", spec.driver)
        } else if !slots.contains(&slot) {
            format!("a PCI slot is between {} and {}", slots.start(), slots.end())
        } else if nics[..number].iter().any(|other| other.pci_slot == nic.pci_slot) {
            format!("two NICs have the PCI slot {slot}")
        } else {
            continue;
        };
        return Err(Error::invalid(format!("spec.nics[{number}].pci_slot"), message));
    }
    Ok(())
}
