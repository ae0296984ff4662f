//! Determines the platform of a running guest, and the defects of QEMU to which it is exposed.

use novacron_driver::Phase;
use novacron_model::compute::vm::platform::ETHERNET_MTU;
use novacron_model::compute::vm::{Platform, Runtime};
use novacron_model::{Node as NodeKind, Object, Result, Vm};
use novacron_store::version::{LARGE_GUESTS, NETWORK_SETTINGS, QEMU_DEFECTS};
use novacron_store::{Snapshot, object};

use super::view::Guest;
use crate::cluster::baseline::Baseline;
use crate::node::Node;

/// The platform of a guest that starts now.
pub(super) fn for_new_guest(node: &Node, baseline: &Baseline, vm: &Object<Vm>) -> Option<Platform> {
    let mut common = baseline.platform.clone()?;
    if !node.has_version(QEMU_DEFECTS) {
        common.disabled_features.clear();
    }

    let machine_type = vm.spec.machine_type.clone().unwrap_or(common.machine_type);
    Some(Platform { machine_type, ..common })
}

/// The platform that a guest has, or is about to be started with.
pub(super) fn recorded(runtime: &Runtime) -> Option<Platform> {
    runtime.hardware.as_ref()?.platform.clone()
}

/// The platform of a guest that migrates to this node.
pub(super) fn for_incoming(
    node: &Node,
    state: &Snapshot,
    vm: &Object<Vm>,
) -> Result<Option<Platform>> {
    let Some(migration) = &vm.status.migration else { return Ok(None) };
    let source = object::get::<NodeKind>(state, None, migration.from.as_str())?;
    let drivers = source.and_then(|source| source.status.report).map(|report| report.hypervisors);

    let local = node.config.hypervisor.capabilities().driver;
    let recorded = vm.status.runtime.as_ref().and_then(recorded);
    Ok(match drivers.iter().flatten().find(|driver| driver.driver == local) {
        Some(driver) => driver.guest_platform(recorded.as_ref()),
        None => recorded,
    })
}

/// Records the platform that the process reports, because the version that started the guest may
/// not have recorded one. Returns `false` if it must be asked again later.
pub(super) async fn record(node: &Node, guest: &Guest, runtime: &mut Runtime) -> bool {
    if !matches!(guest.observed.phase, Phase::Running | Phase::Paused) {
        return false;
    }
    let Some(hardware) = &mut runtime.hardware else { return false };
    let Ok(platform) = node.drivers.of_handle(&guest.handle).platform(&guest.handle).await else {
        return false;
    };

    // Fields that the cluster's version lacks are left out.
    if let Some(mut platform) = platform {
        let count = if node.has_version(NETWORK_SETTINGS) { hardware.nics.len() } else { 0 };
        platform.nic_mtus.resize(count, ETHERNET_MTU);
        if !node.has_version(LARGE_GUESTS) {
            platform.address_bits = None;
        }
        if !node.has_version(QEMU_DEFECTS) {
            platform.disabled_features.clear();
        }
        hardware.platform = Some(platform);
    }
    true
}

/// Records the defects of QEMU to which the guest is exposed. Returns `false` if it must be asked
/// again later.
pub(super) async fn record_exposures(node: &Node, guest: &Guest, runtime: &mut Runtime) -> bool {
    if !node.has_version(QEMU_DEFECTS) {
        return true;
    }

    let driver = node.drivers.of_handle(&guest.handle);
    let Ok(defects) = driver.exposures(&guest.handle).await else { return false };
    runtime.qemu_defects = defects.iter().map(|defect| defect.id.to_owned()).collect();
    true
}

/// Whether the record of the NICs' MTUs is missing, as it is after a change of the NICs.
pub(super) fn lacks_mtus(node: &Node, runtime: &Runtime) -> bool {
    let Some(hardware) = &runtime.hardware else { return false };
    let Some(platform) = &hardware.platform else { return false };
    platform.nic_mtus.len() != hardware.nics.len() && node.has_version(NETWORK_SETTINGS)
}
