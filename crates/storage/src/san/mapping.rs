//! This node's device-mapper devices, one for each logical volume that it holds.
//!
//! Each has a *threshold*: a dm-stats region over its end, which counts the writes there. So the
//! growth of an image is seen whichever program writes it.

use std::fmt::Write;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use novacron_base::file::AtomicFile;
use novacron_model::{Bytes, Result};
use rustix::io::Errno;
use tokio::process::Command;
use uuid::Uuid;

use super::layout::LogicalVolume;
use crate::block::tool;
use crate::dir::WorkDir;
use crate::io_error;

pub(super) const SECTOR: u64 = 512;
const TIMEOUT: Duration = Duration::from_mins(2);
/// A device's UUID is `NOVACRON-LV-NODE`, with the identifier of its logical volume.
const UUID_PREFIX: &str = "NOVACRON-";
const PARTIAL_SUFFIX: &str = "_new";
/// The fifth counter after a region's range.
const WRITES_FIELD: usize = 5;
/// The seventh field of `/sys/block/*/stat`.
const SECTORS_WRITTEN_FIELD: usize = 6;

const UDEV_RULES: &str = "/run/udev/rules.d/09-novacron-san.rules";
/// Otherwise the host would probe guests' data, and could assemble a RAID array from it.
const UDEV_RULE: &str = "SUBSYSTEM==\"block\", ATTR{dm/uuid}==\"NOVACRON-*\", \
    ENV{DM_UDEV_DISABLE_DISK_RULES_FLAG}=\"1\", ENV{DM_UDEV_DISABLE_OTHER_RULES_FLAG}=\"1\", \
    ENV{SYSTEMD_READY}=\"0\", OPTIONS:=\"nowatch\"\n";

/// Installs the rule that keeps udev from probing the pools' devices, if udev runs.
pub(super) async fn hide_from_udev() -> Result<()> {
    let path = Path::new(UDEV_RULES);
    let is_running = Path::new("/run/udev/control").exists();
    if !is_running || fs::read_to_string(path).is_ok_and(|text| text == UDEV_RULE) {
        return Ok(());
    }

    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory).map_err(io_error::at(path, "write"))?;
    }
    AtomicFile::new(path).write(UDEV_RULE).map_err(io_error::at(path, "write"))?;
    tracing::info!(path = UDEV_RULES, "installed the udev rule for SAN volumes");

    let mut reload = Command::new("udevadm");
    reload.args(["control", "--reload"]);
    tool::run(reload, "udevadm control", "udev", TIMEOUT).await?.text().map(drop)
}

/// An interrupted command leaves no device suspended, because `resume` is a single system call.
pub(super) async fn dmsetup(args: &[&str]) -> Result<String> {
    let mut command = Command::new("dmsetup");
    command.args(args);
    let operation = format!("dmsetup {}", args.first().unwrap_or(&""));
    tool::run_to_completion(command, &operation, "dmsetup", TIMEOUT).await?.text()
}

/// The name of a complete volume's device.
pub(super) fn ready_name(prefix: &str, volume: Uuid) -> String {
    format!("{prefix}_{}", volume.simple())
}

