//! A guest's run directory `<data>/run/<uid>/`, mode 0700: sockets, pid, epoch and logs.
//!
//! Unix socket paths are limited to 107 bytes, but data directories may be longer. Sockets are
//! therefore accessed through a descriptor of their directory (`/proc/self/fd/N/qmp.sock`), and
//! QEMU inherits them as descriptors that are already listening.
//!
//! QEMU's working directory is the `home/` subdirectory. It is the only place that the guest's
//! dedicated user may modify, so nothing in it is trusted.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, lchown};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use novacron_base::file::AtomicFile;
use novacron_model::units::Time;
use novacron_model::{Code, Error, Result};
use rustix::fs::{Mode, OFlags};
use tokio::net::UnixStream;
use uuid::Uuid;

pub(super) const QMP: &str = "qmp.sock";
pub(super) const SERIAL: &str = "serial.sock";
pub(super) const AGENT: &str = "agent.sock";
const UUID: &str = "uuid";
const SOCKETS: [&str; 3] = [QMP, SERIAL, AGENT];
/// Exists while disks are exported over NBD for storage migration.
pub(super) const DISKS: &str = "disks.sock";
/// Exists while memory is being sent or received.
const MEMORY: &str = "memory.sock";
const WORK_DIR: &str = "home";
const MEMORY_IN_WORK_DIR: &str = "home/memory.sock";
const SOCKET_PATH_MAX: usize = 107;
/// Appended to the migration id until the memory transfer starts.
const PENDING_SUFFIX: &str = " not yet";

/// A marker file for guest state that a restarted daemon needs and QEMU does not report. It need
/// not survive a host crash, because the guest does not either.
#[derive(Debug, Clone, Copy)]
pub(super) enum Marker {
    /// The guest's file systems may be frozen.
    Frozen,
    /// The guest's disks or PCI ports differ from those that a migration target would create.
    DisksChanged,
    /// The guest is paused permanently as the source of a post-copy.
    PostCopySource,
    /// The guest is the target of a post-copy that has not yet been seen to complete.
    Partial,
    /// The guest's mirror jobs were started by a release that keeps them from losing writes.
    SafeMirrors,
}

impl Marker {
    const ALL: [Self; 5] =
        [Self::Frozen, Self::DisksChanged, Self::PostCopySource, Self::Partial, Self::SafeMirrors];

    fn name(self) -> &'static str {
        match self {
            Self::Frozen => "frozen",
            Self::DisksChanged => "rebuilt",
            Self::PostCopySource => "serving",
            Self::Partial => "partial",
            Self::SafeMirrors => "safe-mirrors",
        }
    }
}

/// A guest's latest outgoing migration.
#[derive(Debug, Clone, Copy)]
pub(super) struct OutgoingMigration {
    pub id: Uuid,
    /// The memory transfer has not started, so QEMU's status is from an earlier attempt.
    pub is_pending: bool,
}

#[derive(Debug, Clone)]
pub(super) struct RunDir {
    path: PathBuf,
}

impl RunDir {
    /// `parent` is `<data>/run`. Does no I/O.
    pub fn new(parent: &Path, uid: Uuid) -> Self {
        Self { path: parent.join(uid.to_string()) }
    }

    /// Any other directory with sockets.
    pub fn at(path: PathBuf) -> Self {
        Self { path }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn pid_file(&self) -> PathBuf {
        self.path.join("pid")
    }

    fn epoch_file(&self) -> PathBuf {
        self.path.join("epoch")
    }

    pub fn create(&self) -> Result<()> {
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.path);
        made.map_err(|error| self.failed("create", &error))
    }

    /// Written before QEMU starts, so that the epoch of a process found later is known.
    pub fn write_epoch(&self, epoch: u64) -> Result<()> {
        let written = fs::write(self.epoch_file(), epoch.to_string());
        written.map_err(|error| self.failed("write to", &error))
    }

    /// Records the UUID that QEMU is given, which differs from the VM's UID if it keeps another's.
    pub fn write_uuid(&self, uuid: Uuid) -> Result<()> {
        let written = fs::write(self.path.join(UUID), uuid.to_string());
        written.map_err(|error| self.failed("write to", &error))
    }

    /// `None` for a guest that an earlier version has started.
    pub fn read_uuid(&self) -> Result<Option<Uuid>> {
        self.parse(&self.path.join(UUID))
    }

    /// QEMU writes the same number, but later.
    pub fn write_pid(&self, pid: u32) -> Result<()> {
        let written = fs::write(self.pid_file(), format!("{pid}\n"));
        written.map_err(|error| self.failed("write to", &error))
    }

    pub fn read_epoch(&self) -> Result<Option<u64>> {
        self.parse(&self.epoch_file())
    }

    pub fn read_pid(&self) -> Result<Option<u32>> {
        self.parse(&self.pid_file())
    }

