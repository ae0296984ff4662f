//! Bundles: a tar archive whose first entry, `image.toml`, lists the other entries.
//!
//! ```toml
//! format = 1
//! os = "Micro"             # optional, free text
//! kernel = "vmlinuz"
//! initrd = "initrd"        # optional
//! cmdline = "console=ttyS0"
//! disk = "disk.qcow2"      # optional; qcow2 or raw
//! ```
//!
//! A bundle of a whole VM also holds the VM's configuration and all its disks:
//!
//! ```toml
//! format = 2
//! vm = "vm.json"           # an `ImageMachine`
//! kernel = "kernel"        # for direct kernel boot; needs cmdline, initrd is optional
//! firmware = "firmware"    # optional; UEFI variables and TPM state, in the driver's format
//!
//! [[disks]]
//! name = "root"            # as in vm.json, and in the same order
//! file = "disk-root.qcow2"
//! ```
//!
//! Only regular files with plain names, each listed once in the manifest, are accepted. Owners,
//! modes, links and holes from the archive are never applied.

pub mod manifest;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use novacron_base::task::spawn_blocking;
use novacron_model::storage::image::ImageMachine;
use novacron_model::units::Bytes;
use novacron_model::{Code, Error, Name, Result};
use tar::{Archive, Entry, EntryType};

use self::manifest::{MANIFEST, Manifest};
use super::archive::{Budgeted, METADATA_MAX};
use super::sparse::{BLOCK, ZEROS};
use crate::io_error;

pub const KERNEL: &str = "kernel";
pub const INITRD: &str = "initrd";
pub const FIRMWARE: &str = "firmware";
const PACKED_VM: &str = "vm.packed";

const MANIFEST_MAX: u64 = 64 << 10;
/// Twice the API's size limit for a VM. The content becomes part of the image's status.
const VM_MAX: u64 = 2 << 20;
const FIRMWARE_MAX: u64 = 2 << 20;
const KERNEL_MAX: u64 = 512 << 20;
const INITRD_MAX: u64 = 2 << 30;

/// A bundle unpacked into a directory: `kernel`, `initrd` and the unconverted disks.
#[derive(Debug)]
pub struct Bundle {
    pub os: String,
    pub kernel: Option<Kernel>,
    pub disks: Vec<PackedDisk>,
    /// The VM configuration, if the bundle holds a whole VM.
    pub machine: Option<ImageMachine>,
}

/// Direct kernel boot parameters.
#[derive(Debug)]
pub struct Kernel {
    pub cmdline: String,
    pub initrd: bool,
}

#[derive(Debug)]
pub struct PackedDisk {
    /// The disk's name, if the bundle holds a whole VM.
    pub name: Option<Name>,
    /// The unpacked file, whose format has not been checked yet.
    pub path: PathBuf,
    /// Its file name says that it is a raw disk.
    pub is_raw: bool,
}

/// Unpacks a bundle. Stops early if the future is dropped.
pub async fn unpack(from: &Path, to: &Path, disk_max: Bytes) -> Result<Bundle> {
    let cancel = Arc::new(AtomicBool::new(false));
    let unpacker =
        Unpacker { to: to.to_owned(), disk_max: disk_max.0, cancel: Arc::clone(&cancel) };
    let from = from.to_owned();
    let _guard = CancelOnDrop(cancel);

    let done = spawn_blocking(move || unpacker.run(&from)).await;
    done.map_err(|error| Error::internal(format!("the unpacking task failed: {error}")))?
}

/// Reads the VM configuration from the first bytes of a bundle, if it holds a whole VM.
pub fn machine_in(head: &[u8]) -> Option<ImageMachine> {
    let mut archive = Archive::new(head);
    let mut entries = archive.entries().ok()?;
    let mut read_next = |name: &str| {
        let mut entry = entries.next()?.ok()?;
        if plain_name(&entry).ok()? != name || entry.size() > VM_MAX {
            return None;
        }

        let mut text = String::new();
        entry.read_to_string(&mut text).ok()?;
        Some(text)
    };

    let manifest = Manifest::read(&read_next(MANIFEST)?).ok()?;
    let vm = read_next(manifest.vm.as_deref()?)?;
    manifest.machine(vm.as_bytes()).ok()
}

