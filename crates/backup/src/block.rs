//! The disks that backups read from and restores write to.

use std::fs::File;
use std::io::{self, Seek};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use novacron_base::task::spawn_blocking;
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use crate::{Error, Result};

/// A disk that does not change while it is read. Calls are made concurrently.
#[async_trait]
pub trait BlockSource: Send + Sync {
    /// In bytes.
    fn size(&self) -> u64;

    /// Reads exactly `length` bytes.
    async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes>;

    /// Like [`Self::read_at`], in consecutive parts. A source can save the copy that joins them.
    async fn read_parts(&self, offset: u64, length: usize) -> Result<Vec<Bytes>> {
        Ok(vec![self.read_at(offset, length).await?])
    }

    /// The sorted, disjoint parts of `range` that may hold data. The rest must read as zeros.
    async fn allocated(&self, range: Range<u64>) -> Result<Vec<Range<u64>>> {
        Ok(vec![range])
    }

    /// Tells the source that a backup will not access these whole chunks again.
    async fn release(&self, _range: Range<u64>) -> Result<()> {
        Ok(())
    }
}

/// The target of a restore, at least as large as the disk. Calls are made concurrently.
#[async_trait]
pub trait BlockSink: Send + Sync {
    async fn write_at(&self, offset: u64, data: Bytes) -> Result<()>;

    /// Makes `range` read as zeros. A new sparse file needs to do nothing.
    async fn write_zeros(&self, range: Range<u64>) -> Result<()>;

    /// Makes all writes durable. Called once, last.
    async fn flush(&self) -> Result<()>;
}

/// A raw image file or a block device.
#[derive(Debug)]
pub struct FileSource {
    file: Arc<File>,
    path: Arc<Path>,
    size: u64,
}

impl FileSource {
    pub async fn open(path: impl AsRef<Path>) -> Result<Self> {
        let path: Arc<Path> = path.as_ref().into();
        let (file, size) = file_io(&path, |path| {
            let mut file = File::open(path)?;
            if file.metadata()?.is_dir() {
                return Err(io::ErrorKind::IsADirectory.into());
            }

            // The metadata of a block device does not have its size.
            let size = file.seek(io::SeekFrom::End(0))?;
            Ok((Arc::new(file), size))
        })
        .await?;
        Ok(Self { file, path, size })
    }
}

#[async_trait]
impl BlockSource for FileSource {
    fn size(&self) -> u64 {
        self.size
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes> {
        let file = self.file.clone();
        file_io(&self.path, move |_| {
            let mut data = vec![0; length];
            file.read_exact_at(&mut data, offset)?;
            Ok(data.into())
        })
        .await
    }

    async fn allocated(&self, range: Range<u64>) -> Result<Vec<Range<u64>>> {
        let file = self.file.clone();
        file_io(&self.path, move |_| {
            let mut extents = Vec::new();
            let mut at = range.start;
            while at < range.end {
                let start = match seek(&file, SeekFrom::Data(at)) {
                    Ok(start) if start < range.end => start,
                    Ok(_) | Err(Errno::NXIO) => break,
                    // Block devices do not report holes.
                    Err(Errno::INVAL | Errno::OPNOTSUPP) => return Ok(vec![range]),
                    Err(errno) => return Err(errno.into()),
                };

                at = seek(&file, SeekFrom::Hole(start))?.clamp(start + 1, range.end);
                extents.push(start..at);
            }
            Ok(extents)
        })
        .await
    }
}

/// Runs blocking I/O on a disk's file.
pub(crate) async fn file_io<T: Send + 'static>(
    path: &Arc<Path>,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let path = path.clone();
    let run = move || work(&path).map_err(|e| Error::Disk(format!("{}: {e}", path.display())));
    spawn_blocking(run).await?
}

/// Appends a range that starts no earlier than the last one, and merges them if they touch.
pub(crate) fn push_merged(ranges: &mut Vec<Range<u64>>, range: Range<u64>) {
    if range.is_empty() {
        return;
    }

    match ranges.last_mut() {
        Some(last) if range.start <= last.end => last.end = last.end.max(range.end),
        _ => ranges.push(range),
    }
}

/// Whether any of the sorted, disjoint `ranges` has a byte of `range`.
pub(crate) fn overlaps(ranges: &[Range<u64>], range: &Range<u64>) -> bool {
    let next = ranges.partition_point(|other| other.end <= range.start);
    ranges.get(next).is_some_and(|other| other.start < range.end)
}

/// The range of a read, if it is inside a disk of `size` bytes.
pub(crate) fn checked_range(offset: u64, length: u64, size: u64) -> Result<Range<u64>> {
    match offset.checked_add(length) {
        Some(end) if end <= size => Ok(offset..end),
        _ => Err(Error::Invalid(format!(
            "{length} bytes at offset {offset} are outside the disk of {size} bytes"
        ))),
    }
}
