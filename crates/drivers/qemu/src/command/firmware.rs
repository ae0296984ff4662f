//! Firmware and TPM on the command line.

use std::path::PathBuf;

use novacron_model::Result;
use novacron_model::compute::vm::Firmware;
use serde_json::json;

use super::{Args, text};
use novacron_driver::Machine;

/// UEFI code, shared and read-only, and the machine's own variables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in super::super) struct FirmwareFiles {
    pub code: PathBuf,
    pub variables: PathBuf,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    ReadOnly,
    ReadWrite,
}

impl Args {
    /// Adds the machine type, its UEFI flash drives and its TPM. `tpm` is the descriptor of the
    /// socket to the TPM emulator. `files` is `None` for the built-in BIOS.
    pub(super) fn firmware(
        &mut self,
        machine: &Machine,
        files: Option<&FirmwareFiles>,
        tpm: Option<i32>,
    ) -> Result<()> {
        let name = machine.platform.as_ref().map_or("q35", |platform| &platform.machine_type);
        let mut machine_options = format!("{},usb=off", super::escape_commas(name));

        if let Some(files) = files {
            self.flash("firmware", text(&files.code)?, Access::ReadOnly);
            self.flash("variables", text(&files.variables)?, Access::ReadWrite);
            machine_options += ",pflash0=firmware,pflash1=variables";
        }
        if machine.firmware == Firmware::UefiSecure {
            // The variables hold the Secure Boot keys, so only firmware code in system management
            // mode (SMM) may write them.
            machine_options += ",smm=on";
            self.option("-global", "driver=cfi.pflash01,property=secure,value=on");

            // With Secure Boot, suspend to RAM (S3) is off in every hardware version.
            // `sleep_states` turns it off only in the newer ones.
            self.option("-global", "ICH9-LPC.disable_s3=1");
        }
        self.option("-machine", machine_options);

        if let Some(socket) = tpm {
            self.option("-chardev", format!("socket,id=tpm,fd={socket}"));
            self.option("-tpmdev", "emulator,id=tpm0,chardev=tpm");
            self.json("-device", json!({"driver": "tpm-crb", "tpmdev": "tpm0"}));
        }
        Ok(())
    }

    fn flash(&mut self, node: &str, path: &str, access: Access) {
        let read_only = access == Access::ReadOnly;
        self.json(
            "-blockdev",
            json!({
                "node-name": node,
                "driver": "raw",
                "read-only": read_only,
                "file": {"driver": "file", "filename": path, "read-only": read_only},
            }),
        );
    }
}
