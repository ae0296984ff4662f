//! FAT12, FAT16 and FAT32. Times have no zone, and are taken as UTC.

use std::io::{self, Read, Seek, SeekFrom, Write};

use fatfs::{Dir, DirEntry, FsOptions, OemCpConverter};
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use novacron_model::backup::files::FileKind;
use novacron_model::{Result, Time};

use super::{FileSystem, Metadata, Path, copy_from, not_found, unreadable};
use crate::disk::Region;

pub(super) struct Fat(fatfs::FileSystem<ReadOnly>);

pub(super) fn open(region: Region) -> Result<Fat> {
    let options = FsOptions::new().oem_cp_converter(&CodePage437);
    fatfs::FileSystem::new(ReadOnly(region), options).map(Fat).map_err(unreadable)
}

/// The code page of short names is not recorded. This one is Linux's default, and keeps different
/// names apart.
#[derive(Debug)]
struct CodePage437;

impl OemCpConverter for CodePage437 {
    fn decode(&self, byte: u8) -> char {
        const UPPER_HALF: &str = "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜ¢£¥₧ƒáíóúñÑªº¿⌐¬½¼¡«»░▒▓│┤╡╢╖╕╣║╗╝╜╛┐\
                                  └┴┬├─┼╞╟╚╔╩╦╠═╬╧╨╤╥╙╘╒╓╫╪┘┌█▄▌▐▀αßΓπΣσµτΦΘΩδ∞φε∩≡±≥≤⌠⌡÷≈°∙·√ⁿ²■\u{a0}";
        let upper = byte.checked_sub(128).and_then(|index| UPPER_HALF.chars().nth(index.into()));
        upper.unwrap_or(byte.into())
    }

    /// Nothing is written.
    fn encode(&self, _: char) -> Option<u8> {
        None
    }
}

impl Fat {
    fn directory(&self, path: &Path) -> Result<Dir<'_, ReadOnly>> {
        match self.entry(path)? {
            None => Ok(self.0.root_dir()),
            Some(entry) if entry.is_dir() => Ok(entry.to_dir()),
            Some(_) => Err(not_found()),
        }
    }

    /// The root directory has no entry.
    fn entry(&self, path: &Path) -> Result<Option<DirEntry<'_, ReadOnly>>> {
        let Some((name, parent)) = path.split_last() else { return Ok(None) };
        for entry in self.directory(parent)?.iter() {
            let entry = entry.map_err(unreadable)?;
            if entry.file_name().as_bytes().eq_ignore_ascii_case(name) {
                return Ok(Some(entry));
            }
        }
        Err(not_found())
    }
}

impl FileSystem for Fat {
    fn metadata(&mut self, path: &Path) -> Result<Metadata> {
        let Some(entry) = self.entry(path)? else {
            return Ok(Metadata::new(FileKind::Directory, 0));
        };
        let kind = if entry.is_dir() { FileKind::Directory } else { FileKind::File };
        Ok(Metadata { modified: time(entry.modified()), ..Metadata::new(kind, entry.len()) })
    }

    fn names(&mut self, path: &Path) -> Result<Vec<Vec<u8>>> {
        let entries = self.directory(path)?.iter();
        entries.map(|entry| Ok(entry.map_err(unreadable)?.file_name().into_bytes())).collect()
    }

    fn copy(&mut self, path: &Path, to: &mut dyn Write) -> Result<()> {
        let mut file = self.entry(path)?.filter(DirEntry::is_file).ok_or_else(not_found)?.to_file();
        copy_from(|buffer| file.read(buffer).map_err(unreadable), to)
    }
}

fn time(fatfs::DateTime { date, time }: fatfs::DateTime) -> Option<Time> {
    let parts = [date.month, date.day, time.hour, time.min, time.sec];
    let [month, day, hour, minute, second] = parts.map(|part| i8::try_from(part).unwrap_or(-1));
    let civil =
        DateTime::new(date.year.try_into().ok()?, month, day, hour, minute, second, 0).ok()?;
    Some(Time(TimeZone::UTC.to_timestamp(civil).ok()?.as_millisecond()))
}

/// The library asks for a writable disk, but writes only when files change.
struct ReadOnly(Region);

impl Read for ReadOnly {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Seek for ReadOnly {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.0.seek(to)
    }
}

impl Write for ReadOnly {
    fn write(&mut self, _bytes: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
