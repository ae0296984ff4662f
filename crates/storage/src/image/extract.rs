//! Writes decompressed and unpacked data to sparse files, within limits.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use novacron_base::task::spawn_blocking;
use novacron_model::units::Bytes;
use novacron_model::{Code, Error, Result};

use super::bundle::CancelOnDrop;
use super::{Limits, sparse};
use crate::io_error;

const CHUNK: usize = 1 << 20;
/// Extraction stops with this much space left in the pool, so that running guests can still write.
const FREE_SPACE_MIN: u64 = 64 << 20;

/// Counts the output of one extraction against the import limits.
pub struct Extractor {
    limits: Limits,
    /// Bytes produced, including zeros.
    length: u64,
    /// Bytes produced in blocks that are not all zeros.
    data: u64,
    cancel: Arc<AtomicBool>,
}

/// Runs `work` on a blocking thread. Its extractor stops early if the future is dropped.
pub async fn run<T: Send + 'static>(
    limits: Limits,
    work: impl FnOnce(&mut Extractor) -> Result<T> + Send + 'static,
) -> Result<T> {
    let cancel = Arc::new(AtomicBool::new(false));
    let _guard = CancelOnDrop(Arc::clone(&cancel));

    let mut extractor = Extractor { limits, length: 0, data: 0, cancel };
    let done = spawn_blocking(move || work(&mut extractor)).await;
    done.map_err(|error| Error::internal(format!("the unpacking task failed: {error}")))?
}

impl Extractor {
    /// Copies `from` to its end into the sparse file `to` at `offset`, and returns the number of
    /// bytes. The file then ends where the copy does, so several calls must come in ascending
    /// order. `unreadable` converts a read error of `from`. The bytes count against the import's
    /// size limits, and the copy fails if it exceeds them, would fill the pool or is cancelled.
    pub fn copy(
        &mut self,
        from: &mut dyn Read,
        to: &Path,
        offset: u64,
        unreadable: &dyn Fn(&io::Error) -> Error,
    ) -> Result<u64> {
        let file = File::options().write(true).create(true).truncate(false).open(to);
        let file = file.map_err(io_error::at(to, "create"))?;

        let mut buffer = vec![0; CHUNK];
        let mut done = 0;
        loop {
            let count = fill(from, &mut buffer).map_err(|error| unreadable(&error))?;
            if count == 0 {
                // Trailing zeros were not written.
                file.set_len(offset + done).map_err(io_error::at(to, "write"))?;
                return Ok(done);
            }

            self.count_chunk(&buffer[..count], to)?;
            let written = sparse::write_at(&file, &buffer[..count], offset + done);
            written.map_err(io_error::at(to, "write"))?;
            done += count as u64;
        }
    }

    /// Writes a part of an open file, which is at `path`.
    pub fn write_at(&mut self, file: &File, path: &Path, data: &[u8], offset: u64) -> Result<()> {
        self.count_chunk(data, path)?;
        sparse::write_at(file, data, offset).map_err(io_error::at(path, "write"))
    }

    /// Fails if `length` more bytes would exceed the virtual size limit.
    pub fn check_length(&self, length: u64) -> Result<()> {
        // A disk's tables and an archive's other files add a little to the virtual size.
        let limit = self.limits.virtual_size;
        let overhead = limit.0 / 64 + (16 << 20);
        if self.length.saturating_add(length) > limit.0.saturating_add(overhead) {
            return Err(too_large(limit).hint("the limit is the setting [images] max_virtual_size"));
        }
        Ok(())
    }

    /// Counts a chunk that is about to be written. Fails if the import is cancelled, exceeds a
    /// limit, or would fill the pool.
    fn count_chunk(&mut self, chunk: &[u8], to: &Path) -> Result<()> {
        if self.cancel.load(Ordering::Relaxed) {
            return Err(Error::unavailable("the import was cancelled"));
        }

        // Every byte counts against the limit on the virtual size.
        self.check_length(chunk.len() as u64)?;
        self.length += chunk.len() as u64;

        // Blocks of zeros become holes, so only the others count against the limit on stored data.
        let blocks = chunk.chunks(sparse::BLOCK);
        let blocks = blocks.filter(|block| **block != sparse::ZEROS[..block.len()]);
        let data_bytes: u64 = blocks.map(|block| block.len() as u64).sum();
        self.data += data_bytes;
        if self.data > self.limits.size.0 {
            return Err(too_large(self.limits.size));
        }

        // Leave some space for running guests. If the free space cannot be read, the import goes
        // on, and only a failed write stops it.
        let is_full = |stat: rustix::fs::StatVfs| {
            stat.f_bavail.saturating_mul(stat.f_frsize) < FREE_SPACE_MIN + data_bytes
        };
        if data_bytes > 0 && rustix::fs::statvfs(to).is_ok_and(is_full) {
            return Err(io_error::full(to));
        }
        Ok(())
    }
}

/// Reads until the buffer is full or the input ends.
fn fill(from: &mut dyn Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut count = 0;
    while count < buffer.len() {
        match from.read(&mut buffer[count..]) {
            Ok(0) => break,
            Ok(more) => count += more,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(count)
}

fn too_large(limit: Bytes) -> Error {
    Error::new(Code::TooLarge, format!("the image unpacks to more than {limit}")).at("spec.source")
}
