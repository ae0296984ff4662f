//! Applies one hot-plug change to a live guest.

use novacron_driver::{Hotplug, Machine};
use novacron_model::compute::vm::{Disk, LiveChange, Nic};
use novacron_model::{Error, Result};
use uuid::Uuid;

use super::effect::{EffectContext, live_handle};
use super::{bridges, claim, machine};

/// The uid of the volume that the change affects, if it still exists.
pub(super) fn volume(context: EffectContext<'_>, change: &LiveChange) -> Result<Option<Uuid>> {
    match change {
        LiveChange::Attach(disk) | LiveChange::Detach(disk) => {
            let volume = machine::find_volume(context.state, context.key, disk)?;
            Ok(volume.map(|volume| volume.meta.uid))
        }
        _ => Ok(None),
    }
}

/// Applies one hardware change to a live guest through the VM's driver.
pub(super) async fn perform(context: EffectContext<'_>, change: &LiveChange) -> Result<()> {
    let EffectContext { node, state, key, vm, .. } = context;
    let driver = node.driver(vm);
    // A driver without hot-plug support fails only the changes that use `hotplug?` below.
    let hotplug = driver.hotplug().ok_or_else(unsupported);

    match change {
        LiveChange::Attach(disk) => attach(context, hotplug?, disk).await,
        LiveChange::Detach(disk) => {
            let source = machine::disk_source(node, state, key, disk).await?;
            hotplug?.detach(live_handle(context)?, &source).await
        }
        LiveChange::Medium(cdrom) => {
            let drive = machine::cdrom(node, state, key, &vm.spec, cdrom).await?;
            hotplug?.change_medium(live_handle(context)?, &drive).await
        }
        // The NIC's virtual switch port enforces its address, security groups and limits, so the
        // hypervisor has nothing to change.
        LiveChange::PortSettings { .. } => Ok(()),
        LiveChange::Ports { nic, to_remove, to_add, .. } => {
            // These are forwarded host ports. A network with its own namespace forwards them
            // itself.
            let nics = bridges::ports(state, key, vm)?;
            if nics.get(*nic).is_some_and(|nic| nic.namespace.is_some()) {
                return Ok(());
            }

            let to_remove = machine::forwards(to_remove);
            let to_add = machine::forwards(to_add);
            node.drivers.change_forwards(live_handle(context)?, *nic, &to_remove, &to_add).await
        }
        LiveChange::Link { nic, is_down } => {
            hotplug?.set_link(live_handle(context)?, *nic, !is_down).await
        }
        LiveChange::Size { cpus, memory } => {
            let resize = driver.live_resize().ok_or_else(unsupported)?;
            resize.resize(live_handle(context)?, *cpus, *memory).await
        }
        LiveChange::Cpus(_) => {
            hotplug?.set_cpus(live_handle(context)?, &machine_after(context, change)?).await
        }
        LiveChange::Memory(_) => {
            hotplug?.set_memory(live_handle(context)?, &machine_after(context, change)?).await
        }
        LiveChange::HostDevices(_) => {
            let passthrough = driver.passthrough().ok_or_else(unsupported)?;
            let devices = machine_after(context, change)?.devices;
            passthrough.set_devices(live_handle(context)?, &devices).await
        }
        LiveChange::Nics(nics) => {
            // NICs are added or removed only at the end, so the first `kept` stay plugged in.
            let hardware = context.runtime.hardware.as_ref();
            let kept = hardware.map_or(0, |hardware| hardware.nics.len()).min(nics.len());
            let machine = machine_after(context, change)?;

            // A guest gets a tap only once its port's rules are in effect.
            crate::network::data_path::prepare(node, vm, &machine).await?;
            hotplug?.set_nics(live_handle(context)?, &machine, kept).await?;
            // QEMU creates every NIC connected, even one with `link_down`.
            disconnect_nics(context, nics).await
        }
    }
}

/// Disconnects those of a guest's NICs that have `link_down`. QEMU creates every NIC connected.
pub(super) async fn disconnect_nics(context: EffectContext<'_>, nics: &[Nic]) -> Result<()> {
    for (index, _) in nics.iter().enumerate().filter(|(_, nic)| nic.link_down) {
        let hotplug = context.node.driver(context.vm).hotplug().ok_or_else(unsupported)?;
        let is_up = false;
        hotplug.set_link(live_handle(context)?, index, is_up).await?;
    }
    Ok(())
}

async fn attach(context: EffectContext<'_>, hotplug: &dyn Hotplug, disk: &Disk) -> Result<()> {
    // The volume's size or limits may have changed while this actor waited for its lock.
    let state = context.node.store.snapshot();
    let EffectContext { node, key, vm, .. } = context;
    let drive = machine::drive(node, &state, key, vm, disk).await?;
    claim::record(node, &state, key, vm, std::slice::from_ref(disk)).await?;
    crate::network::data_path::prepare_disk(node, &drive.source).await?;

    if context.runtime.hardware.as_ref().is_none_or(|hardware| hardware.layout.is_none()) {
        return hotplug.attach(live_handle(context)?, &drive).await;
    }
    let machine = machine_after(context, &LiveChange::Attach(disk.clone()))?;
    hotplug.attach_in_slot(live_handle(context)?, &machine, &drive).await
}

/// The running guest as it will be after the change, without its storage.
fn machine_after(context: EffectContext<'_>, change: &LiveChange) -> Result<Machine> {
    let EffectContext { node, state, key, vm, runtime, .. } = context;
    let mut hardware = runtime.hardware.clone().unwrap_or_else(|| vm.spec.hardware());
    hardware.apply_change(change);

    let mut changed = vm.clone();
    changed.spec.revert_to(&hardware);
    let machine = machine::without_storage(node, state, key, &changed)?;
    Ok(machine::with_slots(machine, Some(&hardware)))
}

fn unsupported() -> Error {
    Error::unsupported("this node's driver does not support hot-plug")
}
