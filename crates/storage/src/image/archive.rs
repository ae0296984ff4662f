//! Unpacks tar archives that are not bundles: OVA files, VMDK disks with their extents, and disks
//! that publishers ship as `.tar.gz` or `.tar.xz`.
//!
//! Entries are written under numbers. Their names only serve as keys, so no name reaches the file
//! system, and links are ignored.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use novacron_model::storage::image::descriptor::{FILES_MAX, printable};
use novacron_model::{Error, Result};
use tar::{Archive, Entry, EntryType};

use super::bundle::manifest::MANIFEST;
use super::extract::Extractor;
use crate::io_error;

/// The files of an image, by their names in the archive or descriptor.
pub type Files = BTreeMap<String, PathBuf>;

const CONTAINER_ENTRIES_MAX: usize = 10_000;
const BLOCK: u64 = 512;
/// The maximum size of an entry's headers and sparse map, which are held in memory.
pub(super) const METADATA_MAX: u64 = 16 << 20;
const NAME_BYTES_MAX: usize = 4096;

/// Whether the archive has a bundle's manifest. Damage is reported when it is unpacked.
pub fn is_bundle(path: &Path) -> Result<bool> {
    let mut archive = Archive::new(File::open(path).map_err(io_error::at(path, "read"))?);
    let entries = archive.entries_with_seek().map_err(|error| damaged(&error))?;

    let mut entries = entries.raw(true).take(FILES_MAX).map_while(io::Result::ok);
    Ok(entries.any(|entry| {
        let name = entry.path_bytes();
        name.strip_prefix(b"./").unwrap_or(&name) == MANIFEST.as_bytes()
    }))
}

