//! The store of one node. A scrape goes to the write-ahead log and the in-memory head; every two
//! hours the head becomes an immutable block.

mod block;
mod downsample;
mod files;
#[cfg(test)]
mod fuzz;
mod head;
mod retention;
mod wal;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::selection::Filter;
use crate::{Error, Labels, Result, Selected, Selection};
use block::{Block, BlockWriter};
use head::Head;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use wal::Wal;

pub(crate) const MINUTE: i64 = 60_000;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;
/// The period of a raw block.
const BLOCK_SPAN: i64 = 2 * HOUR;

/// Limits of a store. Durations are in milliseconds.
#[derive(Clone)]
pub struct Options {
    /// How long samples keep their full resolution.
    pub raw_retention: i64,
    /// How long samples are kept at all.
    pub retention: i64,
    /// Maximum size of all files.
    pub max_bytes: u64,
    /// Maximum number of series within two hours. Further series are dropped.
    pub max_series: usize,
    /// Whether the file system has space to spare. While it does not, samples stay in memory.
    pub has_space: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            raw_retention: 7 * DAY,
            retention: 365 * DAY,
            max_bytes: 2 << 30,
            max_series: 200_000,
            has_space: Arc::new(|| true),
        }
    }
}

/// The size and health of a store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// Series in the head.
    pub series: usize,
    pub blocks: usize,
    pub disk_bytes: u64,
    /// Samples dropped by the series limit since the store was opened.
    pub dropped_samples: u64,
    /// Scrapes since the store was opened that were kept only in memory.
    pub failed_writes: u64,
    /// Time of the latest scrape in the head.
    pub last_time: Option<i64>,
}

/// A time-series store in one directory. Its methods block.
pub struct Store {
    dir: PathBuf,
    options: Options,
    state: RwLock<State>,
    /// Held during an append, so that the head does not change while it is written to a block.
    wal: Mutex<Wal>,
    /// Held while blocks are downsampled or deleted.
    maintenance: Mutex<()>,
    /// Log segments and blocks share one sequence of numbers.
    next_number: AtomicU64,
}

#[derive(Default)]
struct State {
    head: Head,
    /// Sorted by start.
    blocks: Vec<Arc<Block>>,
    wal_bytes: u64,
    failed_writes: u64,
}

impl Store {
    /// Opens or creates a store. It works even if its directory does not; the messages describe
    /// the files that could not be read.
    pub fn open(dir: &Path, options: Options) -> (Self, Vec<String>) {
        let mut problems = Vec::new();
        let found = files::scan(dir, &mut problems);
        let mut state = State { blocks: found.blocks, ..State::default() };
        let wal = Wal::replay(dir, &found.segments, &mut state.head, &mut problems);
        state.wal_bytes = wal.bytes();

        let store = Self {
            dir: dir.to_owned(),
            options,
            state: RwLock::new(state),
            wal: Mutex::new(wal),
            maintenance: Mutex::default(),
            next_number: AtomicU64::new(found.next_number),
        };
        (store, problems)
    }

    /// Records one scrape. A series of the previous scrape that is missing from it is marked stale.
    ///
    /// After an error the samples can still be queried, and are written with the next block.
    pub fn append(&self, time: i64, values: Vec<(Labels, f64)>) -> Result<()> {
        let mut wal = self.wal.lock();
        let period = self.read().head.period();
        let mut result = Ok(());

        if let Some((first, last)) = period {
            if (last - MINUTE..=last).contains(&time) {
                // The clock was set back a little; it soon passes the last scrape again.
                return Ok(());
            }

            let next_block = time.div_euclid(BLOCK_SPAN) != first.div_euclid(BLOCK_SPAN);
            if time < last || next_block || wal.bytes() > self.options.max_bytes / 4 {
                result = self.write_head(&mut wal);
            }

            // While no block can be written, the head keeps only recent samples, to bound its
            // memory.
            if result.is_err() {
                let start = time - 2 * BLOCK_SPAN;
                wal.exceeds_head |= first < start || time < last;
                self.write().head.keep_period(start, time);
            }
        }

        let accepted = self.write().head.append_scrape(time, values, self.options.max_series);
        let logged =
            self.check_space().and_then(|()| wal.append(time, &accepted, || self.number()));

        let mut state = self.write();
        state.wal_bytes = wal.bytes();
        state.failed_writes += u64::from(logged.is_err());
        result.and(logged)
    }

