//! Defaults and validation of `max_cpus` and `max_memory`, which give a VM the virtual hardware for
//! CPU, memory and NIC hot-plug.

use novacron_model::compute::vm::VmSpec;
use novacron_model::{Bytes, Error, Result};
use novacron_store::Snapshot;
use novacron_store::version::HOTPLUG;

use crate::cluster::member::version;

/// More vCPUs need interrupt remapping, which guests do not have.
pub(super) const CPUS_MAX: u32 = 255;
/// With the PCI windows, this fits the 46 address bits of server CPUs.
const MEMORY_MAX: Bytes = Bytes::gib(16 << 10);

/// Fills in and checks the limits of a new VM. While an older node could be a member, VMs keep the
/// virtual hardware that it can run.
pub(super) fn for_new_vm(state: &Snapshot, spec: &mut VmSpec) -> Result<()> {
    match require_version(state) {
        Ok(()) => fill_and_check(spec),
        Err(error) if spec.supports_hotplug() => Err(error),
        Err(_) => Ok(()),
    }
}

/// Checks the limits of a changed VM. An omitted limit is kept, and an unchanged one is raised if
/// the VM outgrows it.
pub(super) fn for_update(state: &Snapshot, old: &VmSpec, new: &mut VmSpec) -> Result<()> {
    if !old.supports_hotplug() {
        if !new.supports_hotplug() {
            return Ok(());
        }
        require_version(state)?;
    }

    // A limit that the VM has outgrown is dropped here, and gets the default for the new size.
    if new.max_cpus.is_none() || new.max_cpus == old.max_cpus {
        new.max_cpus = old.max_cpus.filter(|max| *max >= new.cpus);
    }
    if new.max_memory.is_none() || new.max_memory == old.max_memory {
        new.max_memory = old.max_memory.filter(|max| *max >= new.memory);
    }
    fill_and_check(new)
}

fn require_version(state: &Snapshot) -> Result<()> {
    version::require(state, HOTPLUG, "CPU and memory hot-plug")
}

fn fill_and_check(spec: &mut VmSpec) -> Result<()> {
    let VmSpec { cpus, memory, .. } = *spec;
    let max_cpus = spec.max_cpus.unwrap_or(spec.default_max_cpus());
    let max_memory = spec.max_memory.unwrap_or(spec.default_max_memory());
    spec.max_cpus = Some(max_cpus);
    spec.max_memory = Some(max_memory);

    let most_cpus = CPUS_MAX.max(cpus);
    if !(cpus..=most_cpus).contains(&max_cpus) {
        let message = format!("max_cpus must be between the CPU count, {cpus}, and {most_cpus}");
        return Err(Error::invalid("spec.max_cpus", message));
    }

    let most_memory = MEMORY_MAX.max(memory);
    if !(memory..=most_memory).contains(&max_memory) {
        let message =
            format!("max_memory must be between the memory size, {memory}, and {most_memory}");
        return Err(Error::invalid("spec.max_memory", message));
    }
    Ok(())
}
