//! A sorted run: an immutable local file in which a chunk is found with a few small reads.
//!
//! ```text
//! header || segments as JSON || pack records || entries, sorted by chunk id
//! ```

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use tokio::sync::SemaphorePermit;

use crate::chunk::ChunkId;
use crate::pack::{self, PackRef};

const MAGIC: u64 = u64::from_le_bytes(*b"ncindex1");
const HEADER_SIZE: usize = 32;
const PACK_SIZE: usize = 8 + pack::NAME_MAX;
const ENTRY_SIZE: usize = 28;

/// The entries that one step of a search reads.
const SEARCH_WINDOW: u64 = 48;
/// Hashes are found in about three steps. Other ids must not make a search linear.
const INTERPOLATION_STEPS: u32 = 6;
/// The records that a merge reads from a run at once.
const MERGE_BLOCK: u64 = 4096;

/// One stored copy of a chunk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    pub id: ChunkId,
    /// The pack's number in the run.
    pub pack: u32,
    pub offset: u32,
    pub length: u32,
}

/// The sizes of index segments, by name.
pub(crate) type SegmentSizes = BTreeMap<String, u64>;

/// The content of a run that is still in memory.
#[derive(Default)]
pub(crate) struct PendingRun {
    pub segments: SegmentSizes,
    pub packs: Vec<PackRef>,
    pub entries: Vec<Entry>,
}

pub(crate) struct Run {
    file: File,
    /// The file's name, if it is in the cache.
    pub name: Option<String>,
    /// The segments that it was built from.
    pub segments: SegmentSizes,
    pub entry_count: u64,
    pub file_size: u64,
    pack_count: u64,
    packs_offset: u64,
    /// Its share of the process's budget, if the file is in memory.
    pub memory: Option<SemaphorePermit<'static>>,
}

impl Entry {
    fn decode(bytes: &[u8; ENTRY_SIZE]) -> Self {
        let mut bytes = &bytes[..];
        Self {
            id: bytes.get_u128().to_be_bytes(),
            pack: bytes.get_u32_le(),
            offset: bytes.get_u32_le(),
            length: bytes.get_u32_le(),
        }
    }

    fn write(&self, to: &mut impl Write) -> io::Result<()> {
        to.write_all(&self.id)?;
        to.write_all([self.pack, self.offset, self.length].map(u32::to_le_bytes).as_flattened())
    }
}

impl PendingRun {
    /// The approximate size of its file.
    pub fn size(&self) -> u64 {
        (self.packs.len() * PACK_SIZE + self.entries.len() * ENTRY_SIZE) as u64
    }

    pub fn write(mut self, file: &File) -> io::Result<()> {
        // One copy in each pack is enough, and bounds the result of a search.
        self.entries.sort_unstable_by_key(|entry| (u128::from_be_bytes(entry.id), entry.pack));
        self.entries.dedup_by_key(|entry| (entry.id, entry.pack));

        let pack_count = self.packs.len() as u64;
        let mut to = write_header(file, &self.segments, pack_count, self.entries.len() as u64)?;
        for pack in &self.packs {
            to.write_all(&pack.size.to_le_bytes())?;
            write!(to, "{:width$}", pack.name, width = pack::NAME_MAX)?;
        }
        for entry in &self.entries {
            entry.write(&mut to)?;
        }
        to.flush()
    }
}

impl Run {
    /// Reads the header of a run. Fails unless it agrees with the size of the file.
    ///
    /// The file has the header, the run's segments as JSON, the pack records and the entries, in
    /// that order. `name` is its name in the cache directory, or `None` for a temporary run.
    pub fn open(file: File, name: Option<String>) -> io::Result<Self> {
        let mut header = [[0; 8]; HEADER_SIZE / 8];
        file.read_exact_at(header.as_flattened_mut(), 0)?;
        let [magic, json_size, pack_count, entry_count] = header.map(u64::from_le_bytes);

        // A damaged header may hold any numbers, and must cause no overflow or huge allocation.
        let packs_offset = json_size.saturating_add(HEADER_SIZE as u64);
        let file_size = packs_offset
            .saturating_add(pack_count.saturating_mul(PACK_SIZE as u64))
            .saturating_add(entry_count.saturating_mul(ENTRY_SIZE as u64));
        if magic != MAGIC || file_size != file.metadata()?.len() {
            return Err(ErrorKind::InvalidData.into());
        }

        let mut json = vec![0; json_size as usize];
        file.read_exact_at(&mut json, HEADER_SIZE as u64)?;
        let segments = serde_json::from_slice(&json)?;
        Ok(Self {
            file,
            name,
            segments,
            entry_count,
            file_size,
            pack_count,
            packs_offset,
            memory: None,
        })
    }