    /// Writes the head to a block and empties the log.
    pub fn flush(&self) -> Result<()> {
        self.write_head(&mut self.wal.lock())
    }

    fn write_head(&self, wal: &mut Wal) -> Result<()> {
        let Some((start, _)) = self.read().head.period() else { return Ok(()) };
        self.check_space()?;
        if wal.exceeds_head {
            self.write_log(wal)?;
        }

        let mut writer = BlockWriter::create(&self.dir, self.number(), start, 0)?;
        self.read().head.write_to(&mut writer)?;
        let block = writer.commit(wal.segment_numbers())?;

        // The log may be deleted only now that the block is durable.
        wal.clear();
        let mut state = self.write();
        state.head.clear();
        state.wal_bytes = 0;
        state.add_block(block);
        Ok(())
    }

    /// Writes the logged samples to a block of their own. After a full disk, these are the hours in
    /// which it filled up. Queries merge the samples that the head also has.
    fn write_log(&self, wal: &mut Wal) -> Result<()> {
        let mut logged = Head::default();
        let read = Wal::replay(&self.dir, &wal.segment_numbers(), &mut logged, &mut Vec::new());
        // `read` leaves out the segments that could not be read. It replaces `wal`, so that they
        // stay on disk for the next start.
        let Some((start, _)) = logged.period() else {
            *wal = read;
            return Ok(());
        };

        let mut writer = BlockWriter::create(&self.dir, self.number(), start, 0)?;
        logged.write_to(&mut writer)?;
        let block = writer.commit(read.segment_numbers())?;

        *wal = read;
        wal.clear();
        let mut state = self.write();
        state.wal_bytes = 0;
        state.add_block(block);
        Ok(())
    }

    /// Reads series. A damaged block gives a warning; more than `max_samples` give an error.
    pub fn select(&self, selection: &Selection, max_samples: usize) -> Result<Selected> {
        let filter = Filter::new(selection)?;
        let mut selected = Selected::default();
        let mut recent = Selected::default();
        // One lock covers both, so that a concurrent flush neither hides nor duplicates samples.
        let blocks = {
            let state = self.read();
            state.head.select(selection, &filter, &mut recent);
            state.blocks.clone()
        };

        let check = |count: usize| crate::promql::check_sample_count(count, max_samples);
        for block in blocks {
            if let Err(error) = block.select(selection, &filter, &mut selected) {
                let warning = format!("metrics block {} is damaged: {error}", block.file_name());
                selected.warnings.push(warning);
            }
            check(selected.sample_count())?;
        }

        selected.merge(recent);
        check(selected.sample_count())?;
        Ok(selected)
    }

    /// The earliest time after `time` at which there may be raw samples.
    pub fn next_raw_time(&self, time: i64) -> Option<i64> {
        let state = self.read();
        let raw = state.blocks.iter().filter(|block| block.resolution == 0);
        let periods = raw.map(|block| (block.start, block.end)).chain(state.head.period());
        periods.filter(|(_, end)| *end > time).map(|(start, _)| start.max(time + 1)).min()
    }

    pub fn stats(&self) -> Stats {
        let state = self.read();
        Stats {
            series: state.head.series_count(),
            blocks: state.blocks.len(),
            disk_bytes: state.disk_bytes(),
            dropped_samples: state.head.dropped_samples(),
            failed_writes: state.failed_writes,
            last_time: state.head.period().map(|(_, last)| last),
        }
    }

    fn check_space(&self) -> Result<()> {
        if (self.options.has_space)() {
            return Ok(());
        }
        Err(Error::Io(std::io::Error::new(std::io::ErrorKind::StorageFull, "the disk is full")))
    }

    fn number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write()
    }
}

impl State {
    fn add_block(&mut self, block: Block) {
        let index = self.blocks.partition_point(|other| other.start <= block.start);
        self.blocks.insert(index, Arc::new(block));
    }

    fn disk_bytes(&self) -> u64 {
        self.wal_bytes + self.blocks.iter().map(|block| block.bytes).sum::<u64>()
    }
}
