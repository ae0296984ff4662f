//! Reads the items of an OVF hardware section (`CIM_ResourceAllocationSettingData`).

use std::collections::{BTreeMap, BTreeSet};

use super::Package;
use crate::xml::Element;
use crate::{Definition, Error, Result, bytes, number, printable};

/// The key of VMware's setting for the slot of a device.
const PCI_SLOT: &str = "slotInfo.pciSlotNumber";

const ITEMS_MAX: usize = 1000;
const MEMORY_DEFAULT: u64 = 1 << 30;

/// The texts of an item's children, by name.
type Item<'a> = BTreeMap<&'a str, &'a str>;

fn field<'a>(item: &Item<'a>, name: &str) -> Option<&'a str> {
    item.get(name).copied()
}

/// Adds the CPUs, memory, drives and NICs of a hardware section to `vm`, with their boot order.
pub(super) fn read(package: &Package<'_>, hardware: &Element, vm: &mut Definition) -> Result<()> {
    let items = items(hardware, package.configuration)?;
    let mut attached = BTreeSet::new();
    let mut slots = BTreeMap::new();
    for position in device_order(&items) {
        let item = &items[position];
        let slot = slot_of(item, position, vm);
        if let Some(id) = field(item, "InstanceID") {
            slots.insert(id, slot.clone());
        }

        let resource = field(item, "HostResource").and_then(|path| path.rsplit('/').next());
        let subtype = field(item, "ResourceSubType").unwrap_or_default();
        let disk = resource.and_then(|id| package.disk_positions.get(id)).copied();
        match (field(item, "ResourceType").unwrap_or_default(), disk) {
            ("3", _) => processors(item, vm)?,
            ("4", _) => memory(item, vm)?,
            ("10", _) => nic(package, item, &slot, vm),
            ("15" | "16", _) => vm.add_cdrom(&slot, resource.and_then(|id| href(package, id))),
            ("14", _) => vm.dropped(&slot, "floppy drives are not supported"),
            (_, Some(index)) => {
                attached.insert(index);
                add_disk(package, package.disks[index], &slot, controller(item, &items), vm)?;
            }
            ("17" | "31", None)
                if resource.is_none() && field(item, "VirtualQuantity").is_some() =>
            {
                let size = quantity("the disk size", item, "byte")?;
                vm.add_disk(&slot, controller(item, &items), None, Some(size))?;
            }
            ("17" | "31", None) => {
                let unknown = || Error::new(format!("\"{slot}\" names no disk of the descriptor"));
                let file = resource.and_then(|id| href(package, id)).ok_or_else(unknown)?;
                vm.add_disk(&slot, controller(item, &items), Some(inside_package(file)?), None)?;
            }
            // Controllers and the display.
            ("5" | "6" | "20" | "24", _) => {}
            _ if subtype.contains("vtpm") => vm.tpm = true,
            ("21", _) => vm.changed(&slot, "the VM has one serial console"),
            _ => vm.dropped(&slot, "this kind of device is not supported"),
        }
    }

    if package.is_alone {
        unattached_disks(package, &attached, vm)?;
    }
    boot_order(package.system, &slots, vm);
    if vm.memory == 0 {
        vm.memory = MEMORY_DEFAULT;
        vm.changed("memory", "not stated → 1 GiB");
    }
    Ok(())
}

/// The item's label. Labels may repeat, but the slot of a disk must identify it.
fn slot_of(item: &Item<'_>, position: usize, vm: &Definition) -> String {
    let label = ["ElementName", "Caption"].into_iter().find_map(|name| field(item, name));
    let label =
        label.map(printable).filter(|label| vm.disks.iter().all(|disk| disk.slot != *label));
    label.unwrap_or_else(|| format!("item {}", position + 1))
}

/// VMware writes one section for each boot device. `slots` are those of the items, by `InstanceID`.
fn boot_order(system: &Element, slots: &BTreeMap<&str, String>, vm: &mut Definition) {
    for section in system.named("BootOrderSection") {
        let slot = section.attribute("instanceId").and_then(|id| slots.get(id));
        match (slot, section.attribute("type").unwrap_or_default()) {
            (Some(slot), _) => vm.boot.push(slot.clone()),
            (None, "cdrom") => vm.boot.extend(vm.cdroms.iter().map(|drive| drive.slot.clone())),
            (None, kind) => vm.boot.push(printable(kind)),
        }
    }
}

/// Handles the disks that no item names. `attached` are the positions of the others.
fn unattached_disks(
    package: &Package<'_>,
    attached: &BTreeSet<usize>,
    vm: &mut Definition,
) -> Result<()> {
    let disks = package.disks.iter().enumerate().filter(|(index, _)| !attached.contains(index));
    let disks = disks.map(|(_, disk)| (*disk, disk.attribute("diskId").unwrap_or("disk")));
    // An appliance lists the disks of all its deployment options.
    if package.configuration.is_some() && !attached.is_empty() {
        vm.dropped_names("disks outside this configuration", disks.map(|(_, id)| id));
        return Ok(());
    }

    for (disk, id) in disks {
        add_disk(package, disk, id, "sata", vm)?;
        vm.changed(id, "not attached → attached");
    }
    Ok(())
}

