//! Shares a directory's free space among the scratch files of running backups.
//!
//! The files are sparse, so each backup claims the size that they may grow to. It gets at most half
//! of the space that is neither used nor claimed. The rest stays for the guests' own disks, which
//! may be on the same file system.

use std::io;
use std::path::{self, PathBuf};
use std::sync::atomic::Ordering;

use novacron_driver::backup::Capture;
use novacron_model::{Bytes, Code, Error, Result};

use crate::guest::Guest;
use crate::run_dir::io_failed;
use crate::{QemuHypervisor, lock};

const SCRATCH_MIN: Bytes = Bytes::mib(4);
/// Below the file size limit of ext4.
const SCRATCH_MAX: Bytes = Bytes::gib(15 << 10);

/// The scratch file of one backup.
pub(super) struct ScratchSpace {
    pub path: PathBuf,
    /// The size that it may grow to, in bytes.
    pub limit: u64,
}

impl QemuHypervisor {
    /// Claims scratch space until the capture is released.
    pub(super) fn claim_scratch(&self, guest: &Guest, capture: &Capture) -> Result<ScratchSpace> {
        let directory =
            self.shared.config.backup_scratch_dir.as_deref().unwrap_or(guest.run.path());
        let failed = |error: io::Error| io_failed("use the scratch directory", directory, &error);
        let path =
            path::absolute(directory.join(format!("{}.scratch", capture.vm))).map_err(failed)?;
        let stats = rustix::fs::statvfs(directory).map_err(|error| failed(error.into()))?;
        let free = stats.f_bavail.saturating_mul(stats.f_frsize);

        // A copy of all disks, with qcow2's tables, is always enough.
        let total: u64 = capture.disks.iter().map(|disk| disk.size.0).sum();
        let mut wanted = total + total / 1000 + Bytes::mib(64).0;
        if let Some(per_disk) = capture.scratch_limit {
            wanted = wanted.min(per_disk.0.saturating_mul(capture.disks.len() as u64));
        }

        // The lock orders the claims of backups that start together.
        let guests = lock(&self.shared.guests);
        let others = guests.values().filter(|other| other.handle.uid != guest.handle.uid);
        let claimed: u64 = others.map(|other| other.scratch_claim.load(Ordering::Relaxed)).sum();
        let limit = file_limit(free, claimed, wanted)?;
        guest.scratch_claim.store(limit, Ordering::Relaxed);
        Ok(ScratchSpace { path, limit })
    }
}

fn file_limit(free: u64, claimed: u64, wanted: u64) -> Result<u64> {
    let limit = wanted.min(free.saturating_sub(claimed) / 2).min(SCRATCH_MAX.0);
    if limit < SCRATCH_MIN.0 {
        let message = "the node has no space for the backup's scratch file";
        return Err(Error::new(Code::StorageFull, message).hint(
            "free space on it, set [qemu] backup_scratch_dir, or run fewer backups at once",
        ));
    }
    Ok(limit - limit % Bytes::MIB)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_backups_cannot_fill_the_file_system() {
        let (free, mut claimed, mut backups) = (Bytes::mib(1024).0, 0, 0);
        while let Ok(limit) = file_limit(free, claimed, u64::MAX) {
            claimed += limit;
            backups += 1;
        }
        assert_eq!((backups, free - claimed), (8, Bytes::mib(4).0));
    }
}
