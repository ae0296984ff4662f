//! Sparse files: blocks of zeros become holes, so a disk uses only the space of its data.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// The size and alignment of zero detection: holes start and end at block boundaries.
pub const BLOCK: usize = 64 << 10;
pub static ZEROS: [u8; BLOCK] = [0; BLOCK];

/// Returns the next data extent from `at` in a file of `size`. The file system's result is trusted
/// only if it moves forward. Without hole support, the whole file is one extent.
pub fn next_data(file: &File, size: u64, at: u64) -> io::Result<Option<(u64, u64)>> {
    if at >= size {
        return Ok(None);
    }

    let data = match seek(file, SeekFrom::Data(at)) {
        Ok(data) if data >= size => return Ok(None),
        Ok(data) => data.max(at),
        Err(Errno::NXIO) => return Ok(None),
        Err(Errno::INVAL) => at,
        Err(error) => return Err(error.into()),
    };

    let hole = seek(file, SeekFrom::Hole(data)).ok().filter(|hole| *hole > data);
    Ok(Some((data, hole.unwrap_or(size).min(size))))
}

/// Writes into a hole of the file, skipping zero blocks and merging adjacent data blocks into one
/// write. Trailing zeros leave the file shorter than its final size.
pub fn write_at(file: &File, bytes: &[u8], at: u64) -> io::Result<()> {
    let offset_of = |done: usize| at + done as u64;

    // `bytes[from..done]` is the run of data blocks that has yet to be written.
    let mut from = 0;
    let mut done = 0;
    while done < bytes.len() {
        let to_boundary = BLOCK - usize::try_from(offset_of(done) % BLOCK as u64).unwrap_or(0);
        let end = bytes.len().min(done + to_boundary);

        // A slice comparison is many times faster than a byte-by-byte loop.
        if bytes[done..end] == ZEROS[..end - done] {
            file.write_all_at(&bytes[from..done], offset_of(from))?;
            from = end;
        }
        done = end;
    }

    file.write_all_at(&bytes[from..], offset_of(from))
}
