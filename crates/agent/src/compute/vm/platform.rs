//! Chooses the machine type of a new guest, and determines that of a running one.

use novacron_driver::Phase;
use novacron_model::compute::vm::platform::PVPANIC_PCI;
use novacron_model::compute::vm::{Platform, Runtime};
use novacron_model::{Node as NodeKind, Object, Vm};
use novacron_store::{Snapshot, object};

use super::cpu;
use super::view::Guest;
use crate::node::Node;

/// The platform with which a guest that starts now can migrate to the most nodes.
pub(super) fn for_new_guest(node: &Node, state: &Snapshot) -> Option<Platform> {
    let local = node.config.hypervisor.capabilities();
    if local.machine_types.is_empty() {
        return None;
    }
    let pvpanic_pci = !local.lacks.contains(&PVPANIC_PCI);
    Platform::common(&local.machine_types, pvpanic_pci, &cpu::peers(node, state))
}

/// The platform that a guest has, or is about to be started with.
pub(super) fn recorded(runtime: &Runtime) -> Option<Platform> {
    runtime.hardware.as_ref()?.platform.clone()
}

/// The platform of a guest that migrates to this node.
pub(super) fn for_incoming(node: &Node, state: &Snapshot, vm: &Object<Vm>) -> Option<Platform> {
    let from = &vm.status.migration.as_ref()?.from;
    let source = object::get::<NodeKind>(state, None, from.as_str()).ok().flatten();
    let drivers = source.and_then(|source| source.status.report).map(|report| report.hypervisors);
    let local = node.config.hypervisor.capabilities().driver;
    let recorded = vm.status.runtime.as_ref().and_then(recorded);
    match drivers.iter().flatten().find(|driver| driver.driver == local) {
        Some(driver) => driver.guest_platform(recorded.as_ref()),
        None => recorded,
    }
}

/// Records the platform that the process reports, because the version that started the guest may
/// not have recorded one. Returns `false` if it must be asked again later.
pub(super) async fn record(node: &Node, guest: &Guest, runtime: &mut Runtime) -> bool {
    let responds = matches!(guest.observed.phase, Phase::Running | Phase::Paused);
    let Some(hardware) = runtime.hardware.as_mut().filter(|_| responds) else { return false };
    let Ok(platform) = node.config.hypervisor.platform(&guest.handle).await else { return false };
    if platform.is_some() {
        hardware.platform = platform;
    }
    true
}
