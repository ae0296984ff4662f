//! The replicated copy of a VM's UEFI variables and TPM state. It is a section of the VM, and of
//! each snapshot, that the API never returns.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Firmware, VmSpec};
use crate::secret::Secret;
use crate::units::Time;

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

/// The name of the VM's section with its [`SecureBootCertificate`]s.
pub const CERTIFICATES: &str = "secure_boot_certificates";

/// A certificate in a VM's UEFI variables.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecureBootCertificate {
    /// `db` if it signs boot loaders, `KEK` if it signs changes of `db`, or `PK` for the platform key.
    pub variable: String,
    /// The common name of its subject.
    pub common_name: String,
    /// When its authority stops signing. The firmware ignores this time.
    pub expires_at: Time,
    /// Its SHA-256 fingerprint, in hexadecimal.
    pub sha256: String,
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
