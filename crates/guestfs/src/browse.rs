//! Resolves a path on a disk, and lists or downloads what it names.

use std::io::{self, Write};

use novacron_model::backup::files::{FileEntry, FileKind, FileListing, LISTED_MAX};
use novacron_model::{Bytes, Error, Result};

use crate::archive::Archive;
use crate::disk::Region;
use crate::file_system::{FileSystem, Format, Metadata, Path, not_found, unreadable, unsupported};
use crate::volumes::{self, Volume};

/// A file, a directory, or a disk with its volumes.
pub struct Location {
    name: String,
    place: Place,
}

enum Place {
    Disk { size: u64, volumes: Vec<Volume> },
    File { file_system: Box<dyn FileSystem>, path: Vec<Vec<u8>>, metadata: Metadata },
}

impl Location {
    /// `path` starts with the disk's name. A volume follows, unless the disk is one file system.
    pub fn find(disk: Region, path: &[String]) -> Result<Self> {
        let (Some(name), Some(mut rest)) = (path.last().cloned(), path.get(1..)) else {
            return Err(not_found());
        };

        let mut region = disk;
        if Format::of(&region)?.is_none() || volumes::is_partitioned(&region)? {
            let volumes = volumes::find(&region)?;
            let Some((wanted, below)) = rest.split_first() else {
                return Ok(Self { name, place: Place::Disk { size: region.size(), volumes } });
            };
            let found = volumes.into_iter().find(|volume| volume.name == *wanted);
            region = found.ok_or_else(not_found)?.region?;
            rest = below;
        }

        let format = Format::of(&region)?;
        let format = format.ok_or_else(|| unsupported("the volume has no known file system"))?;
        let mut file_system = format.open(region)?;

        let path: Vec<_> = rest.iter().map(|name| name.as_bytes().to_vec()).collect();
        let metadata = file_system.metadata(&path)?;
        Ok(Self { name, place: Place::File { file_system, path, metadata } })
    }

    /// Describes the location, with a directory's first entries or a disk's first volumes.
    pub fn list(self) -> Result<FileListing> {
        let (mut file_system, path, metadata) = match self.place {
            Place::File { file_system, path, metadata } => (file_system, path, metadata),
            Place::Disk { size, volumes } => {
                let entries =
                    volumes.iter().take(LISTED_MAX).map(volume_entry).collect::<Result<_>>()?;
                let entry = FileEntry::new(self.name, FileKind::Directory, Bytes(size));
                return Ok(FileListing { entry, entries, total: volumes.len() as u64 });
            }
        };

        let is_directory = metadata.kind == FileKind::Directory;
        let names = if is_directory { sorted_names(&mut *file_system, &path)? } else { Vec::new() };
        let describe = |name: &Vec<u8>| {
            let child = [path.as_slice(), std::slice::from_ref(name)].concat();
            // One damaged or encrypted entry must not hide the others.
            let metadata = file_system.metadata(&child).unwrap_or_else(|_| Metadata {
                refusal: Some("cannot be read"),
                ..Metadata::new(FileKind::Other, 0)
            });
            entry(String::from_utf8_lossy(name).into_owned(), &metadata)
        };

        let entries = names.iter().take(LISTED_MAX).map(describe).collect();
        Ok(FileListing { entry: entry(self.name, &metadata), entries, total: names.len() as u64 })
    }

    /// Checks everything that can be checked before the first byte is sent.
    pub fn download(self) -> Result<Download> {
        let Place::File { mut file_system, path, metadata } = self.place else {
            return Err(Error::invalid("path", "choose one of the disk's volumes"));
        };

        let archive = match metadata.kind {
            FileKind::Directory => {
                Some(Archive::plan(&mut *file_system, &path, self.name.as_bytes())?)
            }
            FileKind::File => check_readable(&path, &metadata).map(|()| None)?,
            FileKind::Symlink | FileKind::Other => {
                return Err(Error::invalid("path", "only files and directories can be downloaded"));
            }
        };

        let size = archive.as_ref().map_or(metadata.size, |archive| archive.size);
        Ok(Download { size, file_system, path, archive })
    }
}

/// A file's content, or a directory as a tar archive.
pub struct Download {
    pub size: u64,
    file_system: Box<dyn FileSystem>,
    path: Vec<Vec<u8>>,
    archive: Option<Archive>,
}

impl Download {
    pub fn is_archive(&self) -> bool {
        self.archive.is_some()
    }

    pub fn write(mut self, to: &mut dyn Write) -> Result<()> {
        match &self.archive {
            Some(archive) => archive.write(&mut *self.file_system, to),
            None => copy_exactly(&mut *self.file_system, &self.path, self.size, to),
        }
    }
}

fn entry(name: String, metadata: &Metadata) -> FileEntry {
    FileEntry {
        modified: metadata.modified,
        target: metadata
            .target
            .as_deref()
            .map(|target| String::from_utf8_lossy(target).into_owned()),
        unreadable: metadata.refusal.map(|reason| format!("it {reason}")),
        ..FileEntry::new(name, metadata.kind, Bytes(metadata.size))
    }
}

fn volume_entry(volume: &Volume) -> Result<FileEntry> {
    let mut entry = FileEntry::new(volume.name.clone(), FileKind::Other, Bytes(0));
    match &volume.region {
        Err(error) => entry.unreadable = Some(error.message.clone()),
        Ok(region) => {
            let format = Format::of(region)?;
            entry.size = Bytes(region.size());
            entry.file_system = format.map(|format| format.name().to_owned());
            if !matches!(format, None | Some(Format::Other(_))) {
                entry.kind = FileKind::Directory;
            }
        }
    }
    Ok(entry)
}

/// Each name once, so that an archive cannot write through a link that it has just created.
pub(crate) fn sorted_names(file_system: &mut dyn FileSystem, path: &Path) -> Result<Vec<Vec<u8>>> {
    let mut names = file_system.names(path)?;
    names.retain(|name| name != b"." && name != b"..");
    if names.iter().any(|name| name.is_empty() || name.contains(&b'/') || name.contains(&0)) {
        return Err(unreadable("a directory holds an invalid name"));
    }

    names.sort_unstable();
    names.dedup();
    Ok(names)
}

pub(crate) fn check_readable(path: &Path, metadata: &Metadata) -> Result<()> {
    let Some(reason) = metadata.refusal else { return Ok(()) };
    Err(unsupported(&format!("/{} {reason}", String::from_utf8_lossy(&path.join(&b'/')))))
}

/// Fails unless the file has `size` bytes.
pub(crate) fn copy_exactly(
    file_system: &mut dyn FileSystem,
    path: &Path,
    size: u64,
    to: &mut dyn Write,
) -> Result<()> {
    let mut counted = Counted { to, left: size };
    file_system.copy(path, &mut counted)?;
    if counted.left > 0 {
        return Err(unreadable("a file is shorter than its size"));
    }
    Ok(())
}

struct Counted<'a> {
    to: &'a mut dyn Write,
    left: u64,
}

impl Write for Counted<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let left = self.left.checked_sub(bytes.len() as u64);
        self.left = left.ok_or_else(|| io::Error::other("a file is longer than its size"))?;
        self.to.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}