/// The positions of the items, with the disks of each controller type sorted by their address.
fn device_order(items: &[Item<'_>]) -> Vec<usize> {
    let mut by_type: BTreeMap<Option<&str>, Vec<_>> = BTreeMap::new();
    for (position, item) in items.iter().enumerate() {
        if let (Some("17" | "31"), Some(parent)) =
            (field(item, "ResourceType"), parent(item, items))
        {
            let bus = address(&items[parent], "Address");
            let disks = by_type.entry(field(&items[parent], "ResourceType")).or_default();
            disks.push((bus, parent, address(item, "AddressOnParent"), position));
        }
    }

    let mut order: Vec<usize> = (0..items.len()).collect();
    for listed in by_type.into_values() {
        let mut sorted = listed.clone();
        sorted.sort_unstable();
        for ((.., place), (.., position)) in listed.into_iter().zip(sorted) {
            order[place] = position;
        }
    }
    order
}

/// A controller's address is read for each of its disks, so a long one is not parsed.
fn address(item: &Item<'_>, name: &str) -> Option<u32> {
    field(item, name).filter(|text| text.len() <= 20)?.parse().ok()
}

/// The position of a device's controller.
fn parent(device: &Item<'_>, items: &[Item<'_>]) -> Option<usize> {
    let id = field(device, "Parent")?;
    items.iter().position(|item| field(item, "InstanceID") == Some(id))
}

/// The items of a configuration. Those with the same `InstanceID` are merged, and later values win.
fn items<'a>(hardware: &'a Element, configuration: Option<&str>) -> Result<Vec<Item<'a>>> {
    let mut items: Vec<Item<'a>> = Vec::new();
    let mut count = 0;
    for element in &hardware.children {
        let is_item = matches!(element.name.as_str(), "Item" | "StorageItem" | "EthernetPortItem");
        let listed = element.attribute("configuration");
        let applies =
            listed.is_none_or(|ids| ids.split_whitespace().any(|id| Some(id) == configuration));
        // An item with a bound gives the limit of a value, not the value.
        if !is_item || !applies || matches!(element.attribute("bound"), Some("min" | "max")) {
            continue;
        }

        let fields = element.children.iter().map(|child| match child.name.as_str() {
            "InstanceId" => ("InstanceID", child.text()),
            "Config" if child.attribute("key") == Some(PCI_SLOT) => {
                (PCI_SLOT, child.attribute("value").unwrap_or_default())
            }
            name => (name, child.text()),
        });
        let item: Item<'a> = fields.filter(|(_, text)| !text.is_empty()).collect();

        // Some producers give different devices the same id.
        let is_same = |other: &&mut Item<'a>| {
            let kind = field(&item, "ResourceType");
            listed.is_some()
                && field(other, "InstanceID") == field(&item, "InstanceID")
                && (kind.is_none() || kind == field(other, "ResourceType"))
        };
        match items.iter_mut().find(is_same) {
            Some(earlier) => earlier.extend(item),
            None => items.push(item),
        }

        count += 1;
        if count > ITEMS_MAX {
            return Err(Error::new(format!("the VM has more than {ITEMS_MAX} hardware items")));
        }
    }
    Ok(items)
}

fn processors(item: &Item<'_>, vm: &mut Definition) -> Result<()> {
    let count =
        |name| field(item, name).map(|text| number::<u32>("the CPU count", text)).transpose();

    // oVirt states the topology instead of the quantity.
    let mut product = 1_u32;
    for name in ["num_of_sockets", "cpu_per_socket", "threads_per_cpu"] {
        product = product.saturating_mul(count(name)?.unwrap_or(1));
    }
    vm.cpus = count("VirtualQuantity")?.unwrap_or(product);

    let cores = count("CoresPerSocket").ok().flatten().unwrap_or(1);
    vm.set_topology(vm.cpus / cores, cores);
    allocation("CPU", item, vm);
    Ok(())
}

/// An item's size in bytes.
fn quantity(setting: &str, item: &Item<'_>, default_unit: &str) -> Result<u64> {
    let unit = unit(field(item, "AllocationUnits").unwrap_or(default_unit))?;
    bytes(setting, field(item, "VirtualQuantity").unwrap_or_default(), unit)
}

fn memory(item: &Item<'_>, vm: &mut Definition) -> Result<()> {
    vm.memory = quantity("the memory size", item, "megabytes")?;
    allocation("memory", item, vm);
    Ok(())
}

fn allocation(resource: &str, item: &Item<'_>, vm: &mut Definition) {
    let is_set = |name: &&str| field(item, name).is_some_and(|value| !matches!(value, "0" | "-1"));
    vm.dropped_names(
        &format!("{resource} allocation"),
        ["Limit", "Reservation"].into_iter().filter(is_set),
    );
}

