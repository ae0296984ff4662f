//! Decodes a `streamOptimized` VMDK while it arrives (VMware's "Virtual Disk Format 5.0").
//!
//! After the header, each record starts at a sector with a number and a size. With a size, it is a
//! compressed grain at the sector with that number. Otherwise that many sectors of metadata follow.

use std::io::Read;

use bytes::Bytes as Chunk;
use flate2::read::ZlibDecoder;
use novacron_model::{Error, Result};
use tokio::io::{AsyncRead, AsyncReadExt};

const SECTOR: u64 = 512;
const HEADER_BYTES: usize = 512;
const MAGIC: &[u8] = b"KDMV";
const COMPRESSED_WITH_MARKERS: u64 = 3 << 16;
const GRAIN_BYTES_MAX: u64 = 4 << 20;
const GRAIN_HEADER: u64 = 12;
const END_OF_STREAM: u32 = 0;

pub(super) struct Decoder<R> {
    input: R,
    size: u64,
    grain: u64,
    /// The end of the last grain.
    position: u64,
}

fn damaged(problem: &str) -> Error {
    Error::conflict(format!("the exported disk is damaged: {problem}"))
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn interrupted(error: std::io::Error) -> Error {
    Error::unavailable(format!("the export of a disk was interrupted: {error}"))
}

impl<R: AsyncRead + Unpin> Decoder<R> {
    /// Reads the header of a disk that must have `size` bytes.
    pub async fn new(mut input: R, size: u64) -> Result<Self> {
        let mut header = [0; HEADER_BYTES];
        input.read_exact(&mut header).await.map_err(interrupted)?;

        let number =
            |at: usize| header[at..].first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        let flags = number(8);
        if !header.starts_with(MAGIC) || flags & COMPRESSED_WITH_MARKERS != COMPRESSED_WITH_MARKERS
        {
            return Err(damaged("it is not a streamOptimized VMDK"));
        }

        let [capacity, grain, overhead] = [12, 20, 64].map(|at| number(at).saturating_mul(SECTOR));
        if capacity != size || !(SECTOR..=GRAIN_BYTES_MAX).contains(&grain) {
            return Err(damaged("its header has other sizes than expected"));
        }

        let mut decoder = Self { input, size, grain, position: 0 };
        decoder.skip(overhead.saturating_sub(SECTOR)).await?;
        Ok(decoder)
    }

    /// The next grain and its offset, in ascending order; `None` at the end of the stream.
    pub async fn next(&mut self) -> Result<Option<(u64, Chunk)>> {
        loop {
            let number = self.input.read_u64_le().await.map_err(interrupted)?;
            let size = u64::from(self.input.read_u32_le().await.map_err(interrupted)?);
            if size > 0 {
                return self.grain(number.saturating_mul(SECTOR), size).await.map(Some);
            }

            if self.input.read_u32_le().await.map_err(interrupted)? == END_OF_STREAM {
                return Ok(None);
            }
            self.skip(number.saturating_mul(SECTOR).saturating_add(SECTOR - GRAIN_HEADER - 4))
                .await?;
        }
    }

    async fn grain(&mut self, offset: u64, size: u64) -> Result<(u64, Chunk)> {
        if size > 2 * GRAIN_BYTES_MAX || !(self.position..self.size).contains(&offset) {
            return Err(damaged("a grain is out of place"));
        }

        let padded = (GRAIN_HEADER + size).next_multiple_of(SECTOR) - GRAIN_HEADER;
        let mut compressed = vec![0; usize::try_from(padded).unwrap_or_default()];
        self.input.read_exact(&mut compressed).await.map_err(interrupted)?;

        let mut data = Vec::new();
        let decoded = ZlibDecoder::new(&compressed[..]).take(self.grain + 1).read_to_end(&mut data);
        let length = self.grain.min(self.size - offset);
        if !decoded.is_ok_and(|decoded| (length..=self.grain).contains(&(decoded as u64))) {
            return Err(damaged("a grain cannot be decompressed"));
        }

        data.truncate(usize::try_from(length).unwrap_or(usize::MAX));
        self.position = offset + length;
        Ok((offset, data.into()))
    }

    async fn skip(&mut self, length: u64) -> Result<()> {
        let mut part = (&mut self.input).take(length);
        let skipped =
            tokio::io::copy(&mut part, &mut tokio::io::sink()).await.map_err(interrupted)?;
        if skipped < length {
            Err(interrupted(std::io::ErrorKind::UnexpectedEof.into()))
        } else {
            Ok(())
        }
    }
}
