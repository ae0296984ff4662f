//! The replicated copy of a VM's UEFI variables and TPM state. It is a section of the VM, and of
//! each snapshot, that the API never returns.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Firmware, VmSpec};
use crate::secret::Secret;

/// The name of the section. Writer: the agent of the VM's node.
pub const SECTION: &str = "firmware";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedFirmware {
    /// The epoch of the placement that saved it. The files on that node may be newer.
    pub epoch: u64,
    /// SHA-256 of the driver's archive, in base64.
    pub digest: String,
    /// [`prefix`], then the archive in base64.
    pub archive: Secret,
}

/// The start of the plain text. It ties the secret to one VM, so that a worker can have only the
/// state of its own VMs encrypted and decrypted.
pub fn prefix(vm: Uuid) -> String {
    format!("firmware of {vm}:")
}

impl VmSpec {
    /// Whether the VM has UEFI variables or a TPM.
    pub fn has_firmware_state(&self) -> bool {
        self.tpm || self.firmware != Firmware::Bios
    }
}
