//! Host device accounting. Each device has a counter limited to one, and a VM reserves all devices
//! of an IOMMU group, so concurrent decisions cannot give a device or a group to two VMs.

use std::collections::BTreeSet;

use novacron_model::compute::host_device::{AssignedDevice, HostDevice};
use novacron_model::{DeviceClass, Name, Node, Object};
use novacron_store::Snapshot;

pub(super) const DEVICE: &str = "device";

/// A request for `count` devices, with its class resolved.
#[derive(Debug, Clone)]
pub(crate) struct DeviceNeed {
    pub name: Name,
    pub class: Object<DeviceClass>,
    pub count: u32,
}

/// The devices that a node has reported.
pub(crate) fn reported_by(node: &Object<Node>) -> &[HostDevice] {
    node.status.report.as_ref().map_or(&[], |report| &report.devices)
}

pub(super) fn counter(node: &str, address: &str) -> String {
    format!("{DEVICE}/{node}/{address}")
}

/// The addresses that are reserved on a node.
pub(crate) fn reserved(state: &Snapshot, node: &str) -> BTreeSet<String> {
    let prefix = counter(node, "");
    let taken = state.counters(&prefix).filter(|(_, count)| *count > 0);
    taken.map(|(name, _)| name[prefix.len()..].to_owned()).collect()
}

/// Chooses host devices until a VM's needs are met, from one NUMA `cell` if given, and returns them
/// after those that the VM already `holds`. `reserved` are the addresses that any VM has on the
/// node, and may include this VM's. Fails with the first need that cannot be met.
pub(crate) fn choose<'a>(
    node: &Object<Node>,
    reserved: &BTreeSet<String>,
    holds: &[AssignedDevice],
    needs: &'a [DeviceNeed],
    cell: Option<u32>,
) -> Result<Vec<AssignedDevice>, &'a DeviceNeed> {
    let own: BTreeSet<&str> = holds.iter().flat_map(AssignedDevice::addresses).collect();
    let is_taken = |address: &str| reserved.contains(address) && !own.contains(address);

    let mut chosen = holds.to_vec();
    for need in needs {
        let wanted = need.count as usize;
        while chosen.iter().filter(|device| device.class == need.name).count() < wanted {
            let candidates = reported_by(node).iter().filter(|device| {
                need.class.spec.matches(device)
                    && device.unavailable.is_none()
                    && cell.is_none_or(|cell| device.cell == Some(cell))
                    && chosen.iter().all(|other| other.address != device.address)
            });
            // A VM takes a whole IOMMU group, so every address in the device's group must be free.
            let free = candidates
                .map(|device| assign(node, device, &need.name))
                .filter(|device| !device.addresses().any(is_taken));

            // Prefer an IOMMU group that the VM has already, as for the audio function of its GPU,
            // and then a cell in which it has a device.
            let best = free.min_by_key(|device| {
                let same_group =
                    chosen.iter().any(|other| other.group_members.contains(&device.address));
                let same_cell = chosen.iter().any(|other| other.cell == device.cell);
                (!same_group, !same_cell)
            });
            chosen.push(best.ok_or(need)?);
        }
    }
    Ok(chosen)
}

/// Describes a device for a placement, with the other devices of its IOMMU group.
fn assign(node: &Object<Node>, device: &HostDevice, class: &Name) -> AssignedDevice {
    let members = reported_by(node).iter().filter(|other| {
        other.iommu_group.is_some()
            && other.iommu_group == device.iommu_group
            && other.address != device.address
    });

    AssignedDevice {
        class: class.clone(),
        bus: device.bus,
        address: device.address.clone(),
        id: device.id.clone(),
        cell: device.cell,
        group_members: members.map(|other| other.address.clone()).collect(),
    }
}
