//! Finds the LUN's block device on this node, and reports its paths.

mod iscsi;
mod multipath;
mod nvme;
pub(super) mod partitions;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use novacron_model::storage::pool::SanPath;
use novacron_model::{Bytes, Error, Result};
use parking_lot::Mutex;
use tokio::process::Command;
use tokio::sync::RwLock;
use tokio::time::{Instant, sleep};

pub use self::iscsi::discovery::discover_luns;
use super::Connection;
use super::mapping::SECTOR;
use crate::block::tool;
use crate::io_error;

const TOOL_TIMEOUT: Duration = Duration::from_secs(45);
/// How long the kernel may take to scan a target after a login.
const SCAN_TIMEOUT: Duration = Duration::from_secs(30);
const SCAN_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Discovery holds this exclusively from a login to its logout. Pools share it while they connect,
/// so that none adopts a session or a device that is about to be removed.
static SESSION_LOCK: RwLock<()> = RwLock::const_new(());

/// A block device, by the kernel's name for it: `sda`, `dm-3`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Disk(String);

impl Disk {
    fn from_path(path: &Path) -> Self {
        Self(path.file_name().unwrap_or_default().to_string_lossy().into_owned())
    }

    fn sysfs(&self) -> PathBuf {
        Path::new("/sys/block").join(&self.0)
    }

    fn node(&self) -> PathBuf {
        Path::new("/dev").join(&self.0)
    }

    fn attribute(&self, name: &str) -> String {
        read(&self.sysfs().join(name))
    }

    fn size(&self) -> Bytes {
        Bytes(self.attribute("size").parse().unwrap_or(0) * SECTOR)
    }

    /// The devices in a directory such as `holders` or `slaves`.
    fn related(&self, directory: &str) -> Vec<Self> {
        entries(&self.sysfs().join(directory), "")
            .iter()
            .map(|path| Self::from_path(path))
            .collect()
    }
}

/// A sysfs attribute; empty if it does not exist.
fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

/// The sorted entries of a directory whose names start with `prefix`; empty if it cannot be read.
fn entries(directory: &Path, prefix: &str) -> Vec<PathBuf> {
    let Ok(listing) = fs::read_dir(directory) else { return Vec::new() };

    let mut paths = Vec::new();
    for entry in listing.flatten() {
        if entry.file_name().to_string_lossy().starts_with(prefix) {
            paths.push(entry.path());
        }
    }
    paths.sort();
    paths
}

async fn run(package: &str, args: &[&str]) -> Result<String> {
    capture(package, args).await?.text()
}

/// Like [`run`], but the caller judges the exit status.
async fn capture(package: &str, args: &[&str]) -> Result<tool::ToolOutput> {
    let (program, args) = args.split_first().unwrap_or((&"", &[]));
    let mut command = Command::new(program);
    command.args(args);
    tool::run(command, program, package, TOOL_TIMEOUT).await
}

async fn settle_udev() -> Result<()> {
    run("udev", &["udevadm", "settle", "--timeout=20"]).await.map(drop)
}

pub(super) struct Lun {
    connection: Mutex<Connection>,
    disk: Disk,
    device: PathBuf,
}

impl Lun {
    /// Logs in and waits for the LUN's device. Succeeds if at least one path works.
    pub async fn connect(connection: Connection) -> Result<Self> {
        let _sessions = SESSION_LOCK.read().await;
        let login_result = log_in(&connection).await;

        let deadline = Instant::now() + SCAN_TIMEOUT;
        let disk = loop {
            if let Some(disk) = find_disk(&connection).await? {
                break disk;
            }

            // A failed login matters only if no other portal can provide the device.
            if !has_session(&connection) {
                login_result.clone()?;
            }
            if Instant::now() > deadline {
                return Err(Error::unavailable("the target does not offer the LUN to this node")
                    .hint("check its number, and that the array maps it to this initiator"));
            }
            sleep(SCAN_POLL_INTERVAL).await;
        };

        Ok(Self { connection: connection.into(), device: disk.node(), disk })
    }

    fn connection(&self) -> Connection {
        self.connection.lock().clone()
    }

    pub fn set_connection(&self, connection: Connection) {
        *self.connection.lock() = connection;
    }

    /// Whether the device stays the same when its portals change.
    pub fn takes_new_paths(&self) -> bool {
        !matches!(self.connection(), Connection::Iscsi { .. }) || multipath::is_map(&self.disk)
    }

    pub async fn log_in(&self) -> Result<()> {
        let _sessions = SESSION_LOCK.read().await;
        log_in(&self.connection()).await
    }

    pub fn device(&self) -> &Path {
        &self.device
    }

    /// The name that an operator sees in `lsblk`.
    pub fn display_name(&self) -> String {
        match self.disk.attribute("dm/name").as_str() {
            "" => self.device.display().to_string(),
            name => format!("/dev/mapper/{name}"),
        }
    }

    pub fn size(&self) -> Result<Bytes> {
        let size = self.disk.size();
        if size == Bytes(0) {
            return Err(Error::unavailable(format!("{} has disappeared", self.device.display())));
        }
        Ok(size)
    }

