//! Keeps an imported VM and its source from being on a network at the same time. They have the same
//! MAC and IP addresses.

use novacron_model::compute::bulk_import::{ImportBoot, ImportLock};
use novacron_model::compute::hypervisor::discovered::object_name;
use novacron_model::compute::hypervisor::inventory::{PowerState, VmInfo};
use novacron_model::compute::hypervisor::source::ImportSource;
use novacron_model::compute::vm::{Run, VmSpec};
use novacron_model::{DiscoveredVm, Error, Object, Result, Vm, key};
use novacron_store::{ReadExt, Snapshot, object};
use serde_json::Value;

use super::bulk::is_changing_over;
use crate::admission::ProjectRef;
use crate::compute::vm;

/// The source as its hypervisor last reported it; `None` if it no longer exists.
pub(super) fn find_source(state: &Snapshot, source: &ImportSource) -> Result<Option<VmInfo>> {
    let name = object_name(source.hypervisor.as_str(), &source.id);
    let found =
        object::get::<DiscoveredVm>(state, None, &name)?.map(|discovered| discovered.spec.vm);
    // The hypervisor may have reused the ID for another VM.
    Ok(found.filter(|info| info.uuid == source.uuid))
}

/// The VMs of all projects that were imported from the VM with this UUID.
fn copies_of(state: &Snapshot, uuid: &str) -> Result<Vec<Object<Vm>>> {
    let mut copies = Vec::new();
    for vm_key in object::keys::<Vm>(state, None) {
        // Only a copy has to be decodable.
        let Some(record) = state.read::<Value>(vm_key.as_str())? else { continue };
        if record["spec"]["import_source"]["uuid"] == uuid {
            copies.extend(object::by_key::<Vm>(state, vm_key.as_str())?);
        }
    }
    Ok(copies)
}

fn has_connected_nic(spec: &VmSpec) -> bool {
    spec.nics.iter().flatten().any(|nic| !nic.link_down)
}

/// Checks a change of the spec that starts a VM or connects it.
pub(crate) fn check_update(state: &Snapshot, old: &Object<Vm>, new: &Object<Vm>) -> Result<()> {
    let connects = !has_connected_nic(&old.spec) && has_connected_nic(&new.spec);
    if old.spec.run != new.spec.run || connects { check_start(state, new) } else { Ok(()) }
}

/// Checks a VM that is about to run with this spec.
pub(crate) fn check_start(state: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    if vm.spec.run != Run::Running {
        return Ok(());
    }

    // A VM on a remote hypervisor can be a source, and any other VM can be a copy.
    if let Some(remote) = vm.status.remote.as_ref().and_then(|remote| remote.vm.as_ref()) {
        return check_copies_stopped(state, vm, remote);
    }

    let Some(source) = running_source(state, vm)? else { return Ok(()) };
    let name = vm.name();
    let message = format!("VM \"{name}\" cannot be connected while its source {source} may run");
    Err(Error::conflict(message).hint(format!(
        "shut the source down, or disconnect this VM's NICs; to run both anyway, make this VM \
         forget its source (CLI: `novacron set {name} --forget-source`)"
    )))
}

/// Refuses to start a source while one of its copies is, or is about to be, on a network.
fn check_copies_stopped(state: &Snapshot, source: &Object<Vm>, info: &VmInfo) -> Result<()> {
    let copies = copies_of(state, &info.uuid)?;
    for copy in &copies {
        if is_changing_over(state, copy)? {
            let message = format!("VM \"{}\" is being cut over or rolled back", source.name());
            return Err(Error::conflict(message).hint("roll its import back to start it"));
        }
    }

    let is_connected = |copy: &Object<Vm>| {
        // A test boots the copy with disconnected NICs, whatever its spec says.
        let boot = copy.status.import.as_ref().map(|lock| lock.boot);
        let is_tested = matches!(boot, Some(ImportBoot::Test | ImportBoot::TestUnconverted));
        !is_tested && !vm::is_stopped(copy) && has_connected_nic(&copy.spec)
    };
    if !copies.iter().any(is_connected) {
        return Ok(());
    }
    let message = format!("VM \"{}\" has been imported, and its copy is running", source.name());
    Err(Error::conflict(message).hint("stop the copy first"))
}

/// Says so if someone has started the source of a connected VM on its hypervisor.
pub(crate) fn warning(state: &Snapshot, vm: &Object<Vm>) -> Option<String> {
    if !vm::is_live(vm) {
        return None;
    }

    let source = running_source(state, vm).for_display()?;
    Some(format!("its source {source} may be running too, with the same addresses"))
}

/// Describes the source of a VM with a connected NIC, unless that source is off.
fn running_source(state: &Snapshot, vm: &Object<Vm>) -> Result<Option<String>> {
    let Some(source) = &vm.spec.import_source else { return Ok(None) };
    if !has_connected_nic(&vm.spec) {
        return Ok(None);
    }

    // The plan that locks a copy asks the hypervisor itself, because the inventory lags. The lock
    // is read from the store, because the plan removes it from the `vm` that it submits.
    let project = ProjectRef::of(state, vm)?;
    let lock = key::section(&key::object::<Vm>(Some(project.uid), vm.name()), ImportLock::SECTION);
    if state.get(&lock).is_some() {
        return Ok(None);
    }

    let Some(info) = find_source(state, source)? else { return Ok(None) };
    if !matches!(info.power, PowerState::Running | PowerState::Unknown) {
        return Ok(None);
    }
    Ok(Some(format!("\"{}\" on hypervisor \"{}\"", info.name, source.hypervisor)))
}
