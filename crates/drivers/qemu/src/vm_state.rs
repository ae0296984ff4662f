//! Non-disk VM state that persists across starts: UEFI variables and TPM state, stored in
//! `<data>/vms/<uid>/` (mode 0700).

mod archive;
mod boot_entry;
mod secure_boot;
mod variable_store;

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use novacron_base::file::AtomicFile;
use novacron_driver::Machine;
use novacron_model::compute::vm::Firmware;
use novacron_model::{Error, Result};
use uuid::Uuid;

use super::command::FirmwareFiles;
use super::run_dir::io_failed;

/// Paths of the UEFI code and the variables template on Debian, Fedora and Arch.
const UEFI: [(&str, &str); 4] = [
    ("/usr/share/OVMF/OVMF_CODE_4M.fd", "/usr/share/OVMF/OVMF_VARS_4M.fd"),
    ("/usr/share/OVMF/OVMF_CODE.fd", "/usr/share/OVMF/OVMF_VARS.fd"),
    ("/usr/share/edk2/ovmf/OVMF_CODE.fd", "/usr/share/edk2/ovmf/OVMF_VARS.fd"),
    ("/usr/share/edk2/x64/OVMF_CODE.4m.fd", "/usr/share/edk2/x64/OVMF_VARS.4m.fd"),
];
/// The same for Secure Boot, with the vendors' keys enrolled.
const UEFI_SECURE: [(&str, &str); 3] = [
    ("/usr/share/OVMF/OVMF_CODE_4M.ms.fd", "/usr/share/OVMF/OVMF_VARS_4M.ms.fd"),
    ("/usr/share/OVMF/OVMF_CODE.ms.fd", "/usr/share/OVMF/OVMF_VARS.ms.fd"),
    ("/usr/share/edk2/ovmf/OVMF_CODE.secboot.fd", "/usr/share/edk2/ovmf/OVMF_VARS.secboot.fd"),
];

const VARIABLES: &str = "variables.fd";
const VARIABLES_SECURE: &str = "variables-secure.fd";

/// The path of the UEFI firmware on this host.
pub(crate) fn uefi() -> Option<&'static str> {
    find(&UEFI).map(|(code, _)| code)
}

/// The kinds of firmware that are not installed on this host.
pub(super) fn missing() -> impl Iterator<Item = &'static str> {
    let kinds = [("uefi", &UEFI[..]), ("uefi_secure", &UEFI_SECURE[..])];
    kinds.into_iter().filter(|(_, pairs)| find(pairs).is_none()).map(|(kind, _)| kind)
}

fn find(pairs: &[(&'static str, &'static str)]) -> Option<(&'static str, &'static str)> {
    pairs.iter().copied().find(|(code, vars)| Path::new(code).exists() && Path::new(vars).exists())
}

pub(super) struct VmStateDir {
    path: PathBuf,
}

impl VmStateDir {
    /// `data` is the driver's data directory. Does no I/O.
    pub fn new(data: &Path, uid: Uuid) -> Self {
        Self { path: data.join("vms").join(uid.to_string()) }
    }

    /// Returns the firmware files, created on first use; `None` for QEMU's built-in BIOS. New
    /// variables get a boot entry for `loader`.
    pub fn firmware(
        &self,
        firmware: Firmware,
        loader: Option<&str>,
    ) -> Result<Option<FirmwareFiles>> {
        let (found, name) = match firmware {
            Firmware::Bios => return Ok(None),
            Firmware::Uefi => (find(&UEFI), VARIABLES),
            Firmware::UefiSecure => (find(&UEFI_SECURE), VARIABLES_SECURE),
        };
        let Some((code, template)) = found else {
            return Err(Error::unsupported("this node has no UEFI firmware")
                .hint("install it there (sudo apt install ovmf), or use firmware bios"));
        };

        let variables = self.path.join(name);
        if !exists(&variables)? {
            self.create()?;
            initial_variables(template, loader)
                .and_then(|content| AtomicFile::new(&variables).write(content))
                .map_err(|error| io_failed("write the UEFI variables in", &self.path, &error))?;
        }
        Ok(Some(FirmwareFiles { code: code.into(), variables }))
    }

