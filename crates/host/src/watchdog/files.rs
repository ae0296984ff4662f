//! The directory that the daemon and the watchdogs share. Every change is a single system call.
//!
//! ```text
//!  lease                     boot id, lease number and expiry, written twice
//!  guests/UID.PID.TICKS      a guest to kill when the lease expires
//!  ended/UID.PID.TICKS       a guest that was killed
//! ```
//!
//! The lease file is overwritten in place, which needs no free space on a full disk.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use novacron_model::cluster::lease::Lease;
use rustix::fs::{FlockOperation, flock};
use uuid::Uuid;

use novacron_model::compute::guest::Handle;

const GUESTS: &str = "guests";
const ENDED: &str = "ended";

/// The directory of a node's fencing watchdogs.
#[derive(Debug, Clone)]
pub struct Files {
    dir: PathBuf,
    boot_id: String,
}

/// Identifies a guest process uniquely within this boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Guest {
    pub uid: Uuid,
    pub pid: u32,
    pub start_ticks: u64,
}

impl Guest {
    pub fn of(handle: &Handle) -> Self {
        Self { uid: handle.uid, pid: handle.pid, start_ticks: handle.start_ticks }
    }

    fn name(&self) -> String {
        format!("{}.{}.{}", self.uid, self.pid, self.start_ticks)
    }

    fn parse(name: &str) -> Option<Self> {
        let mut parts = name.split('.');
        let guest = Self {
            uid: parts.next()?.parse().ok()?,
            pid: parts.next()?.parse().ok()?,
            start_ticks: parts.next()?.parse().ok()?,
        };
        Some(guest)
    }
}

impl Files {
    /// Does no I/O.
    pub fn new(dir: &Path, boot_id: String) -> Self {
        Self { dir: dir.to_owned(), boot_id }
    }

    /// Creates the directory and discards state from an earlier boot.
    pub fn prepare(&self) -> io::Result<()> {
        if self.lease().is_none() && self.dir.exists() {
            fs::remove_dir_all(&self.dir)?;
        }
        for folder in [GUESTS, ENDED] {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(self.dir.join(folder))?;
        }
        Ok(())
    }

    /// Reads the lease; `None` if there is none for this boot or it is being written right now.
    pub fn lease(&self) -> Option<Lease> {
        let text = fs::read_to_string(self.dir.join("lease")).ok()?;
        let (one, other) = text.trim_end().split_once('\n')?;
        let mut fields = one.split(' ').filter(|_| one == other);
        fields.next().filter(|boot| *boot == self.boot_id)?;
        let number = fields.next()?.parse().ok()?;
        let until = Duration::from_millis(fields.next()?.parse().ok()?);
        Some(Lease { number, until })
    }

    pub fn set_lease(&self, lease: Lease) -> io::Result<()> {
        let (number, until) = (lease.number, lease.until.as_millis());
        let line = format!("{} {number:020} {until:020}\n", self.boot_id);
        let path = self.dir.join("lease");
        let file =
            OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(path)?;
        file.write_all_at(line.repeat(2).as_bytes(), 0)
    }

    pub fn add(&self, guest: &Guest) -> io::Result<()> {
        File::create(self.dir.join(GUESTS).join(guest.name())).map(drop)
    }

    pub fn remove(&self, guest: &Guest) -> io::Result<()> {
        match fs::remove_file(self.dir.join(GUESTS).join(guest.name())) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    pub fn guests(&self) -> io::Result<Vec<Guest>> {
        let mut guests = Vec::new();
        for entry in fs::read_dir(self.dir.join(GUESTS))? {
            guests.extend(entry?.file_name().to_str().and_then(Guest::parse));
        }
        Ok(guests)
    }

    /// Records that a guest was fenced. The other watchdog may already have done so.
    pub fn mark_fenced(&self, guest: &Guest) -> io::Result<()> {
        File::create(self.dir.join(ENDED).join(guest.name()))?;
        self.remove(guest)
    }

    pub fn was_fenced(&self, guest: &Guest) -> bool {
        self.dir.join(ENDED).join(guest.name()).exists()
    }

    /// Locks a watchdog slot; `None` if another process holds it.
    pub fn lock_slot(&self, slot: u8) -> io::Result<Option<File>> {
        let path = self.dir.join(format!("keeper{slot}"));
        let file =
            OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(path)?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(file)),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(boot: &str, dir: &Path) -> Files {
        let files = Files::new(&dir.join("keeper"), boot.to_owned());
        files.prepare().unwrap();
        files
    }

    #[test]
    fn state_survives_daemon_restart_but_not_reboot() {
        let dir = tempfile::tempdir().unwrap();
        let first = files("one", dir.path());
        let lease = Lease { number: 3, until: Duration::from_millis(12_345) };
        let guest = Guest { uid: Uuid::from_u128(7), pid: 42, start_ticks: 9 };
        first.set_lease(lease).unwrap();
        first.add(&guest).unwrap();
        let next = files("one", dir.path());
        assert_eq!((next.lease(), next.guests().unwrap()), (Some(lease), vec![guest]));
        next.mark_fenced(&guest).unwrap();
        next.mark_fenced(&guest).unwrap();
        assert!(next.was_fenced(&guest) && next.guests().unwrap().is_empty());
        let booted = files("two", dir.path());
        assert_eq!(booted.lease(), None);
        assert!(!booted.was_fenced(&guest));
    }

    #[test]
    fn partially_written_lease_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let files = files("one", dir.path());
        files.set_lease(Lease { number: 3, until: Duration::from_secs(1) }).unwrap();
        let path = dir.path().join("keeper/lease");
        let whole = fs::read_to_string(&path).unwrap();
        fs::write(&path, whole.replacen("1000", "9000", 1)).unwrap();
        assert_eq!(files.lease(), None);
    }

    #[test]
    fn slot_lock_is_exclusive() {
        let dir = tempfile::tempdir().unwrap();
        let files = files("one", dir.path());
        let first = files.lock_slot(1).unwrap();
        assert!(first.is_some() && files.lock_slot(1).unwrap().is_none());
        assert!(files.lock_slot(2).unwrap().is_some());
        drop(first);
        assert!(files.lock_slot(1).unwrap().is_some());
    }
}