    /// The state of each configured portal, or of each path of a device that the host provides.
    pub async fn paths(&self) -> Vec<SanPath> {
        let failed = multipath::failed_paths(&self.disk).await;
        let path_state = |name: String, disk: Option<&Disk>| SanPath {
            name,
            error: self.path_problem(disk, &failed),
        };

        match &self.connection() {
            Connection::Iscsi { paths, lun, .. } => paths
                .iter()
                .map(|path| path_state(path.portal.to_string(), iscsi::disk(path, *lun).as_ref()))
                .collect(),
            Connection::NvmeTcp { portals, subsystem, .. } => {
                portals.iter().map(|portal| nvme::path_state(*portal, subsystem)).collect()
            }
            Connection::Device(_) => {
                self.members().iter().map(|disk| path_state(disk.0.clone(), Some(disk))).collect()
            }
        }
    }

    /// Why no I/O goes through the path with this device. `failed` are multipath's failed paths.
    fn path_problem(&self, disk: Option<&Disk>, failed: &[Disk]) -> Option<String> {
        let Some(disk) = disk else { return Some("not connected".to_owned()) };
        if !self.members().contains(disk) {
            return Some("not in use".to_owned());
        }

        match scsi_problem(disk) {
            None if failed.contains(disk) => Some("failed".to_owned()),
            problem => problem,
        }
    }

    /// The devices of the single paths.
    fn members(&self) -> Vec<Disk> {
        if multipath::is_map(&self.disk) {
            self.disk.related("slaves")
        } else {
            vec![self.disk.clone()]
        }
    }

    /// Makes the kernel read the LUN's size again. A namespace announces a change by itself.
    pub async fn rescan(&self) -> Result<()> {
        let failed = multipath::failed_paths(&self.disk).await;
        let mut working_paths = self.members();
        working_paths.retain(|disk| scsi_problem(disk).is_none() && !failed.contains(disk));

        for disk in &working_paths {
            let trigger = disk.sysfs().join("device/rescan");
            if trigger.exists() {
                tokio::fs::write(&trigger, "1").await.map_err(io_error::at(&trigger, "write"))?;
            }
        }

        // multipathd refuses while the paths differ, so a failed one delays this.
        let is_larger = |disk: &Disk| disk.size() > self.disk.size();
        if multipath::is_map(&self.disk)
            && self.members().iter().all(is_larger)
            && !working_paths.is_empty()
        {
            multipath::resize(&self.disk).await?;
        }
        Ok(())
    }
}

/// The kernel's state of a device, if it has one and that is not a working state.
fn scsi_problem(disk: &Disk) -> Option<String> {
    let state = disk.attribute("device/state");
    match state.as_str() {
        "" | "running" | "live" => None,
        _ => Some(state),
    }
}

/// Tries all portals at once, and returns the first error.
async fn log_in(connection: &Connection) -> Result<()> {
    match connection {
        Connection::Iscsi { paths, lun, chap } => {
            let scan_result = iscsi::scan(paths, *lun).await;
            let login_result = iscsi::log_in(paths, chap.as_ref()).await;
            login_result.and(scan_result)
        }
        Connection::NvmeTcp { portals, subsystem, .. } => nvme::connect(portals, subsystem).await,
        Connection::Device(_) => Ok(()),
    }
}

fn has_session(connection: &Connection) -> bool {
    match connection {
        Connection::Iscsi { paths, .. } => paths.iter().any(|path| iscsi::session(path).is_some()),
        Connection::NvmeTcp { portals, subsystem, .. } => {
            portals.iter().any(|portal| nvme::controller(*portal, subsystem).is_some())
        }
        Connection::Device(_) => true,
    }
}

/// Returns the LUN's device, or `None` while the kernel has none. With several SCSI paths, the
/// device is a multipath map, which is created if it is missing. Fails if the iSCSI portals lead to
/// different LUNs, or if a configured device path is absent or not a whole disk.
async fn find_disk(connection: &Connection) -> Result<Option<Disk>> {
    match connection {
        Connection::Iscsi { paths, lun, .. } => {
            let disks: Vec<Disk> =
                paths.iter().filter_map(|path| iscsi::disk(path, *lun)).collect();
            let Some(first) = disks.first() else { return Ok(None) };
            if disks.iter().any(|disk| multipath::wwid(disk) != multipath::wwid(first)) {
                return Err(Error::unavailable("the portals lead to different LUNs"));
            }

            // The configured paths count, not the working ones, so that a path that is down now can
            // join the map later.
            let needs_map = paths.len() > 1;
            multipath::resolve(first, needs_map).await.map(Some)
        }
        Connection::NvmeTcp { subsystem, namespace, .. } => nvme::disk(subsystem, *namespace),
        Connection::Device(path) => {
            let device = fs::canonicalize(path).map_err(io_error::at(path, "find"))?;
            let disk = Disk::from_path(&device);
            if !disk.sysfs().exists() {
                return Err(Error::unavailable(format!("{} is not a whole disk", path.display())));
            }

            let needs_map = multipath::has_other_paths(&disk);
            multipath::resolve(&disk, needs_map).await.map(Some)
        }
    }
}
