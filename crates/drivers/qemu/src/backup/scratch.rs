//! Shares the data directory's free space among the scratch files of running backups.
//!
//! The files are sparse, so each backup claims the size that they may grow to. It gets at most half
//! of the space that is neither used nor claimed. The rest stays for the guests' own disks, which
//! may be on the same file system.

use std::sync::atomic::Ordering;

use novacron_driver::backup::Capture;
use novacron_model::{Bytes, Code, Error, Result};

use crate::guest::Guest;
use crate::run_dir::io_failed;
use crate::{QemuHypervisor, lock};

const SCRATCH_MIN: Bytes = Bytes::mib(4);

impl QemuHypervisor {
    /// Claims scratch space until the capture is released. Returns the limit per disk, in bytes.
    pub(super) fn claim_scratch(&self, guest: &Guest, capture: &Capture) -> Result<u64> {
        let directory = guest.run.path();
        let stats = rustix::fs::statvfs(directory);
        let stats = stats.map_err(|error| io_failed("measure", directory, &error.into()))?;
        let free = stats.f_bavail.saturating_mul(stats.f_frsize);
        // The lock orders the claims of backups that start together.
        let guests = lock(&self.shared.guests);
        let others = guests.values().filter(|other| other.handle.uid != guest.handle.uid);
        let claimed: u64 = others.map(|other| other.scratch_claim.load(Ordering::Relaxed)).sum();
        let limit = disk_limit(free, claimed, capture.disks.len(), capture.scratch_limit)?;
        let claim: u64 = capture.disks.iter().map(|disk| file_size(limit, disk.size.0)).sum();
        guest.scratch_claim.store(claim, Ordering::Relaxed);
        Ok(limit)
    }
}

fn disk_limit(free: u64, claimed: u64, disks: usize, requested: Option<Bytes>) -> Result<u64> {
    let share = free.saturating_sub(claimed) / 2 / disks.max(1) as u64;
    let limit = requested.map_or(share, |requested| requested.0.min(share));
    if limit < SCRATCH_MIN.0 {
        let message = "the node's data directory has no space for the backup's scratch files";
        return Err(Error::new(Code::StorageFull, message)
            .hint("free space on the VM's node, or run fewer backups at once"));
    }
    Ok(limit)
}

/// The size of a disk's scratch file: at most a copy of the whole disk, with qcow2's tables.
pub(super) fn file_size(limit: u64, disk_size: u64) -> u64 {
    let size = limit.min(disk_size + disk_size / 1000 + Bytes::mib(64).0);
    size - size % Bytes::MIB
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_backups_cannot_fill_the_file_system() {
        let (free, mut claimed, mut backups) = (Bytes::mib(1024).0, 0, 0);
        while let Ok(limit) = disk_limit(free, claimed, 2, None) {
            claimed += 2 * file_size(limit, Bytes::mib(4096).0);
            backups += 1;
        }
        assert_eq!((backups, free - claimed), (7, Bytes::mib(8).0));
    }
}