/// Whether the archive is an OCI image layout, or the output of `docker save`.
pub fn is_container(path: &Path) -> Result<bool> {
    let mut archive = Archive::new(File::open(path).map_err(io_error::at(path, "read"))?);
    let entries = archive.entries_with_seek().map_err(|error| damaged(&error))?;

    for mut entry in entries.raw(true).take(CONTAINER_ENTRIES_MAX).map_while(io::Result::ok) {
        let name = String::from_utf8_lossy(&entry.path_bytes()).trim_start_matches("./").to_owned();
        if name == "oci-layout" {
            return Ok(true);
        }

        if name == "manifest.json" {
            let mut text = String::new();
            // Text that is not UTF-8 is not such a manifest.
            let _ = entry.by_ref().take(METADATA_MAX).read_to_string(&mut text);
            if text.contains("\"Layers\"") {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Unpacks the regular files of the tar archive `from` into the directory `to`, and returns their
/// paths by their names in the archive. Links and directories are skipped.
pub fn unpack(extractor: &mut Extractor, from: &Path, to: &Path) -> Result<Files> {
    let file = File::open(from).map_err(io_error::at(from, "read"))?;

    // The `tar` crate holds an entry's headers in memory, so the reader fails after `budget` bytes.
    let budget = Cell::new(METADATA_MAX);
    let mut archive = Archive::new(Budgeted { file, budget: &budget });

    let mut files = Files::new();
    for (index, entry) in archive.entries().map_err(|error| damaged(&error))?.enumerate() {
        if index > FILES_MAX {
            let message = format!("the archive has more than {FILES_MAX} files");
            return Err(Error::invalid("spec.source", message)
                .hint("import a disk image; an archive of a root file system is not bootable"));
        }

        let mut entry = entry.map_err(|error| damaged(&error))?;
        let file_types = [EntryType::Regular, EntryType::Continuous, EntryType::GNUSparse];
        if file_types.contains(&entry.header().entry_type()) {
            // The entry's own name is untrusted, so it never reaches the file system.
            let path = to.join(format!("entry-{index}"));
            let name = unpack_entry(extractor, &mut entry, &path, &budget)?;
            files.insert(name.strip_prefix("./").unwrap_or(&name).to_owned(), path);
        }

        // `unpack_entry` lifts the limit to read the data. Restore it for the next entry's headers.
        budget.set(METADATA_MAX);
    }
    Ok(files)
}

/// Writes one tar entry to `to` and returns its name. `budget` is the number of bytes that may
/// still be read from the archive; the caller must set it again afterwards.
fn unpack_entry(
    extractor: &mut Extractor,
    entry: &mut Entry<impl Read>,
    to: &Path,
    budget: &Cell<u64>,
) -> Result<String> {
    let mut name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
    let mut size = entry.size();
    let mut ranges = vec![(0, size)];

    // A PAX sparse entry has a placeholder name, and stores only the ranges that hold data.
    if let Some((real_name, real_size)) = pax_sparse(entry).map_err(|error| damaged(&error))? {
        name = real_name;
        size = real_size;
        ranges = sparse_map(entry, size).map_err(|error| damaged(&error))?;
    }

    if name.len() > NAME_BYTES_MAX {
        let message = format!("a name in it is longer than {NAME_BYTES_MAX} bytes");
        return Err(damaged(&io::Error::other(message)));
    }
    extractor.check_length(size)?;

    // The budget is for metadata, which is held in memory. The extractor limits the data.
    budget.set(u64::MAX);
    for (offset, length) in ranges {
        let copied = extractor.copy(&mut entry.by_ref().take(length), to, offset, &damaged)?;
        if copied != length {
            let message = format!("it ends in the middle of \"{}\"", printable(&name));
            return Err(damaged(&io::Error::other(message)));
        }
    }

    // Extend the file over a final hole.
    extractor.copy(&mut io::empty(), to, size, &damaged)?;
    Ok(name)
}

/// The real name and size of an entry in PAX sparse format 1.0, which `bsdtar` writes by default.
fn pax_sparse(entry: &mut Entry<impl Read>) -> io::Result<Option<(String, u64)>> {
    let Some(extensions) = entry.pax_extensions()? else { return Ok(None) };

    let mut fields = BTreeMap::new();
    for extension in extensions.flatten() {
        if let Some(key) = extension.key().ok().and_then(|key| key.strip_prefix("GNU.sparse.")) {
            let value = String::from_utf8_lossy(extension.value_bytes()).into_owned();
            fields.insert(key.to_owned(), value);
        }
    }
    if fields.is_empty() {
        return Ok(None);
    }

    let size = fields.get("realsize").and_then(|size| size.parse().ok());
    match (fields.get("major").map(String::as_str), fields.get("name"), size) {
        (Some("1"), Some(name), Some(size)) => Ok(Some((name.clone(), size))),
        _ => Err(io::Error::other("it uses a sparse format other than GNU or PAX 1.0")),
    }
}

/// Reads the offsets and lengths that precede the data of a PAX sparse entry: decimal numbers on
/// separate lines, padded to a block.
fn sparse_map(entry: &mut dyn Read, size: u64) -> io::Result<Vec<(u64, u64)>> {
    let mut consumed: u64 = 0;
    let count = read_decimal_line(entry, &mut consumed)?;

    let mut ranges = Vec::new();
    let mut previous_end = 0;
    for _ in 0..count {
        let offset = read_decimal_line(entry, &mut consumed)?;
        let length = read_decimal_line(entry, &mut consumed)?;
        let is_inside_file = offset <= size && length <= size - offset;
        if offset < previous_end || !is_inside_file {
            return Err(invalid_sparse_map());
        }

        previous_end = offset + length;
        if length > 0 {
            ranges.push((offset, length));
        }
    }

    let padding = consumed.next_multiple_of(BLOCK) - consumed;
    io::copy(&mut entry.take(padding), &mut io::sink())?;
    Ok(ranges)
}

/// Reads one number of a sparse map, and adds the length of its line to `consumed`.
fn read_decimal_line(entry: &mut dyn Read, consumed: &mut u64) -> io::Result<u64> {
    let mut value = 0_u64;
    loop {
        let mut byte = [0];
        entry.read_exact(&mut byte)?;
        *consumed += 1;
        if byte[0] == b'\n' {
            return Ok(value);
        }

        let digit = char::from(byte[0]).to_digit(10).ok_or_else(invalid_sparse_map)?;
        let next = value.checked_mul(10).and_then(|tens| tens.checked_add(digit.into()));
        value = next.ok_or_else(invalid_sparse_map)?;
    }
}

fn invalid_sparse_map() -> io::Error {
    io::Error::other("the map of a sparse file is invalid")
}

/// A file that fails once `budget` bytes have been read.
pub(super) struct Budgeted<'a> {
    pub file: File,
    pub budget: &'a Cell<u64>,
}

impl Read for Budgeted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        let left = self.budget.get().checked_sub(count as u64);
        self.budget.set(left.ok_or_else(|| io::Error::other("an entry's header is too large"))?);
        Ok(count)
    }
}

fn damaged(error: &io::Error) -> Error {
    let cause = printable(&error.to_string());
    Error::invalid("spec.source", format!("the tar archive cannot be read: {cause}"))
        .hint("the file is damaged or truncated; compare it with the original")
}
