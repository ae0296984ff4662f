//! What a VM needs from the software of its host.

use super::{Firmware, Vm, VmSpec};
use crate::Object;

impl VmSpec {
    /// The optional features of a hypervisor that the VM cannot start without.
    pub fn required_features(&self) -> Vec<&'static str> {
        let firmware = match self.firmware {
            Firmware::Bios => None,
            Firmware::Uefi => Some("uefi"),
            Firmware::UefiSecure => Some("uefi_secure"),
        };
        firmware.into_iter().chain(self.tpm.then_some("tpm")).collect()
    }
}

/// A sentence for each thing that the VM needs and a hypervisor does not have. `machine_types` is
/// empty if they are unknown.
pub fn unmet(
    vm: &Object<Vm>,
    missing_features: &[impl AsRef<str>],
    machine_types: &[String],
) -> Vec<String> {
    let mut unmet = Vec::new();
    for feature in vm.spec.required_features() {
        if missing_features.iter().any(|missing| missing.as_ref() == feature) {
            unmet.push(format!("the software for {feature} is missing"));
        }
    }

    // A running guest keeps its machine type when it migrates back.
    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    let platform = hardware.and_then(|hardware| hardware.platform.as_ref());
    let running = platform.map(|platform| &platform.machine_type);
    let mut needed = running.into_iter().chain(&vm.spec.machine_type);
    if !machine_types.is_empty()
        && let Some(name) = needed.find(|name| !machine_types.contains(name))
    {
        unmet.push(format!("the machine type {name} is missing"));
    }
    unmet
}
