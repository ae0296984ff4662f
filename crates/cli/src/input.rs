//! Reads the files that options name: `-` is stdin, and any common encoding is accepted.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use flate2::read::MultiGzDecoder;

use crate::client::environment::expand_home;
use crate::failure::{Failure, Result};

/// Keeps a disk image or a device that was given by mistake from filling the memory.
const BYTES_MAX: usize = 16 << 20;

/// Reads a text file, which may be compressed with gzip.
pub fn read_text(path: &Path) -> Result<String> {
    decode_text(path, &read_bytes(path)?)
}

/// Decodes the content of the file at `path`.
pub fn decode_text(path: &Path, bytes: &[u8]) -> Result<String> {
    novacron_model::text::decode(bytes)
        .map_err(|error| Failure::usage(format!("{} {error}", display_name(path))))
}

/// Reads a file, which may be compressed with gzip.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>> {
    let name = display_name(path);
    let unreadable = |error: io::Error| Failure::usage(format!("{name} cannot be read: {error}"));

    let mut bytes = if is_stdin(path) {
        claim_stdin()?;
        read_bounded(io::stdin().lock())
    } else {
        File::open(expand_home(path)).and_then(read_bounded)
    }
    .map_err(unreadable)?;

    let is_gzip = bytes.starts_with(&[0x1f, 0x8b]);
    if is_gzip {
        bytes = read_bounded(MultiGzDecoder::new(bytes.as_slice())).map_err(unreadable)?;
    }
    Ok(bytes)
}

fn read_bounded(reader: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {} MiB", BYTES_MAX >> 20)));
    }
    Ok(bytes)
}

/// Fails on the second call: the second reader would silently get nothing.
pub fn claim_stdin() -> Result<()> {
    static CLAIMED: AtomicBool = AtomicBool::new(false);
    if CLAIMED.swap(true, Ordering::Relaxed) {
        return Err(Failure::usage("only one option can read stdin").hint("give the others a file"));
    }
    Ok(())
}

fn is_stdin(path: &Path) -> bool {
    path == Path::new("-")
}

/// The name of a file in a message.
pub fn display_name(path: &Path) -> String {
    if is_stdin(path) { "stdin".to_owned() } else { path.display().to_string() }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_compressed_windows_file_reads_like_a_clean_one() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut gzip = flate2::write::GzEncoder::new(file.as_file(), flate2::Compression::fast());
        gzip.write_all(b"\xff\xfea\0\r\0\n\0").unwrap();
        gzip.finish().unwrap();
        assert_eq!(read_text(file.path()).unwrap(), "a\n");
    }

    #[test]
    fn an_endless_file_is_refused() {
        assert!(read_text(Path::new("/dev/zero")).unwrap_err().message.contains("larger than"));
    }
}