/// Signals cancellation to work on another thread when dropped.
pub struct CancelOnDrop(pub Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

struct Unpacker {
    to: PathBuf,
    disk_max: u64,
    cancel: Arc<AtomicBool>,
}

impl Unpacker {
    /// Unpacks the archive, which must hold exactly the files that its manifest lists.
    fn run(&self, from: &Path) -> Result<Bundle> {
        let file = File::open(from).map_err(io_error::at(from, "read"))?;
        let budget = Cell::new(METADATA_MAX);
        let mut archive = Archive::new(Budgeted { file, budget: &budget });
        let mut entries = archive.entries().map_err(|error| invalid(&error.to_string()))?;

        let first = entries.next().ok_or_else(|| invalid("it is empty"))?;
        let manifest = read_manifest(&mut first.map_err(|error| invalid(&error.to_string()))?)?;

        let mut expected = self.expected_entries(&manifest)?;
        for entry in entries {
            let mut entry = entry.map_err(|error| invalid(&error.to_string()))?;
            let name = plain_name(&entry)?;
            let Some((file_name, max_size)) = expected.remove(&name) else {
                let message = format!("\"{name}\" is named twice or not at all in {MANIFEST}");
                return Err(invalid(&message));
            };

            // The reader fails after `budget` bytes, which bounds the tar headers that are held in
            // memory. That limit is lifted for the entry's data, which `max_size` bounds.
            budget.set(u64::MAX);
            self.unpack_entry(&mut entry, &name, &self.to.join(file_name), max_size)?;
            budget.set(METADATA_MAX);
        }
        if let Some(name) = expected.keys().next() {
            return Err(invalid(&format!("\"{name}\" is missing")));
        }

        self.describe_bundle(manifest)
    }

    /// Describes the unpacked bundle. If it has a file with the VM's configuration, that file is
    /// read and deleted, and an invalid configuration is an error.
    fn describe_bundle(&self, manifest: Manifest) -> Result<Bundle> {
        let machine = if manifest.vm.is_some() {
            // The configuration goes into the image's record, so its file is not published.
            let path = self.to.join(PACKED_VM);
            let json = std::fs::read(&path).map_err(io_error::at(&path, "read"))?;
            std::fs::remove_file(&path).map_err(io_error::at(&path, "remove"))?;
            Some(manifest.machine(&json)?)
        } else {
            None
        };

        // A manifest has at most one unnamed disk, or else the named disks of a whole VM. They are
        // numbered in the same order as in `expected_entries`, which chose their files.
        let packed_disk = |index: usize, name: Option<Name>, file: &str| PackedDisk {
            name,
            path: self.to.join(packed_disk_file(index)),
            is_raw: super::detect::is_named_raw(file),
        };
        let mut disks = Vec::new();
        if let Some(file) = &manifest.disk {
            disks.push(packed_disk(0, None, file));
        }
        for disk in manifest.disks {
            disks.push(packed_disk(disks.len(), Some(disk.name), &disk.file));
        }

        let kernel = if manifest.kernel.is_some() {
            let cmdline = manifest.cmdline.unwrap_or_default();
            Some(Kernel { cmdline, initrd: manifest.initrd.is_some() })
        } else {
            None
        };
        Ok(Bundle { os: manifest.os, kernel, disks, machine })
    }

    /// Maps each expected archive entry to its destination file name and maximum size.
    fn expected_entries(&self, manifest: &Manifest) -> Result<BTreeMap<String, (String, u64)>> {
        let parts = [
            (manifest.vm.as_ref(), PACKED_VM, VM_MAX),
            (manifest.kernel.as_ref(), KERNEL, KERNEL_MAX),
            (manifest.initrd.as_ref(), INITRD, INITRD_MAX),
            (manifest.firmware.as_ref(), FIRMWARE, FIRMWARE_MAX),
        ];
        let parts =
            parts.into_iter().filter_map(|(name, to, max)| Some((name?, to.to_owned(), max)));

        let disks = manifest.disk.iter().chain(manifest.disks.iter().map(|disk| &disk.file));
        let disks =
            disks.enumerate().map(|(index, name)| (name, packed_disk_file(index), self.disk_max));

        let mut wanted = BTreeMap::new();
        for (name, to, max) in parts.chain(disks) {
            if wanted.insert(name.clone(), (to, max)).is_some() {
                return Err(invalid(&format!("{MANIFEST} names \"{name}\" twice")));
            }
        }
        Ok(wanted)
    }

    /// Writes an entry of at most `max` bytes to the new sparse file `to`.
    fn unpack_entry(
        &self,
        entry: &mut Entry<impl Read>,
        name: &str,
        to: &Path,
        max: u64,
    ) -> Result<()> {
        let size = entry.size();
        if size > max {
            let message = format!("\"{name}\" in the bundle is larger than {}", Bytes(max));
            return Err(Error::new(Code::TooLarge, message).at("spec.source"));
        }

        let file = File::create_new(to).map_err(io_error::at(to, "create"))?;
        let mut done = 0;
        let mut buffer = vec![0; BLOCK];
        while done < size {
            if self.cancel.load(Ordering::Relaxed) {
                return Err(Error::unavailable("the import was cancelled"));
            }

            let count = match entry.read(&mut buffer) {
                Ok(0) => return Err(invalid(&format!("it ends in the middle of \"{name}\""))),
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(invalid(&error.to_string())),
            };

            // Leave holes for zeros: a raw disk is used exactly as unpacked here.
            if buffer[..count] != ZEROS[..count] {
                file.write_all_at(&buffer[..count], done).map_err(io_error::at(to, "write"))?;
            }
            done += count as u64;
        }

        // Trailing zeros were not written.
        file.set_len(size).map_err(io_error::at(to, "write"))
    }
}

/// The name under which a disk is unpacked. Names from the archive never reach the file system.
fn packed_disk_file(index: usize) -> String {
    format!("disk-{index}.packed")
}

fn read_manifest(entry: &mut Entry<impl Read>) -> Result<Manifest> {
    if plain_name(entry)? != MANIFEST || entry.size() > MANIFEST_MAX {
        return Err(invalid(&format!("its first entry is not {MANIFEST}")));
    }

    let mut text = String::new();
    entry.read_to_string(&mut text).map_err(|error| invalid(&error.to_string()))?;
    Manifest::read(&text)
}

/// Returns an entry's name; rejects anything but a regular file with a plain name.
fn plain_name(entry: &Entry<impl Read>) -> Result<String> {
    let bytes = entry.path_bytes();
    let shown: String =
        String::from_utf8_lossy(&bytes[..bytes.len().min(80)]).escape_default().take(80).collect();
    if !matches!(entry.header().entry_type(), EntryType::Regular | EntryType::Continuous) {
        return Err(invalid(&format!("\"{shown}\" is not a plain file")));
    }

    let name = bytes.strip_prefix(b"./").unwrap_or(&bytes);
    match str::from_utf8(name) {
        Ok(text) if is_plain(name) => Ok(text.into()),
        _ => Err(invalid(&format!("\"{shown}\" is not a plain file name"))),
    }
}

/// Whether a file name is safe, so that it cannot escape its directory.
pub fn is_plain(name: &[u8]) -> bool {
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
    (1..=100).contains(&name.len()) && name.iter().all(plain) && name[0] != b'.'
}

fn invalid(what: &str) -> Error {
    Error::invalid("spec.source", format!("the image is not a valid bundle: {what}")).hint(
        "a bundle is a tar file of image.toml and the files it lists: see docs/compute/images.md",
    )
}
