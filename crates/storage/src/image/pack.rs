//! Writes the bundle of a whole VM, which [`super::bundle`] reads: a streamed tar archive whose
//! length is known in advance.

use std::io;

use bytes::Bytes as Chunk;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use novacron_model::storage::image::ImageMachine;
use novacron_model::units::Bytes;
use novacron_model::{Error, Result};
use tar::{EntryType, Header};

use super::bundle::FIRMWARE;
use super::bundle::manifest::{DiskEntry, FORMAT, MANIFEST, Manifest, VM};

/// Tar archives consist of blocks of this size.
const BLOCK: u64 = 512;
/// Two empty blocks end an archive.
static END: [u8; 1024] = [0; 1024];
const KERNEL: &str = "kernel";
const INITRD: &str = "initrd";

/// A byte stream of known size.
pub struct Part {
    pub size: Bytes,
    pub bytes: BoxStream<'static, Result<Chunk>>,
}

/// The files and command line for direct kernel boot.
pub struct Kernel {
    pub kernel: Part,
    pub initrd: Option<Part>,
    pub cmdline: String,
}

/// A VM to be written; the machine's disks and `disks` are the same, in the same order.
pub struct Packing {
    pub os: String,
    pub machine: ImageMachine,
    pub kernel: Option<Kernel>,
    /// The driver's archive of UEFI variables and TPM state.
    pub firmware: Option<Vec<u8>>,
    /// Standalone qcow2 files.
    pub disks: Vec<Part>,
}

/// Returns the bundle of a whole VM as a streamed tar archive of known size. `packing.disks` must
/// have the content of each of `packing.machine.disks`, in the same order.
pub fn pack(packing: Packing) -> Result<Part> {
    let Packing { os, machine, kernel, firmware, disks } = packing;
    let mut manifest =
        Manifest { format: FORMAT, os, vm: Some(VM.to_owned()), ..Manifest::default() };
    let mut files = Vec::new();

    if let Some(Kernel { kernel, initrd, cmdline }) = kernel {
        manifest.kernel = Some(KERNEL.to_owned());
        manifest.cmdline = Some(cmdline);
        files.push((KERNEL.to_owned(), kernel));
        if let Some(initrd) = initrd {
            manifest.initrd = Some(INITRD.to_owned());
            files.push((INITRD.to_owned(), initrd));
        }
    }

    if let Some(firmware) = firmware {
        manifest.firmware = Some(FIRMWARE.to_owned());
        files.push((FIRMWARE.to_owned(), in_memory(firmware.into())));
    }

    for (disk, content) in machine.disks.iter().zip(disks) {
        // The prefix keeps disk names from colliding with other entries.
        let file = format!("disk-{}.qcow2", disk.name);
        manifest.disks.push(DiskEntry { name: disk.name.clone(), file: file.clone() });
        files.push((file, content));
    }

    // The manifest and the VM come first, so that a reader finds them in the archive's first bytes.
    let manifest = toml::to_string(&manifest).map_err(|error| encoding_error(&error))?;
    let vm = serde_json::to_vec_pretty(&machine).map_err(|error| encoding_error(&error))?;
    let head =
        [(MANIFEST.to_owned(), in_memory(manifest.into())), (VM.to_owned(), in_memory(vm.into()))];
    tar_stream(head.into_iter().chain(files))
}

/// Joins named files into a tar archive.
fn tar_stream(files: impl Iterator<Item = (String, Part)>) -> Result<Part> {
    let mut size = END.len() as u64;
    let mut parts = Vec::new();
    for (name, part) in files {
        let header = header(&name, part.size.0).map_err(|error| encoding_error(&error))?;
        let padding = part.size.0.next_multiple_of(BLOCK) - part.size.0;
        size += BLOCK + part.size.0 + padding;
        parts.extend([in_memory(header).bytes, part.bytes, in_memory(zeros(padding)).bytes]);
    }

    parts.push(in_memory(Chunk::from_static(&END)).bytes);
    Ok(Part { size: Bytes(size), bytes: stream::iter(parts).flatten().boxed() })
}

fn encoding_error(error: &dyn std::fmt::Display) -> Error {
    Error::internal(format!("{MANIFEST}: {error}"))
}

fn header(name: &str, size: u64) -> io::Result<Chunk> {
    let mut header = Header::new_gnu();
    header.set_path(name)?;
    header.set_entry_type(EntryType::Regular);
    header.set_mode(0o644);
    header.set_size(size);
    header.set_cksum();
    Ok(Chunk::copy_from_slice(header.as_bytes()))
}

fn in_memory(bytes: Chunk) -> Part {
    Part { size: Bytes(bytes.len() as u64), bytes: stream::iter([Ok(bytes)]).boxed() }
}

/// Returns `count` zero bytes; `count` is less than a block.
fn zeros(count: u64) -> Chunk {
    Chunk::from_static(&END).slice(..usize::try_from(count).unwrap_or(0))
}
