//! Reads the devices of a libvirt domain.

use crate::xml::Element;
use crate::{Definition, Error, Result};

/// Devices that every VM has in some form, or that only connect others.
const STANDARD: [&str; 9] =
    ["emulator", "controller", "input", "console", "memballoon", "rng", "panic", "memory", "audio"];

/// Returns the slots of the devices that have a boot order, in that order.
pub fn read(devices: &Element, vm: &mut Definition) -> Result<Vec<String>> {
    let mut boot = Vec::new();
    let mut nic_numbers = 0..;
    let mut serial_numbers = 0..;
    for device in &devices.children {
        let name = device.name.as_str();
        let slot = match name {
            "disk" => device.attribute_of("target", "dev").unwrap_or("disk").to_owned(),
            "interface" => format!("interface {}", nic_numbers.next().unwrap_or_default()),
            _ => name.to_owned(),
        };

        match name {
            "disk" => drive(&slot, device, devices, vm)?,
            "interface" => nic(&slot, device, vm),
            "tpm" => vm.tpm = true,
            "serial" if serial_numbers.next() == Some(0) => {}
            _ => other(device, vm),
        }

        let order = device.attribute_of("boot", "order").and_then(|text| text.parse::<u32>().ok());
        boot.extend(order.map(|order| (order, slot)));
    }

    sort_disks(vm);
    boot.sort();
    Ok(boot.into_iter().map(|(_, slot)| slot).collect())
}

/// libvirt orders the disks of a bus by their targets, and boots from the first one.
fn sort_disks(vm: &mut Definition) {
    // The prefixes `vd`, `sd`, `hd` and `xvd` differ in their first letter.
    let prefixes: Vec<_> = vm.disks.iter().map(|disk| disk.slot.chars().next()).collect();
    vm.disks.sort_by_cached_key(|disk| {
        let group = prefixes.iter().position(|prefix| *prefix == disk.slot.chars().next());
        (group, disk.slot.len(), disk.slot.clone())
    });
}

/// Adds a `disk` element as a disk or a CD-ROM drive, or reports why it is dropped.
fn drive(slot: &str, disk: &Element, devices: &Element, vm: &mut Definition) -> Result<()> {
    let keys = ["file", "dev", "volume", "name", "dir"];
    let source = keys.into_iter().find_map(|key| disk.attribute_of("source", key));
    match (disk.attribute("device").unwrap_or("disk"), source) {
        ("cdrom", medium) => vm.add_cdrom(slot, medium),
        ("floppy", _) => vm.dropped(slot, "floppy drives are not supported"),
        (_, None) => vm.dropped(slot, "a disk without a file, device or volume"),
        (_, Some(source)) => {
            if vm.disks.iter().any(|other| other.slot == slot) {
                return Err(Error::new(format!(
                    "two disks have the target {}",
                    crate::printable(slot)
                )));
            }

            vm.add_disk(slot, &controller(slot, disk, devices), Some(source), None)?;
            let is_device = disk.attribute_of("source", "dev").is_some();
            vm.set_disk_format(disk.attribute_of("driver", "type").or(is_device.then_some("raw")));

            if disk.child("backingStore").is_some_and(|store| store.child("source").is_some()) {
                vm.changed(
                    slot,
                    "it has a backing chain; flatten it with `qemu-img convert` first",
                );
            }
            let options = [
                "readonly",
                "shareable",
                "serial",
                "wwn",
                "iotune",
                "encryption",
                "blockio",
                "geometry",
                "transient",
            ];
            let used = options.into_iter().filter(|name| disk.child(name).is_some());
            vm.dropped_names(&format!("{slot} options"), used);
        }
    }
    Ok(())
}

fn controller(slot: &str, disk: &Element, devices: &Element) -> String {
    let by_name = [("vd", "virtio"), ("sd", "scsi"), ("xvd", "xen")];
    let by_name = by_name.into_iter().find(|(start, _)| slot.starts_with(start));
    let bus = disk.attribute_of("target", "bus").or(by_name.map(|(_, bus)| bus)).unwrap_or("ide");

    let index = disk.attribute_of("address", "controller").unwrap_or("0");
    let scsi = devices.named("controller").find(|controller| {
        controller.attribute("type") == Some("scsi")
            && controller.attribute("index").unwrap_or("0") == index
    });
    match scsi.and_then(|controller| controller.attribute("model")).filter(|_| bus == "scsi") {
        Some(model) if model.starts_with("virtio") => "virtio-scsi".to_owned(),
        model => model.unwrap_or(bus).to_owned(),
    }
}

fn nic(slot: &str, interface: &Element, vm: &mut Definition) {
    let keys = ["network", "bridge", "dev"];
    let network = keys.into_iter().find_map(|key| interface.attribute_of("source", key));
    let tag = interface.child("vlan").and_then(|vlan| vlan.attribute_of("tag", "id"));
    let network =
        network.map(|name| tag.map_or_else(|| name.to_owned(), |tag| format!("{name}.{tag}")));

    let default = if interface.attribute("type") == Some("hostdev") { "sr-iov" } else { "rtl8139" };
    let adapter = interface.attribute_of("model", "type").unwrap_or(default);
    vm.add_nic(slot, adapter, interface.attribute_of("mac", "address"), network.as_deref());

    if interface.attribute_of("link", "state") == Some("down") {
        vm.changed(slot, "disconnected → connected");
    }
    let options =
        ["bandwidth", "filterref", "mtu", "virtualport", "portForward", "script", "ip", "route"];
    let used = options.into_iter().filter(|name| interface.child(name).is_some());
    vm.dropped_names(&format!("{slot} options"), used);
}

fn other(device: &Element, vm: &mut Definition) {
    let name = device.name.as_str();
    let model = device.attribute_of("model", "type").unwrap_or("default");
    match (name, device.attribute("type").unwrap_or_default()) {
        _ if STANDARD.contains(&name) => {}
        ("graphics", "vnc") => {}
        ("graphics", kind) => vm.changed(name, format!("{kind} → VNC")),
        ("video", _) if model == "vga" => {}
        ("video", _) => vm.changed(name, format!("{model} → standard VGA")),
        ("hostdev", kind) => {
            vm.dropped(name, format!("{kind} passthrough; assign a device class after the import"));
        }
        ("channel", kind) => match device.attribute_of("target", "name").unwrap_or(kind) {
            "org.qemu.guest_agent.0" => {}
            channel => vm.dropped(name, channel),
        },
        ("serial", _) => vm.dropped(name, "the VM has one serial console"),
        _ => vm.dropped(name, "this kind of device is not supported"),
    }
}
