//! Computes the SHA-256 of files on separate threads. Hashing 512 MiB takes about 250 ms, which
//! callers should not wait for unless they need the result.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use novacron_model::units::Bytes;
use novacron_model::{Error, Result};
use sha2::{Digest, Sha256};
use tokio::sync::oneshot::{Receiver, channel};

use crate::io_error;

/// Bytes that are read at once.
const CHUNK: usize = 1 << 20;
/// Bytes hashed between checks for cancellation.
const STEP: u64 = 8 << 20;

/// A checksum computation in progress. Dropping it cancels the work.
pub struct ChecksumTask(Receiver<Result<String>>);

/// Starts hashing the first `size` bytes of a file.
pub fn begin(path: &Path, size: Bytes) -> Result<ChecksumTask> {
    let file = File::open(path).map_err(io_error::at(path, "read"))?;
    let path = path.to_owned();

    let (result_tx, sum) = channel();
    std::thread::spawn(move || {
        // Hash in steps, and stop at the first one after the task is dropped.
        let marks = (0..size.0).step_by(usize::try_from(STEP).unwrap_or(CHUNK)).skip(1);
        let marks = marks.chain([size.0]).take_while(|_| !result_tx.is_closed());
        let hash = hash_up_to(&file, marks).map_err(io_error::at(&path, "read"));

        // If the receiver is gone, the hash is incomplete and is discarded.
        let _ = result_tx.send(hash.map(|hash| hex(&hash.finalize())));
    });
    Ok(ChecksumTask(sum))
}

impl ChecksumTask {
    pub async fn end(self) -> Result<String> {
        self.0.await.unwrap_or_else(|_| Err(Error::internal("the hashing thread failed")))
    }
}

/// Hashes a file up to each offset in `marks` as that offset arrives.
pub fn hash_up_to(file: &File, marks: impl IntoIterator<Item = u64>) -> io::Result<Sha256> {
    let mut hash = Sha256::new();
    let mut buffer = vec![0; CHUNK];

    let mut at = 0;
    for mark in marks {
        while at < mark {
            let rest = usize::try_from(mark - at).unwrap_or(usize::MAX);
            let part = &mut buffer[..rest.min(CHUNK)];
            file.read_exact_at(part, at)?;
            hash.update(&*part);
            at += part.len() as u64;
        }
    }
    Ok(hash)
}

/// In lower-case hex.
pub fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(DIGITS[usize::from(digit)])).collect()
}
