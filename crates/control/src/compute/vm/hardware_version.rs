//! Defaults and validation of a VM's hardware version.

use novacron_model::compute::vm::VmSpec;
use novacron_model::compute::vm::hardware_version::{FIRST, LATEST};
use novacron_model::{Error, Result};
use novacron_store::Snapshot;
use novacron_store::version::HARDWARE_VERSIONS;

use crate::cluster::member::version;

const FIELD: &str = "spec.hardware_version";

/// Completes a new VM or template. Their copies keep the hardware that the guest knows.
pub(crate) fn fill_new(state: &Snapshot, spec: &mut VmSpec) {
    if spec.driver.is_qemu() && version::is_active(state, HARDWARE_VERSIONS) {
        spec.hardware_version.get_or_insert(LATEST);
    }
}

/// A client that does not know the field must not change it, or be refused because of it.
pub(crate) fn keep_omitted(old: &VmSpec, new: &mut VmSpec) {
    if new.driver.is_qemu() {
        new.hardware_version = new.hardware_version.or(old.hardware_version);
    } else if new.hardware_version == old.hardware_version {
        new.hardware_version = None;
    }
}

/// Lowers the version of a VM from a newer cluster's backup, and returns a line for the log.
pub(super) fn lower_to_supported(state: &Snapshot, spec: &mut VmSpec) -> Option<String> {
    let supported = version::is_active(state, HARDWARE_VERSIONS).then_some(LATEST);
    if spec.hardware_version <= supported {
        return None;
    }

    spec.hardware_version = supported;
    Some(format!("the hardware version is {}, this cluster's latest", supported.unwrap_or(FIRST)))
}

pub(super) fn check(state: &Snapshot, spec: &VmSpec) -> Result<()> {
    let Some(number) = spec.hardware_version else { return Ok(()) };
    if !spec.driver.is_qemu() {
        let message = format!("driver {} has no hardware versions", spec.driver);
        return Err(Error::unsupported(message).at(FIELD));
    }
    if !(FIRST..=LATEST).contains(&number) {
        let message = format!("the hardware version must be between {FIRST} and {LATEST}");
        return Err(Error::invalid(FIELD, message));
    }
    version::require(state, HARDWARE_VERSIONS, "a hardware version")
        .map_err(|error| error.at(FIELD))
}
