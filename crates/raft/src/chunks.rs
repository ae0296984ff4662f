//! Serialises the whole state as a sequence of checksummed chunks: a header, the items, and a
//! trailer with the item count. The caller defines the header; snapshots and backups use different
//! ones.
//!
//! ```text
//!  chunk := crc32 of what follows | length of the payload | payload (JSON)
//!  run   := chunk(head) chunk(items one after the other)* chunk(End)
//! ```

use std::io;

use novacron_store::State;
use novacron_store::state::Item;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::disk::DiskFile;

/// A chunk is closed when it has this many bytes.
const CHUNK: usize = 256 << 10;
const HEADER: usize = 8;

#[derive(Serialize, Deserialize)]
struct End {
    items: u64,
}

/// Writes the chunk sequence to `sink`.
pub fn write(
    head: &impl Serialize,
    state: &State,
    sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut writer = ChunkWriter { chunk: vec![0; HEADER], sink };
    writer.put(head)?;
    writer.finish_chunk()?;

    let mut items = 0;
    for item in state.dump() {
        writer.put(&item)?;
        items += 1;
        if writer.chunk.len() >= CHUNK {
            writer.finish_chunk()?;
        }
    }
    if writer.chunk.len() > HEADER {
        writer.finish_chunk()?;
    }

    writer.put(&End { items })?;
    writer.finish_chunk()
}

struct ChunkWriter<'a> {
    /// The current chunk, with space reserved for its header.
    chunk: Vec<u8>,
    sink: &'a mut dyn FnMut(&[u8]) -> io::Result<()>,
}

impl ChunkWriter<'_> {
    fn put(&mut self, value: &impl Serialize) -> io::Result<()> {
        Ok(serde_json::to_writer(&mut self.chunk, value)?)
    }

    fn finish_chunk(&mut self) -> io::Result<()> {
        let len = u32::try_from(self.chunk.len() - HEADER).map_err(io::Error::other)?;
        self.chunk[4..HEADER].copy_from_slice(&len.to_le_bytes());
        let crc = crc32fast::hash(&self.chunk[4..]);
        self.chunk[..4].copy_from_slice(&crc.to_le_bytes());

        (self.sink)(&self.chunk)?;
        self.chunk.truncate(HEADER);
        Ok(())
    }
}

/// Why a chunk sequence cannot be read.
#[derive(Debug)]
pub enum Fault {
    Damaged { offset: u64, why: String },
    Io(io::Error),
}

/// Reads a chunk sequence from `start` to the end of a file.
pub struct Reader<'a> {
    file: &'a dyn DiskFile,
    len: u64,
    offset: u64,
}

impl<'a> Reader<'a> {
    pub fn new(file: &'a dyn DiskFile, start: u64) -> Result<Self, Fault> {
        Ok(Self { len: file.len().map_err(Fault::Io)?, file, offset: start })
    }

    /// Size of the file.
    pub fn bytes(&self) -> u64 {
        self.len
    }

    /// The first chunk's payload; see [`Reader::parse`].
    pub fn head(&mut self) -> Result<Vec<u8>, Fault> {
        self.read_chunk()
    }

    pub fn parse<T: DeserializeOwned>(&self, payload: &[u8]) -> Result<T, Fault> {
        serde_json::from_slice(payload).map_err(|error| self.damaged(&error.to_string()))
    }

    /// Loads the state from the chunks after the header.
    pub fn state(self, revision: u64) -> Result<State, Fault> {
        let mut items = Items { reader: self, count: 0, failure: None, done: false };
        let state = State::load(revision, items.by_ref().flatten());
        match items.failure {
            Some(fault) => Err(fault),
            None => Ok(state),
        }
    }

    /// Reads the next chunk's payload and verifies its checksum. A chunk is a CRC-32, the payload's
    /// length and the payload; the checksum covers the last two.
    fn read_chunk(&mut self) -> Result<Vec<u8>, Fault> {
        let header = self.read(HEADER)?;
        let u32_at = |offset: usize| {
            header[offset..].first_chunk().map_or(0, |word| u32::from_le_bytes(*word))
        };
        let crc = u32_at(0);
        let len = u32_at(4);

        // The length is not verified yet, so it is bounded before a buffer is allocated for it.
        let start = self.offset;
        self.offset += HEADER as u64;
        if self.offset + u64::from(len) > self.len {
            return Err(self.damaged("a chunk is truncated"));
        }
        let payload = self.read(len as usize)?;

        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&header[4..]);
        hasher.update(&payload);
        if hasher.finalize() != crc {
            // The error reports the current offset, which should be that of the damaged chunk.
            self.offset = start;
            return Err(self.damaged("checksum"));
        }

        self.offset += u64::from(len);
        Ok(payload)
    }

    fn read(&self, len: usize) -> Result<Vec<u8>, Fault> {
        let mut bytes = vec![0; len];
        match self.file.read_at(&mut bytes, self.offset) {
            Ok(read) if read == len => Ok(bytes),
            Ok(_) => Err(self.damaged("the file is truncated")),
            Err(error) => Err(Fault::Io(error)),
        }
    }

    fn damaged(&self, why: &str) -> Fault {
        Fault::Damaged { offset: self.offset, why: why.to_owned() }
    }
}

/// Iterates over the items chunk by chunk, up to and including the trailer.
struct Items<'a> {
    reader: Reader<'a>,
    count: u64,
    failure: Option<Fault>,
    done: bool,
}

impl Items<'_> {
    /// The items of the next chunk; `None` if it is the trailer.
    fn next_chunk(&mut self) -> Result<Option<Vec<Item>>, Fault> {
        let payload = self.reader.read_chunk()?;
        if let Ok(End { items }) = serde_json::from_slice(&payload) {
            if items != self.count || self.reader.offset != self.reader.len {
                return Err(self.reader.damaged("the trailer does not match the content"));
            }
            return Ok(None);
        }

        let items: Result<Vec<Item>, _> =
            serde_json::Deserializer::from_slice(&payload).into_iter().collect();
        let items = items.map_err(|error| self.reader.damaged(&error.to_string()))?;
        self.count += items.len() as u64;
        Ok(Some(items))
    }
}

impl Iterator for Items<'_> {
    type Item = Vec<Item>;

    fn next(&mut self) -> Option<Vec<Item>> {
        if self.done {
            return None;
        }

        let next = self.next_chunk();
        self.done = !matches!(next, Ok(Some(_)));
        next.unwrap_or_else(|failure| {
            self.failure = Some(failure);
            None
        })
    }
}
