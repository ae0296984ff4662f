//! Writes a directory as a tar archive whose size is known in advance.

use std::ffi::OsStr;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;

use novacron_model::backup::files::{FileKind, SKIPPED_LIST};
use novacron_model::{Error, Result};
use tar::{Builder, EntryType, Header};

use crate::browse::{check_readable, copy_exactly, sorted_names};
use crate::file_system::{FileSystem, Metadata, Path, not_written, unsupported};

const ENTRIES_MAX: usize = 200_000;
/// Also ends the walk through a damaged directory that contains itself.
const DEPTH_MAX: usize = 128;
const BLOCK: u64 = 512;
const END: [u8; 1024] = [0; 1024];

pub(crate) struct Archive {
    entries: Vec<Entry>,
    pub size: u64,
}

struct Entry {
    path: Vec<Vec<u8>>,
    headers: Vec<u8>,
    /// Of the content; zero unless it is a file.
    size: u64,
}

impl Archive {
    /// Lists everything below `root`, which gets the name `name`. Files that cannot be read are
    /// left out, and named in the archive's first entry.
    pub fn plan(file_system: &mut dyn FileSystem, root: &Path, name: &[u8]) -> Result<Self> {
        let mut archive = Self { entries: Vec::new(), size: END.len() as u64 };
        let mut pending = vec![root.to_vec()];
        let mut skipped = Vec::new();
        while let Some(path) = pending.pop() {
            if archive.entries.len() + pending.len() + skipped.len() >= ENTRIES_MAX
                || path.len() > DEPTH_MAX
            {
                let limits = format!("{ENTRIES_MAX} entries or {DEPTH_MAX} levels");
                return Err(unsupported(&format!("the directory has more than {limits}")));
            }

            let metadata = file_system.metadata(&path)?;
            if let Err(refusal) = check_readable(&path, &metadata) {
                skipped.push(refusal.message.replace(char::is_control, "?") + "\n");
                continue;
            }

            if metadata.kind == FileKind::Directory {
                let names = sorted_names(file_system, &path)?.into_iter().rev();
                pending.extend(names.map(|name| [path.as_slice(), &[name]].concat()));
            }

            let stored_name = [&[name.to_vec()], &path[root.len()..]].concat().join(&b'/');
            let Some(headers) = headers(&stored_name, &metadata)? else { continue };
            let size = if metadata.kind == FileKind::File { metadata.size } else { 0 };
            let total = size.checked_next_multiple_of(BLOCK).and_then(|padded| {
                archive.size.checked_add(padded)?.checked_add(headers.len() as u64)
            });
            archive.size = total.ok_or_else(|| unsupported("the directory is too large"))?;
            archive.entries.push(Entry { path, headers, size });
        }

        if !skipped.is_empty() {
            archive.prepend_skipped_list(&skipped.concat())?;
        }
        Ok(archive)
    }

    fn prepend_skipped_list(&mut self, text: &str) -> Result<()> {
        let metadata = Metadata::new(FileKind::File, text.len() as u64);
        let mut bytes = headers(SKIPPED_LIST.as_bytes(), &metadata)?.unwrap_or_default();
        bytes.extend(text.as_bytes());
        bytes.extend(padding(metadata.size));

        self.size = self.size.saturating_add(bytes.len() as u64);
        self.entries.insert(0, Entry { path: Vec::new(), headers: bytes, size: 0 });
        Ok(())
    }

    pub fn write(&self, file_system: &mut dyn FileSystem, to: &mut dyn Write) -> Result<()> {
        for Entry { path, headers, size } in &self.entries {
            to.write_all(headers).map_err(not_written)?;
            if *size > 0 {
                copy_exactly(file_system, path, *size, to)?;
                to.write_all(padding(*size)).map_err(not_written)?;
            }
        }
        to.write_all(&END).map_err(not_written)
    }
}

/// The zeros that fill the last block of a file of this size.
fn padding(size: u64) -> &'static [u8] {
    &END[..usize::try_from(size.next_multiple_of(BLOCK) - size).unwrap_or_default()]
}

/// `None` for devices, sockets and the like. Set-ID bits are dropped, because the archive is
/// unpacked outside its guest.
fn headers(name: &[u8], metadata: &Metadata) -> Result<Option<Vec<u8>>> {
    let mut header = Header::new_gnu();
    header.set_entry_type(match metadata.kind {
        FileKind::File => EntryType::Regular,
        FileKind::Directory => EntryType::Directory,
        FileKind::Symlink => EntryType::Symlink,
        FileKind::Other => return Ok(None),
    });
    header.set_size(if metadata.kind == FileKind::File { metadata.size } else { 0 });
    header.set_mode(metadata.mode & 0o1777);
    header.set_uid(metadata.owner.0.into());
    header.set_gid(metadata.owner.1.into());
    header
        .set_mtime(metadata.modified.and_then(|time| (time.0 / 1000).try_into().ok()).unwrap_or(0));

    let mut builder = Builder::new(Vec::new());
    let name = OsStr::from_bytes(name);
    let appended = match &metadata.target {
        Some(target) => builder.append_link(&mut header, name, OsStr::from_bytes(target)),
        None => builder.append_data(&mut header, name, io::empty()),
    };
    appended.map_err(|error| {
        Error::conflict(format!("{} cannot be archived: {error}", name.display()))
    })?;
    Ok(Some(builder.get_ref().clone()))
}