    /// Adds the certificates of 2023 before a boot, if the machine asks for them. A guest that has
    /// deleted its keys or filled the store starts without them.
    pub fn enroll_certificates(&self, machine: &Machine) -> Result<()> {
        let boots_securely = machine.firmware == Firmware::UefiSecure && !machine.incoming;
        if !machine.enroll_certificates || !boots_securely {
            return Ok(());
        }

        let path = self.path.join(VARIABLES_SECURE);
        let failed = |error| io_failed("enroll certificates in", &path, &error);
        let old = fs::read(&path).map_err(failed)?;
        match secure_boot::enroll_2023(&old) {
            Some(new) if new != old => {
                AtomicFile::new(&path).write(new).map_err(failed)?;
                tracing::info!(vm = machine.name, "enrolled the Secure Boot certificates of 2023");
            }
            Some(_) => {}
            None => tracing::warn!(vm = machine.name, "cannot enroll the Secure Boot certificates"),
        }
        Ok(())
    }

    /// Copies the UEFI variables of another VM, unless this one has its own: boot entries and
    /// enrolled keys belong with the disk contents. TPM state is unique to a machine and is never
    /// copied.
    pub fn inherit(&self, from: &Self) -> Result<()> {
        for name in [VARIABLES, VARIABLES_SECURE] {
            let source = from.path.join(name);
            let target = self.path.join(name);
            if exists(&source)? && !exists(&target)? {
                self.create()?;
                copy(&source, &target)
                    .map_err(|error| io_failed("copy UEFI variables to", &self.path, &error))?;
            }
        }
        Ok(())
    }

    /// The path of the TPM state directory, which may not exist.
    pub fn tpm_path(&self) -> PathBuf {
        self.path.join("tpm")
    }

    /// The TPM state directory, created on first use.
    pub fn tpm(&self) -> Result<PathBuf> {
        let path = self.tpm_path();
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&path);
        made.map_err(|error| io_failed("create", &path, &error))?;
        Ok(path)
    }

    pub fn remove(&self) -> Result<()> {
        match fs::remove_dir_all(&self.path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(io_failed("remove", &self.path, &error))
            }
            _ => Ok(()),
        }
    }

    fn create(&self) -> Result<()> {
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.path);
        made.map_err(|error| io_failed("create", &self.path, &error))
    }
}

fn initial_variables(template: &str, loader: Option<&str>) -> std::io::Result<Vec<u8>> {
    let template = fs::read(template)?;
    // A template without Secure Boot has no keys to add to.
    let template = secure_boot::enroll_2023(&template).unwrap_or(template);

    let Some(loader) = loader else { return Ok(template) };
    Ok(boot_entry::add(&template, loader).unwrap_or_else(|| {
        tracing::warn!(loader, "cannot add a boot entry to this firmware's variables");
        template
    }))
}

/// Copies a file atomically and durably.
fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    AtomicFile::new(to).write(fs::read(from)?)
}

fn exists(path: &Path) -> Result<bool> {
    path.try_exists().map_err(|error| io_failed("read", path, &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uefi_variables_are_created_once_per_vm() {
        let data = tempfile::tempdir().unwrap();
        let state_dir = VmStateDir::new(data.path(), Uuid::nil());
        assert_eq!(state_dir.firmware(Firmware::Bios, None).unwrap(), None);
        let plain = state_dir.firmware(Firmware::Uefi, None).unwrap().unwrap();
        let secure = state_dir.firmware(Firmware::UefiSecure, None).unwrap().unwrap();
        assert_ne!(plain.variables, secure.variables);
        fs::write(&plain.variables, "written by the guest").unwrap();
        let again = state_dir.firmware(Firmware::Uefi, None).unwrap().unwrap();
        assert_eq!(fs::read(again.variables).unwrap(), b"written by the guest");
        let clone = VmStateDir::new(data.path(), Uuid::max());
        for own in ["written by the guest", "its own"] {
            clone.inherit(&state_dir).unwrap();
            let variables = clone.firmware(Firmware::Uefi, None).unwrap().unwrap().variables;
            assert_eq!(fs::read(&variables).unwrap(), own.as_bytes());
            fs::write(variables, "its own").unwrap();
        }
        state_dir.remove().unwrap();
        state_dir.remove().unwrap();
        assert!(!data.path().join("vms").join(Uuid::nil().to_string()).exists());
    }
}