/// The name of a logical volume's device. It differs while the volume is being filled, so that
/// nothing else opens it.
pub(super) fn device_name(prefix: &str, volume: &LogicalVolume) -> String {
    let suffix = if volume.is_ready() { "" } else { PARTIAL_SUFFIX };
    format!("{}{suffix}", ready_name(prefix, volume.volume))
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mapping {
    pub name: String,
    pub volume: Uuid,
    /// The identifier of the logical volume.
    pub id: String,
    /// Its directory in `/sys/block`.
    sysfs: PathBuf,
}

impl Mapping {
    /// The pool's devices. This neither runs a program nor waits for the LUN.
    pub fn list(prefix: &str) -> Result<Vec<Self>> {
        let devices = Path::new("/sys/block");
        Self::list_in(devices, prefix).map_err(io_error::at(devices, "read"))
    }

    /// Callers release the volumes that are not listed, so a failed read must be an error.
    fn list_in(devices: &Path, prefix: &str) -> io::Result<Vec<Self>> {
        let mut mappings = Vec::new();
        for entry in fs::read_dir(devices)? {
            let sysfs = entry?.path();
            if let Some(name) = read_attribute(&sysfs, "dm/name")?
                && let Some(uuid) = read_attribute(&sysfs, "dm/uuid")?
            {
                mappings.extend(Self::parse(prefix, name.trim(), &uuid, sysfs));
            }
        }
        Ok(mappings)
    }

    /// `None` for a device of another pool or program.
    fn parse(prefix: &str, name: &str, uuid: &str, sysfs: PathBuf) -> Option<Self> {
        let rest = name.strip_prefix(prefix)?.strip_prefix('_')?;
        let volume = rest.trim_end_matches(PARTIAL_SUFFIX).parse().ok()?;
        let id = uuid.strip_prefix(UUID_PREFIX)?.split_once('-')?.0.to_owned();
        Some(Self { name: name.to_owned(), volume, id, sysfs })
    }

    pub fn find(prefix: &str, name: &str) -> Result<Option<Self>> {
        Ok(Self::list(prefix)?.into_iter().find(|mapping| mapping.name == name))
    }

    /// The device of the logical volume with this identifier.
    pub fn find_by_id(prefix: &str, id: &str) -> Result<Option<Self>> {
        Ok(Self::list(prefix)?.into_iter().find(|mapping| mapping.id == id))
    }

    pub async fn create(name: &str, id: &str, node: &str, table: &Table) -> Result<()> {
        let uuid = format!("{UUID_PREFIX}{id}-{node}");
        dmsetup(&["create", name, "--uuid", &uuid, &table.path()]).await.map(drop)
    }

    pub fn is_partial(&self) -> bool {
        self.name.ends_with(PARTIAL_SUFFIX)
    }

    pub fn path(&self) -> PathBuf {
        Path::new("/dev/mapper").join(&self.name)
    }

    /// One field of a sysfs attribute; `None` if it cannot be read.
    fn read_number(&self, attribute: &str, field: usize) -> Option<u64> {
        let text = fs::read_to_string(self.sysfs.join(attribute)).ok()?;
        text.split_whitespace().nth(field)?.parse().ok()
    }

    /// The device's size; zero if it cannot be read.
    pub fn size(&self) -> Bytes {
        Bytes(self.read_number("size", 0).unwrap_or(0) * SECTOR)
    }

    /// The device's count of written sectors; `None` if it cannot be read.
    pub fn sectors_written(&self) -> Option<u64> {
        self.read_number("stat", SECTORS_WRITTEN_FIELD)
    }

    pub async fn is_open(&self) -> Result<bool> {
        let count =
            dmsetup(&["info", "--columns", "--noheadings", "-o", "open", &self.name]).await?;
        Ok(count.trim() != "0")
    }

    /// I/O waits while the table is replaced.
    pub async fn load(&self, table: &Table) -> Result<()> {
        dmsetup(&["load", &self.name, &table.path()]).await?;
        dmsetup(&["resume", "--nolockfs", &self.name]).await.map(drop)
    }

    /// Removes the device, and logs the reason. Fails while the device is open.
    pub async fn remove(&self, reason: &str) -> Result<()> {
        dmsetup(&["remove", &self.name]).await?;
        tracing::info!(volume = %self.volume, reason, "unmapped a SAN volume");
        Ok(())
    }

    pub async fn clear_threshold(&self) -> Result<()> {
        if self.threshold().await.is_some() {
            self.message("@stats_delete 0").await?;
        }
        Ok(())
    }

    /// Counts the writes to the last `margin` bytes from now on. The device must have no threshold.
    pub async fn set_threshold(&self, margin: Bytes) -> Result<()> {
        let length = margin.min(self.size()).0 / SECTOR;
        let start = self.size().0 / SECTOR - length;
        self.message(&format!("@stats_create {start}+{length} /1 novacron")).await.map(drop)
    }

    /// `None` if the device has none, or one that does not reach its end.
    pub async fn current_threshold(&self) -> Option<Threshold> {
        self.threshold().await.filter(|threshold| threshold.end == self.size())
    }

    async fn threshold(&self) -> Option<Threshold> {
        Threshold::parse(&self.message("@stats_print 0").await.ok()?)
    }

    async fn message(&self, text: &str) -> Result<String> {
        dmsetup(&["message", &self.name, "0", text]).await
    }
}

/// `None` if the device is not one of device-mapper's, or is just being created or removed.
fn read_attribute(sysfs: &Path, name: &str) -> io::Result<Option<String>> {
    // In those two phases, `dm-sysfs.c` returns EINVAL, or EIO for a device without a name.
    let absent = [Errno::NOENT, Errno::NODEV, Errno::INVAL, Errno::IO].map(Some);
    match fs::read_to_string(sysfs.join(name)) {
        Err(error) if absent.contains(&Errno::from_io_error(&error)) => Ok(None),
        text => text.map(Some),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Threshold {
    pub margin: Bytes,
    end: Bytes,
    /// Something has been written within the margin.
    pub is_crossed: bool,
}

impl Threshold {
    /// Reads `START+LENGTH COUNTER...`, where the range is in sectors.
    fn parse(text: &str) -> Option<Self> {
        let fields: Vec<&str> = text.split_whitespace().collect();
        let (start, length) = fields.first()?.split_once('+')?;
        let margin = Bytes(length.parse::<u64>().ok()? * SECTOR);
        let end = Bytes(start.parse::<u64>().ok()? * SECTOR + margin.0);
        Some(Self { margin, end, is_crossed: *fields.get(WRITES_FIELD)? != "0" })
    }
}

/// A device-mapper table in a temporary file, because a command line takes only one segment.
pub(super) struct Table(WorkDir);

impl Table {
    /// Maps the first `size` bytes of the logical volume.
    pub fn write(volume: &LogicalVolume, size: Bytes, lun: &Path, dir: WorkDir) -> Result<Self> {
        let file = dir.file();
        fs::write(&file, table(volume, size, lun)).map_err(io_error::at(&file, "write"))?;
        Ok(Self(dir))
    }

    fn path(&self) -> String {
        self.0.file().display().to_string()
    }
}

/// Formats one line for each segment within the first `size` bytes of the logical volume.
fn table(volume: &LogicalVolume, size: Bytes, lun: &Path) -> String {
    let mut table = String::new();
    let mut mapped = 0;
    for segment in &volume.segments {
        let length = (segment.end - segment.start).min(size.0 - mapped);
        if length > 0 {
            let start = mapped / SECTOR;
            let sectors = length / SECTOR;
            let lun_offset = segment.start / SECTOR;
            let _ = writeln!(table, "{start} {sectors} linear {} {lun_offset}", lun.display());
        }
        mapped += length;
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_maps_the_start_of_a_volume() {
        let volume = LogicalVolume {
            name: String::new(),
            id: String::new(),
            volume: Uuid::nil(),
            tags: Vec::new(),
            segments: vec![8192..9216, 1024..3072, 4096..5120],
        };
        let table = table(&volume, Bytes(2048), Path::new("/dev/lun"));
        assert_eq!(table, "0 2 linear /dev/lun 16\n2 2 linear /dev/lun 2\n");
    }

    #[test]
    fn an_unreadable_device_does_not_count_as_unmapped() {
        let devices = tempfile::tempdir().unwrap();
        fs::create_dir(devices.path().join("sda")).unwrap();
        assert_eq!(Mapping::list_in(devices.path(), "pool").unwrap(), []);

        fs::create_dir_all(devices.path().join("dm-0/dm/name")).unwrap();
        Mapping::list_in(devices.path(), "pool").unwrap_err();
    }

    #[test]
    fn an_unreadable_write_counter_is_not_zero() {
        let device = tempfile::tempdir().unwrap();
        let sysfs = device.path().to_owned();
        let mapping =
            Mapping { name: String::new(), volume: Uuid::nil(), id: String::new(), sysfs };
        assert_eq!(mapping.sectors_written(), None);

        fs::write(device.path().join("stat"), "9 0 72 1 2 0 16 1 0 1 1\n").unwrap();
        assert_eq!(mapping.sectors_written(), Some(16));
    }

    #[test]
    fn only_a_write_crosses_a_threshold() {
        let read = Threshold::parse("6+2 9 0 72 1 0 0 0 0 0 1 1 1 0\n").unwrap();
        assert_eq!(read, Threshold { margin: Bytes(1024), end: Bytes(4096), is_crossed: false });
        assert!(Threshold::parse("6+2 0 0 0 0 1 0 8 0 0 0 0 0 0").unwrap().is_crossed);
    }
}