    pub fn pack(&self, number: u32) -> io::Result<PackRef> {
        let records = self.read_packs(number.into()..u64::from(number) + 1)?;
        let mut record = records.as_flattened();
        let size = record.get_u64_le();
        PackRef::new(String::from_utf8_lossy(record).trim_end(), size)
            .ok_or(ErrorKind::InvalidData.into())
    }

    /// All copies of a chunk, each with its position in the run.
    pub fn find(&self, id: &ChunkId) -> io::Result<Vec<(u64, Entry)>> {
        let (mut position, mut window) = self.search(id)?;
        let mut copies = Vec::new();
        loop {
            let smaller = window.partition_point(|entry| entry[..id.len()] < id[..]);
            position += smaller as u64;
            for entry in window[smaller..].iter().map(Entry::decode) {
                if entry.id != *id {
                    return Ok(copies);
                }
                copies.push((position, entry));
                position += 1;
            }

            if position == self.entry_count {
                return Ok(copies);
            }
            window = self.read_entries(position, SEARCH_WINDOW)?;
        }
    }

    /// An interpolation search in the entries, which are sorted by id. Returns the position and the
    /// entries of a window; all entries before it have ids below `id`. The caller scans on from
    /// there, since the entries for `id` may be absent or extend past the window.
    fn search(&self, id: &ChunkId) -> io::Result<(u64, Vec<[u8; ENTRY_SIZE]>)> {
        // `positions` are the entries that are left to search. `prefixes` bounds the first 64 bits
        // of their ids.
        let prefix = |mut bytes: &[u8]| u128::from(bytes.get_u64());
        let mut positions = 0..self.entry_count;
        let mut prefixes = 0..1 << 64;

        let mut steps = 0;
        while positions.end - positions.start > SEARCH_WINDOW {
            // Ids are evenly spread hashes, so the prefix predicts the position. If that fails for
            // too long, bisection bounds the search.
            let count = positions.end - positions.start;
            let distance = if steps < INTERPOLATION_STEPS {
                let span = prefixes.end - prefixes.start + 1;
                ((prefix(id) - prefixes.start) * u128::from(count) / span) as u64
            } else {
                count / 2
            };
            steps += 1;

            // The window is centred on the estimate, as far as `positions` allows.
            let skipped = distance.saturating_sub(SEARCH_WINDOW / 2).min(count - SEARCH_WINDOW);
            let start = positions.start + skipped;
            let window = self.read_entries(start, SEARCH_WINDOW)?;

            // If the window starts with `id` itself, more copies may precede it.
            let first = &window[0][..id.len()];
            let last = &window[window.len() - 1][..id.len()];
            if first >= &id[..] {
                positions.end = start;
                prefixes.end = prefix(first);
            } else if last < &id[..] {
                positions.start = start + SEARCH_WINDOW;
                prefixes.start = prefix(last);
            } else {
                return Ok((start, window));
            }
        }
        Ok((positions.start, self.read_entries(positions.start, SEARCH_WINDOW)?))
    }

    fn read_packs(&self, numbers: Range<u64>) -> io::Result<Vec<[u8; PACK_SIZE]>> {
        self.read_records(self.packs_offset, numbers)
    }

    /// Returns fewer than `count` at the end of the run.
    fn read_entries(&self, start: u64, count: u64) -> io::Result<Vec<[u8; ENTRY_SIZE]>> {
        let offset = self.packs_offset + self.pack_count * PACK_SIZE as u64;
        self.read_records(offset, start..self.entry_count.min(start + count))
    }

    fn read_records<const SIZE: usize>(
        &self,
        offset: u64,
        numbers: Range<u64>,
    ) -> io::Result<Vec<[u8; SIZE]>> {
        let mut records = vec![[0; SIZE]; (numbers.end - numbers.start) as usize];
        self.file
            .read_exact_at(records.as_flattened_mut(), offset + numbers.start * SIZE as u64)?;
        Ok(records)
    }
}

