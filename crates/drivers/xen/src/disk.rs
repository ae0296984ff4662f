//! The disks of a domain. Files are served by the domain's own QEMU process (`qdisk`), and block
//! devices by the kernel of dom0 (`phy`).

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use novacron_driver::Drive;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Error, Result};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::xl;

/// The limit of the qcow2 format.
const MAX_BACKING_NAME: u32 = 1023;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    path: PathBuf,
    format: DiskFormat,
    read_only: bool,
    pub is_file: bool,
}

impl Disk {
    pub fn of_drive(drive: &Drive) -> Result<Self> {
        let (path, is_file) = match (&drive.source, drive.format) {
            (DiskSource::File(path), _) => (path, true),
            (DiskSource::Block(path), DiskFormat::Raw) => (path, false),
            _ => return Err(unsupported(drive, "it is neither a file nor a raw block device")),
        };

        if drive.format == DiskFormat::Qcow2 {
            check_backing(drive, path)?;
        }
        Ok(Self { path: path.clone(), format: drive.format, read_only: drive.read_only, is_file })
    }

    pub fn read_only_file(path: &Path) -> Self {
        Self { path: path.to_owned(), format: DiskFormat::Raw, read_only: true, is_file: true }
    }

    /// The disk in the syntax of xl-disk-configuration(5), where `target` extends to the end.
    pub fn spec(&self, letter: char) -> Result<String> {
        let path = self.path.to_string_lossy();
        // QEMU reads the path only up to the first space, and would open another file.
        if self.is_file && path.contains(char::is_whitespace) {
            return Err(Error::unsupported(format!(
                "Xen cannot open disk \"{path}\", because its path contains a space"
            ))
            .hint("use a data directory and pools without spaces in their paths"));
        }

        let format = if self.format == DiskFormat::Qcow2 { "qcow2" } else { "raw" };
        let access = match (self.read_only, self.is_file) {
            (false, _) => "rw",
            // QEMU 7.2 serves a read-only file only as a CD-ROM.
            (true, true) => "ro,devtype=cdrom",
            (true, false) => "ro",
        };
        let backend = if self.is_file { "qdisk" } else { "phy" };

        Ok(format!(
            "vdev=xvd{letter},format={format},access={access},backendtype={backend},target={path}"
        ))
    }
}

/// Waits until the QEMU of a new domain has opened all disk files, and returns its process ID.
/// `xl create` also succeeds if it cannot open one.
pub async fn wait_for_backend(uid: Uuid, domain: u32, disks: &[Disk]) -> Result<Option<u32>> {
    let mut has_backend = false;
    for (index, disk) in (0_u32..).zip(disks) {
        if !disk.is_file {
            continue;
        }
        has_backend = true;

        let device = device_number(index);
        let key = format!("/local/domain/0/backend/qdisk/{domain}/{device}/hotplug-status");
        if xl::wait_for_key(&key).await.is_err() {
            let log = std::fs::read(format!("/var/log/xen/qemu-dm-novacron-{uid}.log"));
            let reason = xl::failure_reason(&log.unwrap_or_default());
            let path = disk.path.display();
            return Err(Error::conflict(format!("Xen cannot open disk {path}: {reason}")));
        }
    }

    if !has_backend {
        return Ok(None);
    }
    let key = format!("/local/domain/{domain}/image/device-model-pid");
    Ok(xl::read_store(&key).await?.parse().ok())
}

/// The number of the disk `xvda`, `xvdb` and so on, as in xen-vbd-interface(7).
fn device_number(index: u32) -> u32 {
    if index < 16 { (202 << 8) | (index << 4) } else { (1 << 28) | (index << 8) }
}

/// Xen opens the backing file that a qcow2 header names and cannot be given another. This checks
/// that the chain in the headers is exactly the drive's.
fn check_backing(drive: &Drive, path: &Path) -> Result<()> {
    let read =
        |path: &Path| backing_file(path).map_err(|error| crate::io_error("read", path, &error));
    let is_expected = match (read(path)?, &drive.backing) {
        (None, None) => true,
        (Some(named), Some((DiskSource::File(image), format))) => {
            image.canonicalize().is_ok_and(|image| image == named)
                && (*format == DiskFormat::Raw || read(image)?.is_none())
        }
        _ => false,
    };

    if is_expected {
        return Ok(());
    }
    Err(unsupported(drive, "its backing image is not the file that its header names"))
}

/// The canonical path of the backing file that a qcow2 file names.
fn backing_file(path: &Path) -> io::Result<Option<PathBuf>> {
    let file = File::open(path)?;
    let mut offset = [0; 8];
    let mut length = [0; 4];
    file.read_exact_at(&mut offset, 8)?;
    file.read_exact_at(&mut length, 16)?;
    let offset = u64::from_be_bytes(offset);
    if offset == 0 {
        return Ok(None);
    }

    let mut name = vec![0; u32::from_be_bytes(length).min(MAX_BACKING_NAME) as usize];
    file.read_exact_at(&mut name, offset)?;
    let name = String::from_utf8_lossy(&name);
    path.parent().unwrap_or(path).join(&*name).canonicalize().map(Some)
}

fn unsupported(drive: &Drive, reason: &str) -> Error {
    Error::unsupported(format!("driver xen cannot use disk \"{}\": {reason}", drive.serial))
        .hint("docs/compute/xen.md lists the supported pools")
}

#[cfg(test)]
mod tests {
    use novacron_model::Code;
    use novacron_model::compute::vm::DiskBus;
    use novacron_model::storage::volume::IoLimits;

    use super::*;

    /// Writes the part of a qcow2 header that names the backing file.
    fn qcow2(path: PathBuf, backing: &str) -> DiskSource {
        let offset: u64 = if backing.is_empty() { 0 } else { 20 };
        let mut header = b"QFI\xfb\0\0\0\x03".to_vec();
        header.extend(offset.to_be_bytes());
        header.extend(u32::try_from(backing.len()).unwrap().to_be_bytes());
        header.extend(backing.bytes());
        std::fs::write(&path, header).unwrap();
        DiskSource::File(path)
    }

    #[test]
    fn only_the_expected_backing_chain_is_opened() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, backing: &str| qcow2(dir.path().join(name), backing);
        let (image, other) = (file("image", ""), file("other", ""));
        let (overlay, third) = (file("overlay", "./image"), file("third", "overlay"));
        let check = |source: &DiskSource, backing: Option<&DiskSource>| {
            let drive = Drive {
                serial: "root".to_owned(),
                bus: DiskBus::Virtio,
                boot_index: 1,
                source: source.clone(),
                format: DiskFormat::Qcow2,
                backing: backing.map(|source| (source.clone(), DiskFormat::Qcow2)),
                read_only: false,
                limits: IoLimits::default(),
                shared: false,
                key: None,
            };
            Disk::of_drive(&drive).err().map(|error| error.code)
        };
        assert_eq!((check(&image, None), check(&overlay, Some(&image))), (None, None));
        let server = DiskSource::Nbd("/socket".into());
        let refused = [
            (&overlay, None),
            (&overlay, Some(&other)),
            (&image, Some(&server)),
            (&third, Some(&overlay)),
            (&server, None),
        ];
        for (source, backing) in refused {
            assert_eq!(check(source, backing), Some(Code::Unsupported), "{source} {backing:?}");
        }
    }
}
