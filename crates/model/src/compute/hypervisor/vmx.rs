//! Describes a discovered VM as a `.vmx` file, which an import can read.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::inventory::VmInfo;
use crate::compute::vm::Firmware;
use crate::units::Bytes;

/// The VM's definition. Disks keep their bus and their order on it, but not their slot numbers.
pub fn definition(vm: &VmInfo) -> String {
    let mut text = String::new();
    let mut set = |key: &str, value: &str| {
        let value = value.replace('|', "|7C").replace('"', "|22").replace('\n', "|0A");
        let _ = writeln!(text, "{key} = \"{value}\"");
    };

    set("config.version", "8");
    set("novacron.fromInventory", "true");
    set("displayName", &vm.name);
    set("guestOS", &vm.os);
    set("numvcpus", &vm.cpus.to_string());
    set("memSize", &(vm.memory.0 / Bytes::MIB).to_string());
    set("firmware", if vm.firmware == Firmware::Bios { "bios" } else { "efi" });
    set("uefi.secureBoot.enabled", &(vm.firmware == Firmware::UefiSecure).to_string());

    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let mut next_index = |kind| {
        let count = counts.entry(kind).or_default();
        *count += 1;
        *count - 1
    };

    for disk in &vm.disks {
        let slot = match disk.controller.as_str() {
            bus @ ("ide" | "sata" | "nvme") => format!("{bus}0:{}", next_index(bus)),
            model => {
                let controller = format!("scsi{}", next_index("scsi"));
                set(&format!("{controller}.virtualDev"), model);
                format!("{controller}:0")
            }
        };
        set(&format!("{slot}.present"), "true");
        set(&format!("{slot}.fileName"), &disk.path);
    }

    for (position, nic) in vm.nics.iter().enumerate() {
        set(&format!("ethernet{position}.present"), "true");
        set(&format!("ethernet{position}.virtualDev"), &nic.model);
        set(&format!("ethernet{position}.address"), &nic.mac);
        set(&format!("ethernet{position}.networkName"), &nic.network);
    }

    for device in &vm.other_devices {
        let name = match device.as_str() {
            "vtpm" => "vtpm".to_owned(),
            "cdrom" => {
                let slot = format!("ide1:{}", next_index("cdrom"));
                set(&format!("{slot}.deviceType"), "cdrom-raw");
                slot
            }
            kind if kind.bytes().all(|byte| byte.is_ascii_lowercase()) => {
                format!("{kind}{}", next_index(kind))
            }
            _ => continue,
        };
        set(&format!("{name}.present"), "true");
    }

    text
}
