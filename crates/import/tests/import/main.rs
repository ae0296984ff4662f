//! Reads definitions in every format.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

mod formats;
mod fuzz;
mod invalid;
mod public_data;

use std::fmt::Write;

use novacron_import::{Definition, Options, read};

fn definition(text: &str) -> Definition {
    read(text, &Options::default()).unwrap()
}

/// The hardware in one line per device.
fn summary(vm: &Definition) -> String {
    let Definition { name, cpus, firmware, .. } = vm;
    let mut text = format!("{name}: {cpus} CPUs, {} MiB, {firmware:?}", vm.memory >> 20);
    for disk in &vm.disks {
        let file = disk.file_name().unwrap_or("empty");
        write!(text, "\n{} {} {:?} {file}", disk.name, disk.slot, disk.bus).unwrap();
    }
    for nic in &vm.nics {
        let (mac, network) = (nic.mac.as_deref().unwrap_or("-"), nic.network.as_deref());
        write!(text, "\n{:?} {mac} {}", nic.model, network.unwrap_or("-")).unwrap();
    }
    text
}

fn mentions(vm: &Definition, setting: &str, detail: &str) -> bool {
    vm.changes.iter().any(|change| change.setting == setting && change.detail.contains(detail))
}
