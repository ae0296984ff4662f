//! The claim watcher: kills a frozen guest whose locks keep its VM from starting on another node.
//!
//! It reads shared directories, which may hang. So it is a process of its own, apart from the
//! watchdogs, with one thread for each pool. It runs only while the lease is expired.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use uuid::Uuid;

use super::files::{Files, List};
use super::watch::log;
use super::{GuestProcess, freezer, locks};
use crate::hardware::{boot_id, since_boot};

/// The slot that the claim watcher holds, after those of the watchdogs.
pub const CLAIM_WATCHER_SLOT: u8 = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A disk that a frozen guest has locked.
struct LockedDisk {
    guest: GuestProcess,
    epoch: u64,
    claims_dir: PathBuf,
}

/// Returns once the lease is valid or no guest is frozen, or at once if another watcher runs.
pub fn watch_claims(dir: &Path) -> io::Result<()> {
    let files = Files::new(dir, boot_id());
    let Some(_slot) = files.lock_slot(CLAIM_WATCHER_SLOT)? else { return Ok(()) };

    let mut pools = BTreeSet::new();
    while !frozen_guests(&files)?.is_empty() {
        for disk in locked_disks(&files)? {
            if let Some(pool) = disk.claims_dir.parent().map(Path::to_owned)
                && pools.insert(pool.clone())
            {
                let files = files.clone();
                thread::Builder::new().spawn(move || watch_pool(&files, &pool))?;
            }
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn frozen_guests(files: &Files) -> io::Result<Vec<GuestProcess>> {
    if files.lease().is_some_and(|lease| lease.holds(since_boot())) {
        return Ok(Vec::new());
    }
    files.guests(List::Freeze)
}

fn locked_disks(files: &Files) -> io::Result<Vec<LockedDisk>> {
    let mut disks = Vec::new();
    for guest in frozen_guests(files)? {
        // A guest that cannot be read now must not hide the others. The next poll tries again.
        let Ok(epoch) = files.epoch(guest) else { continue };
        for volume in locks::open_volumes(guest).unwrap_or_default() {
            disks.push(LockedDisk { guest, epoch, claims_dir: volume.claims_dir });
        }
    }
    Ok(disks)
}

/// Ends with the process. A pool that cannot be read is tried again.
fn watch_pool(files: &Files, pool: &Path) {
    loop {
        for LockedDisk { guest, epoch, claims_dir } in locked_disks(files).unwrap_or_default() {
            if claims_dir.starts_with(pool)
                && let Ok(Some(reason)) = reason_to_kill(&claims_dir, guest.uid, epoch)
                && let Err(error) = kill(files, guest, reason)
            {
                log(&format!("guest {} cannot be killed: {error}", guest.uid));
            }
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn reason_to_kill(claims_dir: &Path, vm: Uuid, epoch: u64) -> io::Result<Option<&'static str>> {
    let entries = match fs::read_dir(claims_dir) {
        // The pool is not shared, or not mounted.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        entries => entries?,
    };

    let prefix = format!("{vm}.");
    let mut latest = None;
    for entry in entries {
        let name = entry?.file_name();
        let claimed = name.to_str().and_then(|name| name.strip_prefix(&prefix));
        latest = latest.max(claimed.and_then(|epoch| epoch.parse::<u64>().ok()));
    }

    // In a full pool, a successor may only be able to remove the guest's claim.
    let is_taken = latest.is_none_or(|latest| latest > epoch);
    Ok(is_taken.then_some("another node has claimed its disk"))
}

fn kill(files: &Files, guest: GuestProcess, reason: &str) -> io::Result<()> {
    if freezer::is_alive(guest)? {
        freezer::kill(guest)?;
        files.record_kill(guest, reason)?;
        log(&format!("killed frozen guest {}: {reason}", guest.uid));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_or_a_removed_claim_is_a_reason_to_kill() {
        let dir = tempfile::tempdir().unwrap();
        let vm = Uuid::from_u128(1);
        let claims_dir = dir.path().join("claims");
        let must_kill = || reason_to_kill(&claims_dir, vm, 3).unwrap().is_some();
        assert!(!must_kill(), "the pool is not mounted");

        fs::create_dir(&claims_dir).unwrap();
        assert!(must_kill());
        for (epoch, expected) in [(2, false), (3, false), (4, true)] {
            fs::write(claims_dir.join(format!("{vm}.{epoch}")), "").unwrap();
            assert_eq!(must_kill(), expected, "{epoch}");
        }
    }

    #[test]
    fn a_disk_that_was_opened_after_the_registration_is_watched() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::new(&dir.path().join("keeper"), boot_id());
        files.prepare().unwrap();
        let guest = GuestProcess { uid: Uuid::nil(), pid: std::process::id(), start_ticks: 0 };
        files.add_to_freeze(guest, 3).unwrap();
        assert!(locked_disks(&files).unwrap().is_empty());

        fs::create_dir(dir.path().join("volumes")).unwrap();
        let _disk = fs::File::create(dir.path().join("volumes/new.qcow2")).unwrap();
        assert_eq!(locked_disks(&files).unwrap()[0].claims_dir, dir.path().join("epochs/new"));
    }
}
