//! The files of one guest.
//!
//! ```text
//!   DATA/xen/UID/run.json                 the current run; absent after it has ended
//!                domain.cfg, xl.log       the input and the output of the last `xl create`
//!                serial.log, serial.old   the console's output
//! ```

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use novacron_base::file::AtomicFile;
use novacron_driver::Handle;
use novacron_model::{Result, Time};
use serde::{Deserialize, Serialize};

use crate::config::DomainConfig;
use crate::io_error;

const RECORD: &str = "run.json";
const SERIAL_LOG: &str = "serial.log";
const OLD_SERIAL_LOG: &str = "serial.old";
/// The serial log is rotated at this size.
const MAX_SERIAL_LOG: u64 = 1 << 20;

/// One run of a guest. It spans several domains, because each reboot creates a new one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Record {
    pub handle: Handle,
    pub started: Time,
    pub config: DomainConfig,
    /// False while the domain is being built or replaced. Such a domain is never adopted.
    pub is_complete: bool,
    /// The QEMU process that serves the disk files.
    pub backend_pid: Option<u32>,
}

#[derive(Debug, Clone)]
pub struct RunDir(pub PathBuf);

impl RunDir {
    pub fn config_path(&self) -> PathBuf {
        self.0.join("domain.cfg")
    }

    pub fn log_path(&self) -> PathBuf {
        self.0.join("xl.log")
    }

    pub fn load(&self) -> Result<Option<Record>> {
        let path = self.0.join(RECORD);
        let read = or_default(fs::read(&path).map(Some));
        let Some(bytes) = read.map_err(|error| io_error("read", &path, &error))? else {
            return Ok(None);
        };

        // Only a host crash leaves a partial record, and no domain survives that.
        let parsed = serde_json::from_slice::<Record>(&bytes);
        Ok(parsed
            .inspect_err(|error| tracing::warn!(?path, %error, "cannot read a Xen guest"))
            .ok())
    }

    /// Replaces the record atomically. It is not synced, because no domain survives a host crash.
    pub fn save(&self, record: &Record) -> Result<()> {
        let path = self.0.join(RECORD);
        let write = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
            AtomicFile::new(&path).volatile().write(serde_json::to_vec(record)?)
        };
        write().map_err(|error| io_error("write", &path, &error))
    }

    pub fn remove_record(&self) -> Result<()> {
        let path = self.0.join(RECORD);
        or_default(fs::remove_file(&path)).map_err(|error| io_error("remove", &path, &error))
    }

    pub fn remove(&self) -> Result<()> {
        or_default(fs::remove_dir_all(&self.0)).map_err(|error| io_error("remove", &self.0, &error))
    }

    pub fn append_serial(&self, output: &[u8]) -> io::Result<()> {
        let path = self.0.join(SERIAL_LOG);
        let mut log = OpenOptions::new().append(true).create(true).open(&path)?;
        log.write_all(output)?;

        if log.metadata()?.len() >= MAX_SERIAL_LOG {
            fs::rename(&path, self.0.join(OLD_SERIAL_LOG))?;
        }
        Ok(())
    }

    pub fn prepend_serial(&self, before: &[u8]) -> Result<()> {
        let path = self.0.join(OLD_SERIAL_LOG);
        let old = tail(std::slice::from_ref(&path), MAX_SERIAL_LOG)?;
        fs::write(&path, [before, old.as_slice()].concat())
            .map_err(|error| io_error("write", &path, &error))
    }

    pub fn serial_tail(&self, limit: u64) -> Result<Vec<u8>> {
        tail(&[self.0.join(OLD_SERIAL_LOG), self.0.join(SERIAL_LOG)], limit)
    }

    pub fn log_tail(&self, limit: u64) -> Result<Vec<u8>> {
        tail(&[self.log_path()], limit)
    }
}

/// The last `limit` bytes of these files together.
fn tail(paths: &[PathBuf], limit: u64) -> Result<Vec<u8>> {
    let mut content = Vec::new();
    for path in paths.iter().map(Path::new) {
        content.extend(or_default(fs::read(path)).map_err(|error| io_error("read", path, &error))?);
    }

    let start = content.len().saturating_sub(usize::try_from(limit).unwrap_or(usize::MAX));
    Ok(content.split_off(start))
}

/// Treats a missing file as an empty result.
fn or_default<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_serial_log_is_bounded_and_keeps_the_latest_output() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = RunDir(temporary.path().to_owned());
        assert_eq!(dir.serial_tail(10), Ok(Vec::new()));
        for byte in b'a'..=b'h' {
            dir.append_serial(&vec![byte; 1 << 19]).unwrap();
        }
        dir.append_serial(b"end").unwrap();
        assert_eq!(dir.serial_tail(5).unwrap(), b"hhend");
        assert_eq!(dir.serial_tail(u64::MAX).unwrap().len(), (1 << 20) + 3);
    }
}
