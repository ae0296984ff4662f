//! Packs a VM's UEFI variables and TPM state into one archive, and unpacks it: a JSON object of
//! base64 files, compressed with zstd.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use novacron_base::file::AtomicFile;
use novacron_base::task::spawn_blocking;
use novacron_driver::{FirmwareState, still_running};
use novacron_model::compute::vm::firmware_state::SecureBootCertificate;
use novacron_model::{Code, Error, Result};
use uuid::Uuid;

use super::{VARIABLES, VARIABLES_SECURE, VmStateDir, secure_boot};
use crate::run_dir::io_failed;
use crate::{QemuHypervisor, tpm};

/// The last is the TPM's non-volatile memory; its other files do not outlast a power cycle.
const FILES: [&str; 3] = [VARIABLES, VARIABLES_SECURE, "tpm/tpm2-00.permall"];
/// Each file is smaller than 1 MiB.
const UNPACKED_MAX: usize = 4 << 20;
const COMPRESSION_LEVEL: i32 = 3;

#[async_trait]
impl FirmwareState for QemuHypervisor {
    async fn read(&self, uid: Uuid) -> Result<Option<Vec<u8>>> {
        let dir = VmStateDir::new(&self.shared.config.data_dir, uid);
        let packed = spawn_blocking(move || dir.pack()).await;
        packed.unwrap_or_else(|error| Err(Error::internal(error.to_string())))
    }

    async fn write(&self, uid: Uuid, archive: &[u8]) -> Result<()> {
        let guest_lock = self.shared.guest_lock(uid);
        let _guard = guest_lock.lock().await;
        if self.shared.find(uid)?.is_some() {
            return Err(still_running(uid));
        }

        let dir = VmStateDir::new(&self.shared.config.data_dir, uid);
        tpm::stop(&dir.tpm_path()).await?;
        dir.unpack(archive)
    }

    fn certificates(&self, archive: &[u8]) -> Vec<SecureBootCertificate> {
        let variables = decode(archive).and_then(|mut files| files.remove(VARIABLES_SECURE));
        secure_boot::certificates(&variables.unwrap_or_default())
    }
}

impl VmStateDir {
    fn pack(&self) -> Result<Option<Vec<u8>>> {
        let mut files = BTreeMap::new();
        for name in FILES {
            match fs::read(self.path.join(name)) {
                Ok(content) => drop(files.insert(name, BASE64.encode(content))),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(io_failed("read in", &self.path, &error)),
            }
        }
        if files.is_empty() {
            return Ok(None);
        }

        let json = serde_json::json!(files).to_string();
        let packed = zstd::bulk::compress(json.as_bytes(), COMPRESSION_LEVEL);
        packed.map(Some).map_err(|error| io_failed("pack", &self.path, &error))
    }

    /// Changes nothing unless the whole archive is valid.
    fn unpack(&self, archive: &[u8]) -> Result<()> {
        let mut files = decode(archive).ok_or_else(|| {
            Error::new(Code::Invalid, "the saved UEFI variables and TPM state are damaged")
        })?;

        self.tpm()?;
        for name in FILES {
            let path = self.path.join(name);
            let done = match files.remove(name) {
                Some(content) => AtomicFile::new(&path).write(content),
                None if path.exists() => fs::remove_file(&path),
                None => Ok(()),
            };
            done.map_err(|error| io_failed("write", &path, &error))?;
        }
        Ok(())
    }
}

fn decode(archive: &[u8]) -> Option<BTreeMap<String, Vec<u8>>> {
    let json = zstd::bulk::decompress(archive, UNPACKED_MAX).ok()?;
    let files: BTreeMap<String, String> = serde_json::from_slice(&json).ok()?;
    files.into_iter().map(|(name, text)| Some((name, BASE64.decode(text).ok()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_replaces_the_whole_state_unless_it_is_damaged() {
        let data = tempfile::tempdir().unwrap();
        let [from, to] = [Uuid::nil(), Uuid::max()].map(|uid| VmStateDir::new(data.path(), uid));
        assert_eq!(from.pack().unwrap(), None);
        for (dir, name) in [(&from, FILES[0]), (&from, FILES[2]), (&to, FILES[1])] {
            dir.tpm().unwrap();
            fs::write(dir.path.join(name), name).unwrap();
        }
        let (archive, before) = (from.pack().unwrap().unwrap(), to.pack().unwrap());
        assert_eq!(to.unpack(&archive[..archive.len() - 1]).unwrap_err().code, Code::Invalid);
        assert_eq!(to.pack().unwrap(), before);
        to.unpack(&archive).unwrap();
        assert_eq!(to.pack().unwrap(), Some(archive));
    }
}
