//! The directory that the daemon and the watchdogs share. Every change is a single system call.
//!
//! ```text
//!  lease                     boot id, lease number and expiry, written twice; locked during a thaw
//!  guests/UID.PID.TICKS      a guest to kill when the lease expires
//!  freeze/UID.PID.TICKS      a guest to freeze instead; holds its epoch
//!  ended/UID.PID.TICKS       a guest that was killed; holds the reason
//! ```
//!
//! The watchdogs of release 0.3.0 and earlier outlive an upgrade. They read only `lease` and
//! `guests`, and exit once that directory has been empty for a while.
//!
//! The lease file is overwritten in place, which needs no free space on a full disk.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use novacron_model::cluster::lease::Lease;
use rustix::fs::{FlockOperation, flock};

use super::GuestProcess;

const ENDED: &str = "ended";

/// A list of registered guests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum List {
    Kill,
    Freeze,
}

impl List {
    fn folder(self) -> &'static str {
        match self {
            Self::Kill => "guests",
            Self::Freeze => "freeze",
        }
    }
}

/// The directory of a node's fencing watchdogs.
#[derive(Debug, Clone)]
pub struct Files {
    dir: PathBuf,
    boot_id: String,
}

fn file_name(guest: GuestProcess) -> String {
    format!("{}.{}.{}", guest.uid, guest.pid, guest.start_ticks)
}

fn parse_file_name(name: &str) -> Option<GuestProcess> {
    let mut parts = name.split('.');
    Some(GuestProcess {
        uid: parts.next()?.parse().ok()?,
        pid: parts.next()?.parse().ok()?,
        start_ticks: parts.next()?.parse().ok()?,
    })
}

impl Files {
    /// Does no I/O.
    pub fn new(dir: &Path, boot_id: String) -> Self {
        Self { dir: dir.to_owned(), boot_id }
    }

    /// Creates the directory and discards state from an earlier boot.
    pub fn prepare(&self) -> io::Result<()> {
        // A lease that cannot be read may be this boot's, whose guests must stay registered.
        let is_of_this_boot = match fs::read(self.dir.join("lease")) {
            Err(error) if error.kind() == ErrorKind::NotFound => false,
            lease => lease?.starts_with(self.boot_id.as_bytes()),
        };
        if !is_of_this_boot && self.dir.try_exists()? {
            fs::remove_dir_all(&self.dir)?;
        }

        for folder in [List::Kill.folder(), List::Freeze.folder(), ENDED] {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(self.dir.join(folder))?;
        }
        Ok(())
    }

    /// Reads the lease; `None` if there is none for this boot or it is being written right now.
    pub fn lease(&self) -> Option<Lease> {
        let text = fs::read_to_string(self.dir.join("lease")).ok()?;
        let (line, copy) = text.trim_end().split_once('\n')?;
        // The two copies differ if this read has overlapped a write.
        let mut fields = line.split(' ').filter(|_| line == copy);
        fields.next().filter(|boot| *boot == self.boot_id)?;

        let number = fields.next()?.parse().ok()?;
        let until = Duration::from_millis(fields.next()?.parse().ok()?);
        Some(Lease { number, until })
    }

    pub fn set_lease(&self, lease: Lease) -> io::Result<()> {
        let number = lease.number;
        let until = lease.until.as_millis();
        let line = format!("{} {number:020} {until:020}\n", self.boot_id);

        let path = self.dir.join("lease");
        let file =
            OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(path)?;
        file.write_all_at(line.repeat(2).as_bytes(), 0)
    }

    /// Runs a thaw. A watchdog that finds one in progress cannot confirm that guests are frozen.
    pub fn while_thawing<T>(&self, thaw: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let file = File::open(self.dir.join("lease"))?;
        flock(&file, FlockOperation::LockExclusive)?;
        let result = thaw();

        // Closing would not unlock it while a child that has yet to exec shares the descriptor.
        flock(&file, FlockOperation::Unlock)?;
        result
    }

    pub fn is_thawing(&self) -> io::Result<bool> {
        let file = File::open(self.dir.join("lease"))?;
        match flock(&file, FlockOperation::NonBlockingLockShared) {
            Ok(()) => Ok(false),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    pub fn add_to_kill(&self, guest: GuestProcess) -> io::Result<()> {
        File::create(self.entry(List::Kill, guest)).map(drop)
    }

    pub fn add_to_freeze(&self, guest: GuestProcess, epoch: u64) -> io::Result<()> {
        let staged = self.dir.join(format!("staged-{}", guest.uid));
        fs::write(&staged, epoch.to_string())?;
        fs::rename(staged, self.entry(List::Freeze, guest))
    }

    pub fn epoch(&self, guest: GuestProcess) -> io::Result<u64> {
        fs::read_to_string(self.entry(List::Freeze, guest))?.parse().map_err(io::Error::other)
    }

    pub fn contains(&self, list: List, guest: GuestProcess) -> io::Result<bool> {
        self.entry(list, guest).try_exists()
    }

    pub fn remove(&self, list: List, guest: GuestProcess) -> io::Result<()> {
        match fs::remove_file(self.entry(list, guest)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    pub fn guests(&self, list: List) -> io::Result<Vec<GuestProcess>> {
        let mut guests = Vec::new();
        for entry in fs::read_dir(self.dir.join(list.folder()))? {
            guests.extend(entry?.file_name().to_str().and_then(parse_file_name));
        }
        Ok(guests)
    }

    fn entry(&self, list: List, guest: GuestProcess) -> PathBuf {
        self.dir.join(list.folder()).join(file_name(guest))
    }

    /// Records why a guest was killed. The other watchdog may already have done so.
    pub fn record_kill(&self, guest: GuestProcess, reason: &str) -> io::Result<()> {
        fs::write(self.dir.join(ENDED).join(file_name(guest)), reason)
    }

    pub fn kill_reason(&self, guest: GuestProcess) -> Option<String> {
        fs::read_to_string(self.dir.join(ENDED).join(file_name(guest))).ok()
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
        let guest = GuestProcess { uid: uuid::Uuid::from_u128(7), pid: 42, start_ticks: 9 };
        first.set_lease(lease).unwrap();
        first.add_to_kill(guest).unwrap();
        let next = files("one", dir.path());
        assert_eq!((next.lease(), next.guests(List::Kill).unwrap()), (Some(lease), vec![guest]));
        next.record_kill(guest, "why").unwrap();
        assert_eq!(next.kill_reason(guest).as_deref(), Some("why"));
        let booted = files("two", dir.path());
        assert_eq!((booted.lease(), booted.kill_reason(guest)), (None, None));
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
