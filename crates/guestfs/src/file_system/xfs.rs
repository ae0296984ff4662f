//! XFS. The library replays the log in memory, and reports no owners or times.

use std::io::{self, Write};

use lamxfs::{BlockRead, Xfs};
use novacron_model::backup::files::FileKind;
use novacron_model::{Error, Result};

use super::{FileSystem, Metadata, Path, absolute, copy_from, not_found, unreadable};
use crate::disk::{Disk, Region};

pub(super) fn open(region: Region) -> Result<Xfs<Region>> {
    let size = region.size();
    Xfs::open(region, size).map_err(failed)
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

impl FileSystem for Xfs<Region> {
    fn metadata(&mut self, path: &Path) -> Result<Metadata> {
        let path = absolute(path);
        let path = || lamxfs::Path::new(&path);
        let inode = self.resolve(path()).map_err(failed)?;
        let found = Xfs::metadata(self, &inode).map_err(failed)?;
        let kind = match &found {
            found if found.is_dir() => FileKind::Directory,
            found if found.is_symlink() => FileKind::Symlink,
            found if found.is_file() => FileKind::File,
            _ => FileKind::Other,
        };
        let target =
            found.is_symlink().then(|| self.read_link(path())).transpose().map_err(failed)?;
        Ok(Metadata { mode: found.mode(), target, ..Metadata::new(kind, found.size()) })
    }

    fn names(&mut self, path: &Path) -> Result<Vec<Vec<u8>>> {
        let entries = self.read_dir(lamxfs::Path::new(&absolute(path))).map_err(failed)?;
        Ok(entries.into_iter().map(|entry| entry.name).collect())
    }

    fn copy(&mut self, path: &Path, to: &mut dyn Write) -> Result<()> {
        let inode = self.resolve(lamxfs::Path::new(&absolute(path))).map_err(failed)?;
        let mut offset = 0;
        let read = |buffer: &mut [u8]| {
            let length = self.read_file_at(&inode, offset, buffer).map_err(failed)?;
            offset += length as u64;
            Ok(length)
        };
        copy_from(read, to)
    }
}
