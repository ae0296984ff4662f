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

/// The sorted entries of a directory whose names start with `prefix`.
fn entries(directory: &Path, prefix: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(directory).into_iter().flatten().flatten();
    let matching = all.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
    let mut paths: Vec<PathBuf> = matching.map(|entry| entry.path()).collect();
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
    /// Succeeds if at least one path works.
    pub async fn connect(connection: Connection) -> Result<Self> {
        let _sessions = SESSION_LOCK.read().await;
        let logged_in = log_in(&connection).await;
        let deadline = Instant::now() + SCAN_TIMEOUT;
        let disk = loop {
            if let Some(disk) = find(&connection).await? {
                break disk;
            }
            if !has_session(&connection) {
                logged_in.clone()?;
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
        let gone = || Error::unavailable(format!("{} has disappeared", self.device.display()));
        Some(self.disk.size()).filter(|size| size.0 > 0).ok_or_else(gone)
    }

    pub async fn paths(&self) -> Vec<SanPath> {
        let failed = multipath::failed_paths(&self.disk).await;
        let state = |name: String, disk: Option<&Disk>| {
            let error = match disk {
                None => Some("not connected".to_owned()),
                Some(disk) if !self.members().contains(disk) => Some("not in use".to_owned()),
                Some(disk) => scsi_problem(disk)
                    .or_else(|| failed.contains(disk).then(|| "failed".to_owned())),
            };
            SanPath { name, error }
        };
        match &self.connection() {
            Connection::Iscsi { paths, lun, .. } => paths
                .iter()
                .map(|path| state(path.portal.to_string(), iscsi::disk(path, *lun).as_ref()))
                .collect(),
            Connection::NvmeTcp { portals, subsystem, .. } => {
                portals.iter().map(|portal| nvme::path_state(*portal, subsystem)).collect()
            }
            Connection::Device(_) => {
                self.members().iter().map(|disk| state(disk.0.clone(), Some(disk))).collect()
            }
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
        let mut members = self.members();
        members.retain(|disk| scsi_problem(disk).is_none() && !failed.contains(disk));
        for disk in &members {
            let trigger = disk.sysfs().join("device/rescan");
            if trigger.exists() {
                tokio::fs::write(&trigger, "1").await.map_err(io_error::at(&trigger, "write"))?;
            }
        }
        // multipathd refuses while the paths differ, so a failed one delays this.
        let is_larger = |disk: &Disk| disk.size() > self.disk.size();
        if multipath::is_map(&self.disk)
            && self.members().iter().all(is_larger)
            && !members.is_empty()
        {
            multipath::resize(&self.disk).await?;
        }
        Ok(())
    }
}

fn scsi_problem(disk: &Disk) -> Option<String> {
    Some(disk.attribute("device/state"))
        .filter(|state| !matches!(state.as_str(), "" | "running" | "live"))
}

/// Tries all portals at once, and returns the first error.
async fn log_in(connection: &Connection) -> Result<()> {
    match connection {
        Connection::Iscsi { paths, lun, chap } => {
            let scanned = iscsi::scan(paths, *lun).await;
            iscsi::log_in(paths, chap.as_ref()).await.and(scanned)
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

/// `None` while the kernel has no device for the LUN.
async fn find(connection: &Connection) -> Result<Option<Disk>> {
    match connection {
        Connection::Iscsi { paths, lun, .. } => {
            let disks: Vec<Disk> =
                paths.iter().filter_map(|path| iscsi::disk(path, *lun)).collect();
            let Some(first) = disks.first() else { return Ok(None) };
            if disks.iter().any(|disk| multipath::wwid(disk) != multipath::wwid(first)) {
                return Err(Error::unavailable("the portals lead to different LUNs"));
            }
            multipath::resolve(first, paths.len() > 1).await.map(Some)
        }
        Connection::NvmeTcp { subsystem, namespace, .. } => nvme::disk(subsystem, *namespace),
        Connection::Device(path) => {
            let disk =
                Disk::from_path(&fs::canonicalize(path).map_err(io_error::at(path, "find"))?);
            if !disk.sysfs().exists() {
                return Err(Error::unavailable(format!("{} is not a whole disk", path.display())));
            }
            multipath::resolve(&disk, multipath::has_other_paths(&disk)).await.map(Some)
        }
    }
}
