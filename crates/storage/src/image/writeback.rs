//! Early writeback: starts flushing a file while more data is written, so that the final sync waits
//! only for the tail.
//!
//! This gives no durability guarantee; only a sync does.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// Bytes per writeback request: enough for efficient I/O, but small relative to a large file.
const STEP: u64 = 8 << 20;

pub struct Writeback {
    /// Writeback has been started for all bytes before this offset.
    begun: u64,
}

impl Writeback {
    /// Tracks a file whose bytes before `begun` need no writeback.
    pub fn from(begun: u64) -> Self {
        Self { begun }
    }

    /// Notes that the file is written up to `end`, and starts writeback once a full step is
    /// pending.
    pub fn reach(&mut self, file: &File, end: u64) -> io::Result<()> {
        let bytes = end.saturating_sub(self.begun);
        if bytes < STEP {
            return Ok(());
        }

        let from = offset(self.begun)?;
        let length = offset(bytes)?;
        let flags = libc::SYNC_FILE_RANGE_WRITE;
        // SAFETY: the call takes integers and a descriptor that `file` holds open.
        let status = unsafe { libc::sync_file_range(file.as_raw_fd(), from, length, flags) };
        self.begun = end;
        if status == 0 {
            return Ok(());
        }

        let error = io::Error::last_os_error();
        match error.raw_os_error() {
            // A sandbox blocks this call; the final sync flushes everything.
            Some(libc::ENOSYS | libc::EPERM) => Ok(()),
            _ => Err(error),
        }
    }
}

fn offset(bytes: u64) -> io::Result<i64> {
    i64::try_from(bytes).map_err(io::Error::other)
}
