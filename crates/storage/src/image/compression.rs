//! Decompresses gzip, xz, zstd and bzip2 files. Parallel compressors write several streams into one
//! file, so every decoder reads all of them.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use liblzma::stream::{CONCATENATED, Stream};
use novacron_model::{Error, Result};

use super::{Limits, detect, extract};
use crate::io_error;

/// A decoder may use a window of up to 2^30 bytes. `xz -9` needs 2^26, and `zstd --long` 2^27.
const WINDOW_LOG_MAX: u32 = 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    Gzip,
    Xz,
    Zstd,
    Bzip2,
}

impl Compression {
    /// Detects the compression from a file's first bytes.
    pub fn of(head: &[u8]) -> Option<Self> {
        match head {
            [0x1f, 0x8b, ..] => Some(Self::Gzip),
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some(Self::Xz),
            // `pzstd` starts with a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Self::Zstd),
            [b'B', b'Z', b'h', ..] => Some(Self::Bzip2),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Xz => "xz",
            Self::Zstd => "zstd",
            Self::Bzip2 => "bzip2",
        }
    }

    fn decoder(self, file: File) -> io::Result<Box<dyn Read>> {
        let input = BufReader::with_capacity(256 << 10, file);
        Ok(match self {
            Self::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(input)),
            Self::Xz => {
                let stream = Stream::new_stream_decoder(1 << WINDOW_LOG_MAX, CONCATENATED)?;
                Box::new(liblzma::bufread::XzDecoder::new_stream(input, stream))
            }
            Self::Zstd => {
                let mut decoder = zstd::stream::read::Decoder::with_buffer(input)?;
                decoder.window_log_max(WINDOW_LOG_MAX)?;
                Box::new(decoder)
            }
            Self::Bzip2 => Box::new(bzip2::bufread::MultiBzDecoder::new(input)),
        })
    }

    fn damaged(self, error: &io::Error) -> Error {
        let name = self.name();
        Error::invalid("spec.source", format!("the {name} data cannot be decompressed: {error}"))
            .hint("the file is damaged or truncated; compare it with the original")
    }
}

/// Decompresses `from` into the new file `to`, and returns `to`. Returns `from` if it is not
/// compressed; otherwise calls `started` first.
pub async fn decompress(
    from: &Path,
    to: PathBuf,
    limits: Limits,
    started: impl FnOnce() + Send,
) -> Result<PathBuf> {
    let file = File::open(from).map_err(io_error::at(from, "read"))?;
    let mut head = [0; 8];
    detect::read_at(&file, &mut head, 0).map_err(io_error::at(from, "read"))?;
    let Some(compression) = Compression::of(&head) else { return Ok(from.to_owned()) };

    tracing::debug!(path = %from.display(), compression = compression.name(), "decompressing");
    started();
    extract::run(limits, move |extractor| {
        let damaged = |error: &io::Error| compression.damaged(error);
        let mut decoder = compression.decoder(file).map_err(|error| damaged(&error))?;
        let length = extractor.copy(&mut decoder, &to, 0, &damaged)?;
        if length == 0 {
            return Err(Error::invalid("spec.source", "the decompressed image is empty")
                .hint("compare the file with the original"));
        }
        Ok(to)
    })
    .await
}
