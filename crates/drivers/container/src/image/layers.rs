//! Checks an image's layers against the digests in its configuration.
//!
//! An engine skips a layer whose digest it knows. Without this check, an image could name the
//! layers of another project's image instead of containing them.

use std::io::{self, BufRead, BufReader, Read};

use novacron_model::Result;
use sha2::{Digest, Sha256};

use super::archive::Archive;
use super::manifest::IMAGE_MAX;
use super::{Directories, damaged, hex};

const BUFFER_BYTES: usize = 256 << 10;

/// The name of a layer in a staged archive.
pub fn file_name(position: usize) -> String {
    format!("layer-{position}")
}

/// Blocks, and returns the image's directories. `diff_ids` are the digests of the uncompressed
/// layers.
pub fn verify(staged: &Archive, diff_ids: &[String]) -> Result<Directories> {
    let mut directories = Directories::default();
    let mut remaining = IMAGE_MAX.0;
    for (position, expected) in diff_ids.iter().enumerate() {
        let number = position + 1;
        let unreadable = |error| damaged(format!("layer {number} cannot be read: {error}"));
        let layer = staged.reader(&file_name(position))?;
        let (digest, size) =
            uncompressed_digest(layer, remaining + 1, &mut directories).map_err(unreadable)?;

        let too_large = || damaged(format!("it unpacks to more than {IMAGE_MAX}"));
        remaining = remaining.checked_sub(size).ok_or_else(too_large)?;
        if digest != *expected {
            return Err(damaged(format!(
                "layer {number} does not match the image's configuration"
            )));
        }
    }
    Ok(directories)
}

/// The digest and size of the first `limit` bytes of a plain, gzip or zstd layer. Also
/// applies the layer to `directories`.
fn uncompressed_digest(
    layer: impl Read,
    limit: u64,
    directories: &mut Directories,
) -> io::Result<(String, u64)> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, layer);
    let head = input.fill_buf()?;
    let is_gzip = head.starts_with(&[0x1f, 0x8b]);
    let is_zstd =
        matches!(head, [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..]);

    let plain: Box<dyn Read + '_> = if is_gzip {
        Box::new(flate2::bufread::MultiGzDecoder::new(input))
    } else if is_zstd {
        Box::new(zstd::stream::read::Decoder::with_buffer(input)?)
    } else {
        Box::new(input)
    };

    let hashed = HashingReader { inner: plain.take(limit), hash: Sha256::new(), size: 0 };
    let mut buffered = BufReader::with_capacity(BUFFER_BYTES, hashed);
    directories.apply_layer(&mut buffered);
    // The digest also covers the bytes after the last entry that was read.
    io::copy(&mut buffered, &mut io::sink())?;

    let HashingReader { hash, size, .. } = buffered.into_inner();
    Ok((format!("sha256:{}", hex(&hash.finalize())), size))
}

struct HashingReader<R> {
    inner: R,
    hash: Sha256,
    size: u64,
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.hash.update(&buffer[..count]);
        self.size += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::digest_of;

    #[test]
    fn a_layer_has_the_same_digest_in_every_compression() {
        let (plain, mut gzip) = (&b"a layer"[..], Vec::new());
        let mut encoder = flate2::read::GzEncoder::new(plain, flate2::Compression::fast());
        encoder.read_to_end(&mut gzip).unwrap();
        let expected = (format!("sha256:{}", digest_of(plain)), 7);
        for layer in [plain.to_vec(), gzip, zstd::encode_all(plain, 1).unwrap()] {
            let digest =
                |limit| uncompressed_digest(&layer[..], limit, &mut Directories::default());
            assert_eq!(digest(100).unwrap(), expected);
            assert_eq!(digest(3).unwrap().1, 3);
        }
    }
}
