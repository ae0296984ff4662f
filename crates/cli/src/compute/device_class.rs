//! `novacron device-class …`, and the host devices in `vm show` and `node show`.

use clap::Args;
use novacron_model::compute::device_class::DeviceClassSpec;
use novacron_model::compute::host_device::{DeviceBus, HostDevice};
use novacron_model::{DeviceClass, Node, Object, Vm};

use crate::failure::Result;
use crate::partial::{Partial, field};
use crate::table::{Column, lines, text};
use crate::verbs::{Help, Resource};

impl Resource for DeviceClass {
    const HELP: Help = Help {
        placeholder: "CLASS",
        create: "Create a class of host devices that VMs can request with --device",
        list: "List device classes and their free devices",
        set: "Change a device class; VMs keep the devices that they have",
        delete: "Delete device classes that no VM requests",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("Match", |class| text(&class.spec.patterns)),
        Column::number("Devices", |class| text(&class.status.total)),
        Column::number("Free", |class| text(&class.status.free)),
        Column::AGE,
        Column::LABELS,
        Column::OWNER,
        Column::UID,
    ];
    type Create = Flags;
    type Set = Flags;

    fn create_spec(flags: &Flags) -> Result<Partial<DeviceClassSpec>> {
        Self::set_spec(flags)
    }

    fn set_spec(flags: &Flags) -> Result<Partial<DeviceClassSpec>> {
        let mut spec = Partial::<DeviceClassSpec>::new();
        spec.set_nonempty(field!(patterns as "match"), &flags.patterns);
        Ok(spec)
    }
}

#[derive(Debug, Clone, Args)]
pub struct Flags {
    /// Devices in the class: 10de:2236, 0000:41:00.0, usb:046d:c52b or mdev:TYPE; may be repeated
    #[arg(long = "match", value_name = "PATTERN", value_delimiter = ',')]
    patterns: Vec<String>,
}

/// The devices that are reserved for a VM, or its requests until it has a node.
pub fn of_vm(vm: &Object<Vm>) -> String {
    let assigned = vm.status.placement.as_ref().map_or(&[][..], |placement| &placement.devices);
    if assigned.is_empty() {
        return lines(vm.spec.devices.iter().map(ToString::to_string));
    }
    lines(
        assigned
            .iter()
            .map(|device| format!("{}: {} ({})", device.class, device.address, device.id)),
    )
}

/// A node's devices, one per line.
pub fn of_node(node: &Object<Node>) -> String {
    lines(node.status.report.iter().flat_map(|report| &report.devices).map(describe))
}

fn describe(device: &HostDevice) -> String {
    let prefix = match device.bus {
        DeviceBus::Pci => "",
        DeviceBus::Usb => "usb:",
        DeviceBus::Mdev => "mdev:",
    };
    let facts = [
        Some(format!("{} {prefix}{} {}", device.address, device.id, device.description)),
        device.parent.as_ref().map(|parent| format!("part of {parent}")),
        device.driver.as_ref().map(|driver| format!("driver {driver}")),
        device.iommu_group.map(|group| format!("IOMMU group {group}")),
        device.cell.map(|cell| format!("NUMA cell {cell}")),
        device.unavailable.as_ref().map(|reason| format!("unavailable: {reason}")),
    ];
    facts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}
