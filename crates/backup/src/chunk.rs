//! The encoding of one chunk: compression, then encryption.

use bytes::Bytes;
use zstd::bulk::{Compressor, Decompressor};

use crate::key::Cipher;
use crate::{Error, Result};

/// The unit of deduplication, in bytes. It equals QEMU's default dirty bitmap granularity.
pub const CHUNK_SIZE: u64 = 64 * 1024;

pub(crate) type ChunkId = [u8; 16];

const RAW: u8 = 0;
const ZSTD: u8 = 1;
const ZSTD_LEVEL: i32 = 1;
static ZEROS: [u8; CHUNK_SIZE as usize] = [0; CHUNK_SIZE as usize];

pub(crate) fn is_zero(chunk: &[u8]) -> bool {
    chunk == &ZEROS[..chunk.len()]
}

fn zstd_error(error: &std::io::Error) -> Error {
    Error::Internal(format!("zstd: {error}"))
}

pub(crate) struct Encoder<'a> {
    cipher: &'a Cipher,
    zstd: Compressor<'static>,
}

impl<'a> Encoder<'a> {
    pub fn new(cipher: &'a Cipher) -> Result<Self> {
        Ok(Self { cipher, zstd: Compressor::new(ZSTD_LEVEL).map_err(|e| zstd_error(&e))? })
    }

    pub fn encode(&mut self, id: &ChunkId, data: &[u8]) -> Result<Vec<u8>> {
        let compressed = self.zstd.compress(data).map_err(|e| zstd_error(&e))?;
        if compressed.len() < data.len() {
            self.cipher.seal(id, &[&[ZSTD], &compressed])
        } else {
            self.cipher.seal(id, &[&[RAW], data])
        }
    }
}

pub(crate) struct Decoder<'a> {
    cipher: &'a Cipher,
    zstd: Decompressor<'static>,
}

impl<'a> Decoder<'a> {
    pub fn new(cipher: &'a Cipher) -> Result<Self> {
        Ok(Self { cipher, zstd: Decompressor::new().map_err(|e| zstd_error(&e))? })
    }

    /// Returns the chunk's data, or `None` if the blob is damaged or is another chunk.
    pub fn decode(&mut self, id: &ChunkId, blob: &[u8]) -> Option<Bytes> {
        let body = Bytes::from(self.cipher.open(id, blob)?);
        match *body.first()? {
            RAW => Some(body.slice(1..)),
            ZSTD => self.zstd.decompress(&body[1..], CHUNK_SIZE as usize).ok().map(Bytes::from),
            _ => None,
        }
    }

    /// Also recomputes the id, which detects data that was corrupted before it was encrypted, or
    /// forged by someone with the key.
    pub fn decode_and_verify(&mut self, id: &ChunkId, blob: &[u8]) -> Option<Bytes> {
        self.decode(id, blob).filter(|data| self.cipher.chunk_id(data) == *id)
    }

    pub fn is_intact(&mut self, id: &ChunkId, blob: &[u8]) -> bool {
        self.decode_and_verify(id, blob).is_some()
    }
}
