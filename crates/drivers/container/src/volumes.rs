//! A container's volumes: raw disks with ext4, which the engine mounts from loop devices.
//!
//! A loop device detaches itself when its mount ends, so it does not outlive the container. All
//! functions block.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use novacron_driver::{Drive, disk_locked};
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Error, Result};
use novacron_network::namespace::Namespace;

use crate::image::{Directories, Ownership};
use crate::{ContainerDir, io_error};

/// Prefix of the links to the volumes that may have a loop device.
const SOURCE: &str = "volume-";
/// Prefix of the links to loop devices. They exist only until the engine has mounted them, because
/// a device's number is reused.
const DEVICE: &str = "device-";
/// The label of a file system whose root directory is not prepared yet.
const UNFINISHED: &str = "novacron-new";
/// For a mount point that the image lacks: any user of the container may write.
const WRITABLE_BY_ALL: Ownership = Ownership { uid: 0, gid: 0, mode: 0o777 };
/// ext4 may leave this much at the end of a disk unused.
const UNUSED_MAX: u64 = 8 << 20;
const RELEASE_POLLS: u32 = 200;

/// Prepares the drives, and returns the link to each one's device with its mount point.
pub(crate) fn attach_all(
    dir: &ContainerDir,
    drives: &[Drive],
    mounts: &BTreeMap<String, String>,
    read_directories: impl FnOnce() -> Directories,
) -> Result<Vec<(PathBuf, String)>> {
    let directories = LazyCell::new(read_directories);
    let mut attached = Vec::new();
    for drive in drives {
        let Some(target) = mounts.get(&drive.serial) else { continue };
        let path = drive.source.path().filter(|_| drive.format == DiskFormat::Raw);
        let path = path.ok_or_else(|| {
            let name = &drive.serial;
            Error::unsupported(format!("a container cannot mount disk \"{name}\" from its pool"))
                .hint("use a directory or LVM-thin pool")
        })?;

        let link = |prefix: &str, to: &Path| {
            let link = dir.path.join(format!("{prefix}{}", drive.serial));
            symlink(to, &link).map_err(io_error(&link)).map(|()| link)
        };
        release(path)?;
        // The tools for ext4 would read a `?` in the pool's path as the start of options.
        let ownership = || (*directories).get(target).unwrap_or(WRITABLE_BY_ALL);
        prepare_file_system(&link(SOURCE, path)?, ownership)?;

        let device = run("losetup", &["--find", "--show"], path, "")?;
        attached.push((link(DEVICE, Path::new(device.trim()))?, target.clone()));
    }

    // A parent directory must be mounted before the mount points below it.
    attached.sort_by(|one, other| one.1.cmp(&other.1));
    Ok(attached)
}

/// Ties the loop devices to their mounts. Call it once the engine has mounted them.
pub(crate) fn hand_over(dir: &ContainerDir) -> Result<()> {
    for name in dir.names(DEVICE)? {
        run("losetup", &["--detach"], &read_link(dir, &name)?, "")?;
        dir.remove(&name)?;
    }
    Ok(())
}

/// Returns once no volume of a killed container has a loop device.
pub(crate) fn release_all(dir: &ContainerDir) -> Result<()> {
    dir.names(DEVICE)?.iter().try_for_each(|name| dir.remove(name))?;

    for name in dir.names(SOURCE)? {
        let source = read_link(dir, &name)?;
        // Devices that were never handed over do not detach themselves.
        for line in loop_devices(&source)?.lines() {
            if let Some((device, "0")) = line.split_once(' ') {
                run("losetup", &["--detach"], Path::new(device), "")?;
            }
        }

        release(&source)?;
        dir.remove(&name)?;
    }
    Ok(())
}

