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

use novacron_model::storage::disk_source::ClaimedFile;
use uuid::Uuid;

use super::files::{Files, List};
use super::watch::log;
use super::{GuestProcess, HeldDisks, freezer};
use crate::hardware::{boot_id, since_boot};

/// The slot that the claim watcher holds, after those of the watchdogs.
pub const CLAIM_WATCHER_SLOT: u8 = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Returns once the lease is valid or no guest is frozen, or at once if another watcher runs.
pub fn watch_claims(dir: &Path) -> io::Result<()> {
    let files = Files::new(dir, boot_id());
    let Some(_slot) = files.lock_slot(CLAIM_WATCHER_SLOT)? else { return Ok(()) };

    let mut pools = BTreeSet::new();
    loop {
        let guests = frozen_guests(&files)?;
        if guests.is_empty() {
            return Ok(());
        }

        for pool in guests.iter().flat_map(|(_, disks)| &disks.files).filter_map(pool_of) {
            if pools.insert(pool.clone()) {
                let files = files.clone();
                thread::Builder::new().spawn(move || watch_pool(&files, &pool))?;
            }
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn frozen_guests(files: &Files) -> io::Result<Vec<(GuestProcess, HeldDisks)>> {
    if files.lease().is_some_and(|lease| lease.holds(since_boot())) {
        return Ok(Vec::new());
    }

    let mut guests = Vec::new();
    for guest in files.guests(List::Freeze)? {
        match files.held_disks(guest) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            disks => guests.push((guest, disks?)),
        }
    }
    Ok(guests)
}

fn pool_of(file: &ClaimedFile) -> Option<PathBuf> {
    file.claims.parent().map(Path::to_owned)
}

/// Ends with the process. A pool that cannot be read is tried again.
fn watch_pool(files: &Files, pool: &Path) {
    loop {
        for (guest, disks) in frozen_guests(files).unwrap_or_default() {
            let mut in_pool =
                disks.files.iter().filter(|file| pool_of(file).as_deref() == Some(pool));
            let reason = in_pool
                .find_map(|file| reason_to_kill(file, guest.uid, disks.epoch).ok().flatten());
            if let Some(reason) = reason
                && let Err(error) = kill(files, guest, reason)
            {
                log(&format!("guest {} cannot be killed: {error}", guest.uid));
            }
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn reason_to_kill(file: &ClaimedFile, vm: Uuid, epoch: u64) -> io::Result<Option<&'static str>> {
    let prefix = format!("{vm}.");
    let mut latest = None;
    match fs::read_dir(&file.claims) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        entries => {
            for entry in entries? {
                let name = entry?.file_name();
                let claimed = name.to_str().and_then(|name| name.strip_prefix(&prefix));
                latest = latest.max(claimed.and_then(|epoch| epoch.parse::<u64>().ok()));
            }
        }
    }

    Ok(match latest {
        Some(latest) => (latest > epoch).then_some("another node has claimed its disk"),
        // In a full pool, a successor can only rename or remove the claim. An empty mount point
        // has no claims either, but then it has no disk.
        None => file.path.try_exists()?.then_some("its pool is too full to record a claim"),
    })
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
        let file = ClaimedFile { path: dir.path().join("disk"), claims: dir.path().join("claims") };
        let must_kill = || reason_to_kill(&file, vm, 3).unwrap().is_some();
        assert!(!must_kill(), "the pool is not mounted");

        fs::write(&file.path, "").unwrap();
        fs::create_dir(&file.claims).unwrap();
        assert!(must_kill());
        for (epoch, expected) in [(2, false), (3, false), (4, true)] {
            fs::write(file.claims.join(format!("{vm}.{epoch}")), "").unwrap();
            assert_eq!(must_kill(), expected, "{epoch}");
        }
    }
}
