//! A VM's Secure Boot certificates.

use novacron_model::compute::vm::Firmware;
use novacron_model::{Object, Vm};

use crate::table::lines;

/// One per line; empty without Secure Boot.
pub fn certificates(vm: &Object<Vm>) -> String {
    if vm.spec.firmware != Firmware::UefiSecure {
        return String::new();
    }
    let certificates = vm.status.secure_boot_certificates.iter().flatten();
    lines(certificates.map(|entry| format!("{}: {}", entry.variable, entry.common_name)))
}