/// Waits for the loop devices of a volume to detach themselves.
fn release(source: &Path) -> Result<()> {
    for _ in 0..RELEASE_POLLS {
        if loop_devices(source)?.is_empty() {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Err(disk_locked())
}

/// One line per device: its path, and whether it detaches itself (0 or 1).
fn loop_devices(source: &Path) -> Result<String> {
    let options = ["--noheadings", "--raw", "--output", "NAME,AUTOCLEAR", "--associated"];
    run("losetup", &options, source, "")
}

fn read_link(dir: &ContainerDir, name: &str) -> Result<PathBuf> {
    let link = dir.path.join(name);
    fs::read_link(&link).map_err(io_error(&link))
}

/// Formats a blank volume, and grows the file system of one that was resized. `ownership` is
/// that of a new file system's root directory.
fn prepare_file_system(path: &Path, ownership: impl FnOnce() -> Ownership) -> Result<()> {
    let (superblock, length) = read_superblock(path).map_err(io_error(path))?;
    // mke2fs writes the superblock last, so a volume is still blank after an interrupted run.
    let is_blank = superblock.iter().all(|byte| *byte == 0) && !has_signature(path)?;
    let mut is_unfinished = superblock[120..].starts_with(UNFINISHED.as_bytes());

    if is_blank {
        let options = ["-q", "-F", "-t", "ext4", "-b", "4096", "-m", "0", "-L", UNFINISHED];
        run("mke2fs", &options, path, "")?;
        is_unfinished = true;
    } else if file_system_size(&superblock)?.saturating_add(UNUSED_MAX) < length {
        // It also fails when it has repaired something; resize2fs refuses what is still damaged.
        let _ = run("e2fsck", &["-f", "-p"], path, "");
        run("resize2fs", &[], path, "")?;
        run("debugfs", &["-w", "-R", "rmdir lost+found"], path, "")?;
    }

    if is_unfinished {
        let Ownership { uid, gid, mode } = ownership();
        // Databases require an empty directory.
        let commands = format!(
            "rmdir lost+found\nsif / mode 04{mode:04o}\nsif / uid {uid}\nsif / gid {gid}\n\
             ssv volume_name novacron\n"
        );
        run("debugfs", &["-w", "-f", "-"], path, &commands)?;
    }
    Ok(())
}

/// Whether the disk has a known format. Some, such as MBR and Btrfs, have zeros where ext4 has its
/// superblock.
fn has_signature(path: &Path) -> Result<bool> {
    let types = run("wipefs", &["--no-act", "--noheadings", "--output", "TYPE"], path, "")?;
    Ok(!types.trim().is_empty())
}

/// The ext4 superblock, and the size of the disk.
fn read_superblock(path: &Path) -> io::Result<([u8; 1024], u64)> {
    let mut file = File::open(path)?;
    let mut superblock = [0; 1024];
    file.read_exact_at(&mut superblock, 1024)?;
    Ok((superblock, file.seek(SeekFrom::End(0))?))
}

fn file_system_size(superblock: &[u8; 1024]) -> Result<u64> {
    let field = |at: usize| {
        u64::from(u32::from_le_bytes(std::array::from_fn(|byte| superblock[at + byte])))
    };

    if superblock[56..58] != [0x53, 0xef] {
        return Err(Error::conflict("a volume of the container holds no ext4 file system"));
    }
    let blocks = (field(0x150) << 32) | field(4);
    Ok(blocks.saturating_mul(1024 << field(24).min(6)))
}

fn run(program: &str, options: &[&str], path: &Path, input: &str) -> Result<String> {
    let path = path.to_string_lossy();
    Namespace::HOST.run(program, &[options, &[&*path]].concat(), input)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blank_volume() -> tempfile::NamedTempFile {
        let volume = tempfile::NamedTempFile::new().unwrap();
        volume.as_file().set_len(16 << 20).unwrap();
        volume
    }

    #[test]
    fn a_volume_with_an_mbr_or_btrfs_is_not_formatted() {
        // libblkid 2.39 and later also require the sector size of a Btrfs superblock.
        let btrfs = [&b"_BHRfS_M"[..], &[0; 72], &4096_u32.to_le_bytes()].concat();
        for (offset, magic) in [(510, &b"\x55\xaa"[..]), (65_600, &btrfs[..])] {
            let volume = blank_volume();
            volume.as_file().write_all_at(magic, offset).unwrap();

            let error = prepare_file_system(volume.path(), || WRITABLE_BY_ALL).unwrap_err();
            assert!(error.message.contains("no ext4 file system"), "{error}");
        }
    }

    #[test]
    fn interrupted_formatting_is_repeated() {
        let volume = blank_volume();
        prepare_file_system(volume.path(), || WRITABLE_BY_ALL).unwrap();
        volume.as_file().write_all_at(&[0; 1024], 1024).unwrap();

        prepare_file_system(volume.path(), || WRITABLE_BY_ALL).unwrap();
        let (superblock, length) = read_superblock(volume.path()).unwrap();
        assert_eq!(file_system_size(&superblock).unwrap(), length);
    }
}
