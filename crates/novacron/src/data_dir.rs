//! The data directory: created with mode 0700 and locked by one daemon at a time.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::fs::{FlockOperation, flock};

/// Number of lock attempts, `LOCK_RETRY_DELAY` apart, before the directory counts as in use.
const LOCK_ATTEMPTS: u32 = 20;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);
/// Holds the version that created the directory. Releases up to 0.2.0 did not write it.
const CREATOR_FILE: &str = "created-by";

/// A data directory that this process owns until it is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    _lock: File,
}

impl DataDir {
    /// Creates the directory if necessary and locks it exclusively.
    pub fn open(path: &Path) -> Result<Self> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .with_context(|| format!("cannot create the data directory {}", path.display()))?;

        let cannot_write = || format!("cannot write in the data directory {}", path.display());
        let lock_path = path.join("lock");

        // Only a new directory is marked: an unmarked one keeps the defaults of release 0.2.
        if !lock_path.exists() && !path.join("store").exists() {
            let version = concat!(env!("CARGO_PKG_VERSION"), "\n");
            fs::write(path.join(CREATOR_FILE), version).with_context(cannot_write)?;
        }

        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(&lock_path)
            .with_context(cannot_write)?;
        if !try_lock(&lock, FlockOperation::NonBlockingLockExclusive) {
            bail!(
                "the data directory {} is in use by another novacron; stop it first, \
                 or pass another --data-dir",
                path.display()
            );
        }
        Ok(Self { path: path.to_path_buf(), _lock: lock })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Tries to take the lock, retrying briefly. A killed daemon holds it until its last thread exits
/// and, if it was starting a guest, until that child process has executed QEMU.
fn try_lock(lock: &File, operation: FlockOperation) -> bool {
    (0..LOCK_ATTEMPTS).any(|attempt| {
        if attempt > 0 {
            std::thread::sleep(LOCK_RETRY_DELAY);
        }
        flock(lock, operation).is_ok()
    })
}

/// Whether a daemon holds the directory.
pub fn in_use(path: &Path) -> bool {
    let lock = File::open(path.join("lock"));
    lock.is_ok_and(|lock| !try_lock(&lock, FlockOperation::NonBlockingLockShared))
}

/// Whether release 0.2.0 or an earlier one created the directory. Such an installation keeps the
/// defaults of those releases.
pub fn is_from_0_2(path: &Path) -> bool {
    path.join("store").exists() && !path.join(CREATOR_FILE).exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_daemon_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let first = DataDir::open(dir.path()).unwrap();
        let refused = DataDir::open(dir.path()).unwrap_err().to_string();
        assert!(refused.contains("in use by another novacron"), "{refused}");
        drop(first);
        DataDir::open(dir.path()).unwrap();
    }
}