    /// Parses the value in a file; `None` if the file is missing or a crash left it empty.
    fn parse<T: FromStr>(&self, file: &Path) -> Result<Option<T>> {
        match fs::read_to_string(file) {
            Ok(text) => Ok(text.trim().parse().ok()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.failed("read in", &error)),
        }
    }

    /// When the last guest was started.
    pub fn started(&self) -> Option<Time> {
        let modified = fs::metadata(self.epoch_file()).ok()?.modified().ok()?;
        let stamp = jiff::Timestamp::try_from(modified).ok()?;
        Some(Time(stamp.as_millisecond()))
    }

    /// Creates a listening socket, replacing any existing one.
    pub fn listen(&self, name: &str) -> Result<UnixListener> {
        let listen = || {
            remove_if_exists(&self.path.join(name))?;
            let dir = self.open()?;
            UnixListener::bind(short_path(&dir, name))
        };
        listen().map_err(|error| self.failed(&format!("create the socket {name} in"), &error))
    }

    pub async fn connect(&self, name: &str) -> io::Result<UnixStream> {
        let dir = self.open()?;
        UnixStream::connect(short_path(&dir, name)).await
    }

    pub fn has(&self, name: &str) -> bool {
        self.path.join(name).exists()
    }

    pub fn remove_socket(&self, name: &str) -> Result<()> {
        let removed = remove_if_exists(&self.path.join(name));
        removed.map_err(|error| self.failed("clear", &error))
    }

    /// Creates QEMU's working directory, owned by `user` or, if `None`, by the daemon's user.
    pub fn create_work_dir(&self, user: Option<u32>) -> Result<PathBuf> {
        let work_dir = self.path.join(WORK_DIR);
        let failed = |error: io::Error| self.failed("create a directory in", &error);
        fs::DirBuilder::new().mode(0o700).create(&work_dir).map_err(failed)?;
        lchown(&work_dir, user, user).map_err(failed)?;
        Ok(work_dir)
    }

    /// QEMU's working directory. Guests started by an earlier version have no `home/`.
    fn work_dir(&self) -> PathBuf {
        if self.has(WORK_DIR) { self.path.join(WORK_DIR) } else { self.path.clone() }
    }

    /// Makes a socket available in QEMU's working directory under its own name, in place of any
    /// earlier one. QEMU can then reconnect to it without access to its directory.
    pub fn link_socket(&self, socket: &Path) -> Result<()> {
        let work_dir = self.work_dir();
        let staged = self.path.join(Uuid::now_v7().to_string());

        let link = || {
            fs::hard_link(socket, &staged)?;
            let renamed =
                fs::rename(&staged, work_dir.join(socket.file_name().unwrap_or_default()));
            // A rename between two links to the same file keeps both.
            remove_if_exists(&staged).and(renamed)
        };
        link().map_err(|error| self.failed("link a disk's socket into", &error))
    }

    /// Copies a private file into the guest's working directory, readable by the guest's user.
    pub fn copy_for_guest(&self, file: &Path) -> Result<PathBuf> {
        let name = Uuid::now_v7().to_string();
        let copy = self.work_dir().join(&name);

        // The guest's user can change its directory, so the copy is prepared outside of it.
        let staged = self.path.join(&name);
        let copied = fs::copy(file, &staged)
            .and_then(|_| lchown(&staged, self.user(), self.user()))
            .and_then(|()| fs::rename(&staged, &copy));
        copied.map(|()| copy).map_err(|error| self.failed("copy a file into", &error))
    }

    /// The guest's dedicated user, if it has one.
    pub fn user(&self) -> Option<u32> {
        let owner = fs::metadata(self.path.join(WORK_DIR)).ok()?.uid();
        (owner != rustix::process::geteuid().as_raw()).then_some(owner)
    }

