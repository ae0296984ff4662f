//! XFS. The library replays the log in memory, and reports no owners or times.

use std::collections::BTreeMap;
use std::io::{self, Write};

use lamxfs::{BlockRead, Inode};
use novacron_model::backup::files::FileKind;
use novacron_model::{Error, Result};

use super::{FileSystem, Metadata, Path, absolute, copy_from, not_found, unreadable};
use crate::disk::{Disk, Region};

pub(super) struct Xfs {
    volume: lamxfs::Xfs<Region>,
    /// The directories on the latest path, from the root down. The library's own lookup reads the
    /// whole directory for each name.
    ancestors: Vec<Directory>,
}

struct Directory {
    inode: Inode,
    entries: BTreeMap<Vec<u8>, Inode>,
}

pub(super) fn open(region: Region) -> Result<Xfs> {
    let size = region.size();
    let volume = lamxfs::Xfs::open(region, size).map_err(failed)?;
    Ok(Xfs { volume, ancestors: Vec::new() })
}

impl Xfs {
    fn resolve(&mut self, path: &Path) -> Result<Inode> {
        let mut inode = self.volume.resolve(lamxfs::Path::new(b"/")).map_err(failed)?;
        for (depth, name) in path.iter().enumerate() {
            inode =
                *self.directory(&path[..depth], inode)?.entries.get(name).ok_or_else(not_found)?;
        }
        Ok(inode)
    }

    fn directory(&mut self, path: &Path, inode: Inode) -> Result<&Directory> {
        let depth = path.len();
        if self.ancestors.get(depth).is_none_or(|cached| cached.inode != inode) {
            if !self.volume.metadata(&inode).map_err(failed)?.is_dir() {
                return Err(not_found());
            }

            let listed =
                self.volume.read_dir(lamxfs::Path::new(&absolute(path))).map_err(failed)?;
            let entries =
                listed.into_iter().map(|entry| (entry.name, Inode { ino: entry.inode_number }));
            self.ancestors.truncate(depth);
            self.ancestors.push(Directory { inode, entries: entries.collect() });
        }
        Ok(&self.ancestors[depth])
    }
}

impl BlockRead for Region {
    type Error = io::Error;

    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        Disk::read_at(self, offset, buffer)
    }
}

fn failed(error: lamxfs::Error) -> Error {
    match error {
        lamxfs::Error::NotFound { .. } => not_found(),
        error => unreadable(error),
    }
}

impl FileSystem for Xfs {
    fn metadata(&mut self, path: &Path) -> Result<Metadata> {
        let inode = self.resolve(path)?;
        let found = self.volume.metadata(&inode).map_err(failed)?;
        let kind = match &found {
            found if found.is_dir() => FileKind::Directory,
            found if found.is_symlink() => FileKind::Symlink,
            found if found.is_file() => FileKind::File,
            _ => FileKind::Other,
        };

        let read_link = || self.volume.read_link(lamxfs::Path::new(&absolute(path)));
        let target = found.is_symlink().then(read_link).transpose().map_err(failed)?;
        Ok(Metadata { mode: found.mode(), target, ..Metadata::new(kind, found.size()) })
    }

    fn names(&mut self, path: &Path) -> Result<Vec<Vec<u8>>> {
        let inode = self.resolve(path)?;
        Ok(self.directory(path, inode)?.entries.keys().cloned().collect())
    }

    fn copy(&mut self, path: &Path, to: &mut dyn Write) -> Result<()> {
        let inode = self.resolve(path)?;
        let mut offset = 0;
        let read = |buffer: &mut [u8]| {
            let length = self.volume.read_file_at(&inode, offset, buffer).map_err(failed)?;
            offset += length as u64;
            Ok(length)
        };
        copy_from(read, to)
    }
}
