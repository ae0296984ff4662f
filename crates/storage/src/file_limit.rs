//! Finds the largest file that a file system allows, such as 16 TiB on ext4.

use std::fs::File;
use std::io::{Seek, SeekFrom};
use std::path::PathBuf;

use novacron_model::{Bytes, Result};

use crate::dir::blocking;
use crate::io_error;

/// The size to which this file can grow. No system call returns it, but Linux refuses to seek
/// beyond it.
pub async fn max_file_size(path: PathBuf) -> Result<Bytes> {
    blocking(move || {
        let mut file = File::open(&path).map_err(io_error::at(&path, "open"))?;

        let mut limit = 0;
        for bit in (0..u64::BITS - 1).rev() {
            let candidate = limit | (1 << bit);
            if file.seek(SeekFrom::Start(candidate)).is_ok() {
                limit = candidate;
            }
        }
        Ok(Bytes(limit))
    })
    .await
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn a_file_grows_to_the_limit_and_no_further() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let limit = super::max_file_size(file.path().into()).await.unwrap();
        file.as_file().set_len(limit.0).unwrap();
        file.as_file().set_len(limit.0 + 1).unwrap_err();
    }
}