    /// The relative path of the migration socket. Guests started by an earlier version have no
    /// `home/`.
    pub fn memory(&self) -> &'static str {
        if self.has(WORK_DIR) { MEMORY_IN_WORK_DIR } else { MEMORY }
    }

    /// The migration socket as a QEMU URI.
    pub fn memory_uri(&self) -> String {
        let path = self.path.join(MEMORY);
        let is_absolute = !self.has(WORK_DIR) && path.as_os_str().len() <= SOCKET_PATH_MAX;
        let socket = if is_absolute { path.as_path() } else { Path::new(MEMORY) };
        format!("unix:{}", socket.display())
    }

    /// Listens on the migration socket. Its owner is changed before it moves to `home/`, where the
    /// guest's user could replace it.
    pub fn listen_for_memory(&self) -> Result<UnixListener> {
        let listener = self.listen(MEMORY)?;

        let staged = self.path.join(MEMORY);
        lchown(&staged, self.user(), self.user())
            .and_then(|()| fs::rename(&staged, self.path.join(self.memory())))
            .map_err(|error| self.failed("set up the migration socket in", &error))?;
        Ok(listener)
    }

    pub fn mark(&self, mark: Marker) -> Result<()> {
        fs::write(self.path.join(mark.name()), "").map_err(|error| self.failed("write to", &error))
    }

    pub fn is_marked(&self, mark: Marker) -> Result<bool> {
        self.path.join(mark.name()).try_exists().map_err(|error| self.failed("read in", &error))
    }

    pub fn remove_mark(&self, mark: Marker) {
        if let Err(error) = remove_if_exists(&self.path.join(mark.name())) {
            // A stale marker is harmless: it causes only a redundant thaw or query.
            tracing::warn!(path = %self.path.display(), %error, "cannot remove a marker file");
        }
    }

    fn sending_file(&self) -> PathBuf {
        self.path.join("sending")
    }

    /// Records the migration id before a migration starts, so that no daemon confuses two attempts.
    pub fn mark_sending(&self, migration: OutgoingMigration) -> Result<()> {
        let suffix = if migration.is_pending { PENDING_SUFFIX } else { "" };
        let mark = format!("{}{suffix}", migration.id);

        // An observer, or the next daemon, would read an empty file as no migration at all.
        let written = AtomicFile::new(&self.sending_file()).volatile().write(mark);
        written.map_err(|error| self.failed("write to", &error))
    }

    /// Reads what [`Self::mark_sending`] has recorded.
    pub fn sending(&self) -> Option<OutgoingMigration> {
        let mark = fs::read_to_string(self.sending_file()).ok()?;
        let pending_id = mark.strip_suffix(PENDING_SUFFIX);
        let id = pending_id.unwrap_or(&mark).parse().ok()?;
        Some(OutgoingMigration { id, is_pending: pending_id.is_some() })
    }

    /// Removes all markers and temporary files of a guest.
    pub fn unmark(&self) -> Result<()> {
        self.remove_tree(&self.path.join(WORK_DIR))?;

        let names = Marker::ALL
            .map(Marker::name)
            .into_iter()
            .chain([DISKS, MEMORY, super::user::OWN_DEVICE])
            .chain(super::oob_monitor::FILES);
        for file in names.map(|name| self.path.join(name)).chain([self.sending_file()]) {
            remove_if_exists(&file).map_err(|error| self.failed("clear", &error))?;
        }
        Ok(())
    }

    /// Removes the files that describe a live process; logs are kept.
    pub fn clear(&self) -> Result<()> {
        self.unmark()?;

        let clear = || {
            for name in SOCKETS {
                remove_if_exists(&self.path.join(name))?;
            }
            crate::overlays::remove(&self.path)?;
            remove_if_exists(&self.path.join(UUID))?;
            remove_if_exists(&self.pid_file())?;
            remove_if_exists(&self.epoch_file())
        };
        clear().map_err(|error| self.failed("clear", &error))
    }

    pub fn remove(&self) -> Result<()> {
        self.remove_tree(&self.path)
    }

    fn remove_tree(&self, path: &Path) -> Result<()> {
        match fs::remove_dir_all(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(self.failed("remove", &error))
            }
            _ => Ok(()),
        }
    }

    fn open(&self) -> io::Result<OwnedFd> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(rustix::fs::open(&self.path, flags, Mode::empty())?)
    }

    fn failed(&self, what: &str, error: &io::Error) -> Error {
        io_failed(what, &self.path, error)
    }
}

/// Converts a file system error, naming the operation and the path.
pub(super) fn io_failed(what: &str, path: &Path, error: &io::Error) -> Error {
    let code = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Code::StorageFull,
        _ => Code::Unavailable,
    };
    Error::new(code, format!("cannot {what} {}: {error}", path.display())).with_io_source(error)
}

fn short_path(dir: &OwnedFd, name: &str) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}/{name}", dir.as_raw_fd()))
}

fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_marker_does_not_count_as_absent() {
        let dir = tempfile::tempdir().unwrap();
        let run = RunDir::at(dir.path().to_owned());
        assert_eq!(run.is_marked(Marker::PostCopySource), Ok(false));

        // Not even root can follow a link to itself.
        let marker = dir.path().join(Marker::PostCopySource.name());
        std::os::unix::fs::symlink(&marker, &marker).unwrap();
        assert!(run.is_marked(Marker::PostCopySource).is_err());
    }

    #[test]
    fn a_new_migration_record_does_not_disturb_a_reader() {
        let dir = tempfile::tempdir().unwrap();
        let run = RunDir::at(dir.path().to_owned());
        let id = Uuid::now_v7();
        run.mark_sending(OutgoingMigration { id, is_pending: true }).unwrap();
        let reader = fs::File::open(run.sending_file()).unwrap();

        run.mark_sending(OutgoingMigration { id, is_pending: false }).unwrap();
        assert_eq!(io::read_to_string(reader).unwrap(), format!("{id}{PENDING_SUFFIX}"));
        assert!(!run.sending().unwrap().is_pending);
    }
}