/// Merges several runs, each sorted by chunk id, into one sorted run in `file`. The packs keep
/// their order, and duplicate entries are kept.
pub(crate) fn merge(runs: &[Arc<Run>], file: &File) -> io::Result<()> {
    let segments = runs.iter().flat_map(|run| run.segments.clone()).collect();
    let pack_count = runs.iter().map(|run| run.pack_count).sum();
    let entry_count = runs.iter().map(|run| run.entry_count).sum();
    let mut to = write_header(file, &segments, pack_count, entry_count)?;

    // The pack records are concatenated, so each run's pack numbers shift by `first_pack`.
    let mut inputs = Vec::new();
    let mut first_pack = 0;
    for run in runs {
        for start in (0..run.pack_count).step_by(MERGE_BLOCK as usize) {
            let block = start..run.pack_count.min(start + MERGE_BLOCK);
            to.write_all(run.read_packs(block)?.as_flattened())?;
        }
        inputs.push(MergeInput { run, first_pack, position: 0, block: Vec::new().into_iter() });
        first_pack += run.pack_count as u32;
    }

    // A min-heap holds the next entry of each run. Equal ids come out in the order of the runs.
    let mut heap = BinaryHeap::new();
    let heap_item =
        |entry: Entry, input: usize| Reverse((u128::from_be_bytes(entry.id), input, entry));
    for (input_index, input) in inputs.iter_mut().enumerate() {
        if let Some(entry) = input.next_entry()? {
            heap.push(heap_item(entry, input_index));
        }
    }

    while let Some(Reverse((_, input_index, entry))) = heap.pop() {
        entry.write(&mut to)?;
        if let Some(next) = inputs[input_index].next_entry()? {
            heap.push(heap_item(next, input_index));
        }
    }
    to.flush()
}

struct MergeInput<'a> {
    run: &'a Run,
    /// The number that its first pack has in the merged run.
    first_pack: u32,
    /// Where the next block starts.
    position: u64,
    block: std::vec::IntoIter<[u8; ENTRY_SIZE]>,
}

impl MergeInput<'_> {
    fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        if self.block.len() == 0 {
            self.block = self.run.read_entries(self.position, MERGE_BLOCK)?.into_iter();
            self.position += self.block.len() as u64;
        }

        let entry = self.block.next().as_ref().map(Entry::decode);
        Ok(entry.map(|entry| Entry { pack: entry.pack.saturating_add(self.first_pack), ..entry }))
    }
}

fn write_header<'a>(
    file: &'a File,
    segments: &SegmentSizes,
    pack_count: u64,
    entry_count: u64,
) -> io::Result<BufWriter<&'a File>> {
    let json = serde_json::to_vec(segments)?;
    let mut header = Vec::new();
    for field in [MAGIC, json.len() as u64, pack_count, entry_count] {
        header.put_u64_le(field);
    }

    let mut to = BufWriter::with_capacity(64 << 10, file);
    to.write_all(&header)?;
    to.write_all(&json)?;
    Ok(to)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_of(ids: &[ChunkId], pack: &str) -> Arc<Run> {
        let entries = ids.iter().map(|id| Entry { id: *id, ..Entry::default() }).collect();
        let packs = vec![PackRef::new(pack, 1).unwrap()];
        let file = tempfile::tempfile().unwrap();
        PendingRun { packs, entries, ..PendingRun::default() }.write(&file).unwrap();
        Arc::new(Run::open(file, None).unwrap())
    }

    #[test]
    fn every_copy_is_found_however_the_ids_are_distributed() {
        let hashed: fn(u32) -> ChunkId =
            |number| *blake3::hash(&number.to_le_bytes()).as_bytes().first_chunk().unwrap();
        let crowded: fn(u32) -> ChunkId = |number| u128::from(number).to_be_bytes();

        for id_of in [hashed, crowded] {
            let even: Vec<ChunkId> = (0..10_000).step_by(2).map(id_of).collect();
            let runs =
                [vec![run_of(&even, "a-0-1")], vec![run_of(&[id_of(500)], "b-0-1"); 200]].concat();
            let file = tempfile::tempfile().unwrap();
            merge(&runs, &file).unwrap();
            let merged = Run::open(file, None).unwrap();

            for number in 0..10_000 {
                let expected = if number == 500 { 201 } else { usize::from(number % 2 == 0) };
                assert_eq!(merged.find(&id_of(number)).unwrap().len(), expected, "{number}");
            }
            let (_, last) = merged.find(&id_of(500)).unwrap()[200];
            assert_eq!(&*merged.pack(last.pack).unwrap().name, "b-0-1");
        }
    }
}