fn nic(package: &Package<'_>, item: &Item<'_>, slot: &str, vm: &mut Definition) {
    let index = field(item, "AddressOnParent");
    let of_vcloud = package.vcloud_macs.get(&index).copied().flatten();
    let mac = field(item, "Address").or(field(item, "MACAddress")).or(of_vcloud);
    let adapter = field(item, "ResourceSubType").unwrap_or("e1000");
    vm.add_nic(slot, adapter, mac, field(item, "Connection"));
    vm.set_vmware_slot(slot, field(item, PCI_SLOT));
    if field(item, "AutomaticAllocation") == Some("false") {
        vm.changed(slot, "disconnected → connected");
    }
}

fn controller<'a>(disk: &Item<'a>, items: &[Item<'a>]) -> &'a str {
    let Some(parent) = parent(disk, items).map(|position| &items[position]) else {
        return "unknown controller";
    };

    // The subtype may list alternatives.
    let subtype = field(parent, "ResourceSubType").unwrap_or_default();
    let lower = subtype.to_ascii_lowercase();
    match field(parent, "ResourceType") {
        _ if lower.contains("virtio") => "virtio-scsi",
        _ if lower.contains("nvme") => "nvme",
        Some("5") => "ide",
        Some("20") => "sata",
        _ if lower == "virtualscsi" => "pvscsi",
        _ => subtype.split_whitespace().next().unwrap_or("scsi"),
    }
}

/// Adds the disk that a `Disk` element describes: a file of the package, or an empty disk.
fn add_disk(
    package: &Package<'_>,
    disk: &Element,
    slot: &str,
    controller: &str,
    vm: &mut Definition,
) -> Result<()> {
    let id = printable(disk.attribute("diskId").unwrap_or_default());
    let unusable = |problem: &str| {
        Error::new(format!("disk \"{id}\" {problem}"))
            .hint("export the VM again, without snapshots and without splitting its files")
    };
    if disk.attribute("parentRef").is_some() {
        return Err(unusable("names a parent disk"));
    }

    let unit = unit(disk.attribute("capacityAllocationUnits").unwrap_or("byte"))?;
    let size = disk
        .attribute("capacity")
        .and_then(|text| bytes("capacity", property(package, text), unit).ok());
    let Some(reference) = disk.attribute("fileRef") else {
        let size = size.ok_or_else(|| unusable("has neither a file nor a capacity"))?;
        return vm.add_disk(slot, controller, None, Some(size));
    };

    let file = package.files.get(reference).map(|file| file.element);
    if file.is_some_and(|file| file.attribute("chunkSize").is_some()) {
        return Err(unusable("has a file that is split into chunks"));
    }
    let name = href(package, reference).ok_or_else(|| unusable("names an unknown file"))?;
    vm.add_disk(slot, controller, Some(inside_package(name)?), size)?;

    let is_compressed = file.is_some_and(|file| file.attribute("compression") == Some("gzip"));
    let is_raw = name.rsplit('.').next().is_some_and(|end| end.eq_ignore_ascii_case("raw"));
    vm.set_disk_format((is_compressed && is_raw).then_some("raw_compressed"));
    Ok(())
}

/// Replaces `${key}` with the default value of that property.
fn property<'a>(package: &Package<'a>, text: &'a str) -> &'a str {
    let Some(key) = text.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')) else {
        return text;
    };

    let properties = package.system.descendants("Property");
    let found = properties.into_iter().find(|property| property.attribute("key") == Some(key));
    found.and_then(|property| property.attribute("value")).unwrap_or(text)
}

fn href<'a>(package: &Package<'a>, id: &str) -> Option<&'a str> {
    package.files.get(id)?.href
}

/// Rejects a URL, and a path that leaves the descriptor's directory or enters a hidden one.
fn inside_package(href: &str) -> Result<&str> {
    let name = href.strip_prefix("./").unwrap_or(href);
    let mut parts = name.rsplit('/');
    let is_inside = !matches!(parts.next(), Some("" | "." | ".."))
        && parts.all(|directory| !directory.is_empty() && !directory.starts_with('.'));
    if !is_inside || name.contains('\\') || name.contains(char::is_control) {
        let name = printable(name);
        return Err(Error::new(format!(
            "the descriptor names \"{name}\", which is outside its directory"
        ))
        .hint("put the file next to the descriptor, and name it there without a directory"));
    }
    Ok(name)
}

/// The bytes in a unit such as `byte * 2^20`, `byte*1024*1024` or `MegaBytes`.
fn unit(text: &str) -> Result<u64> {
    let compact = text.to_ascii_lowercase().replace(' ', "");
    let factor = match compact.as_str() {
        "byte" | "bytes" => Some(1),
        "kilobytes" | "kb" | "kib" => Some(1 << 10),
        "megabytes" | "mb" | "mib" => Some(1 << 20),
        "gigabytes" | "gb" | "gib" => Some(1 << 30),
        other => other.strip_prefix("byte*").and_then(|powers| {
            powers.split('*').try_fold(1_u64, |product, power| {
                let (base, exponent) = power.split_once('^').unwrap_or((power, "1"));
                product.checked_mul(base.parse::<u64>().ok()?.checked_pow(exponent.parse().ok()?)?)
            })
        }),
    };

    let factor = factor.filter(|factor| *factor > 0);
    factor.ok_or_else(|| Error::new(format!("\"{}\" is not a unit of size", printable(text))))
}
