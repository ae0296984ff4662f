//! Blocks: immutable files with the samples of one period.
//!
//! ```text
//!  header │ series data … index of a metric │ … │ directory │ length of the directory
//! ```
//!
//! Only the directory of metric names stays in memory.

use std::fs::{self, File};
use std::io::{BufWriter, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::HOUR;
use super::files::{self, BLOCK, TEMPORARY};
use super::head::LABELS_SIZE_MAX;
use crate::chunk::Chunk;
use crate::encoding::{Decoder, Encoder, HEADER_LENGTH, header};
use crate::selection::Filter;
use crate::{Aggregate, Condition, Error, Labels, NAME, Result, Selected, Selection};

const MAGIC: [u8; 4] = *b"NCBL";
const TOO_SHORT: Error = Error::Corrupt("the file is truncated");
const MALFORMED: Error = Error::Corrupt("its directory or an index is malformed");

/// A part of the file.
#[derive(Debug, Clone, Copy)]
struct Extent {
    offset: u64,
    length: usize,
}

/// The part of the file that one metric has: its series, and then its index.
struct MetricSection {
    name: String,
    start: u64,
    index: Extent,
}

pub struct Block {
    pub number: u64,
    pub start: i64,
    pub end: i64,
    /// The interval between downsampled points; 0 for raw samples.
    pub resolution: i64,
    /// The numbers of the segments or blocks from which this one was made.
    pub replaces: Vec<u64>,
    pub bytes: u64,
    directory: Vec<MetricSection>,
    path: PathBuf,
    /// Stays open, so that a running query can still read a deleted block.
    file: File,
}

impl Block {
    pub fn open(path: &Path, number: u64) -> Result<Self> {
        let file = File::open(path)?;
        let bytes = file.metadata()?.len();
        let read = |offset, length| read_extent(&file, bytes, Extent { offset, length });
        Decoder(&read(0, HEADER_LENGTH)?).header(MAGIC)?;

        let length = u32::from_le_bytes(Decoder(&read(bytes - 4, 4)?).array()?);
        let offset = (bytes - 4).checked_sub(length.into()).ok_or(TOO_SHORT)?;
        let frame = read(offset, length as usize)?;

        let mut from = Decoder(&frame).frame()?;
        let start = from.time()?;
        let end = from.time()?;
        let resolution = from.signed()?;
        if end < start || !(0..=HOUR).contains(&resolution) {
            return Err(MALFORMED);
        }
        let replaces = (0..from.size()?).map(|_| from.unsigned()).collect::<Result<_>>()?;
        let directory = read_metrics(from)?;
        let path = path.to_owned();
        Ok(Self { number, start, end, resolution, replaces, bytes, directory, path, file })
    }

    pub fn file_name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    pub fn metric_names(&self) -> impl Iterator<Item = &str> {
        self.directory.iter().map(|metric| metric.name.as_str())
    }

    pub fn delete(&self) {
        files::remove(&self.path);
    }

    /// Adds the matching series to `out`. A damaged part is skipped, and its error returned.
    pub fn select(
        &self,
        selection: &Selection,
        filter: &Filter<'_>,
        out: &mut Selected,
    ) -> Result<()> {
        // Queries on downsampled data look further back.
        let start = selection.start.saturating_sub(3 * self.resolution);
        if selection.end < self.start || self.end < start {
            return Ok(());
        }

        if self.resolution > 0 {
            out.add_downsampled(self.resolution, self.end);
        }

        let start = if selection.labels_only { selection.start } else { start };
        let mut result = Ok(());
        for metric in
            self.candidates(selection).iter().filter(|metric| filter.accepts_name(&metric.name))
        {
            result = result.and(self.select_metric(metric, (selection, start), filter, out));
        }
        result
    }

    /// Only one section if the selection names its metric, and otherwise all.
    fn candidates(&self, selection: &Selection) -> &[MetricSection] {
        let wanted = selection.matchers.iter().find_map(|matcher| match &matcher.condition {
            Condition::Equal(name) if matcher.label == NAME => Some(name),
            _ => None,
        });
        let Some(wanted) = wanted else { return &self.directory };
        let found = self.directory.binary_search_by(|metric| metric.name.cmp(wanted));
        found.map_or(&[], |position| &self.directory[position..=position])
    }

    /// Adds the matching series of one metric to `out`. A damaged series is skipped and its error
    /// returned at the end; a damaged index stops the read.
    fn select_metric(
        &self,
        metric: &MetricSection,
        (selection, start): (&Selection, i64),
        filter: &Filter<'_>,
        out: &mut Selected,
    ) -> Result<()> {
        let frame = read_extent(&self.file, self.bytes, metric.index)?;
        let mut index = Decoder(&frame).frame()?;
        let mut offset = index.unsigned()?;
        let label_names: Vec<&str> =
            (0..index.size()?).map(|_| index.text()).collect::<Result<_>>()?;

        let mut pairs = Vec::new();
        let mut result = Ok(());
        while !index.is_empty() {
            pairs.clear();
            pairs.push((NAME, metric.name.as_str()));
            for _ in 0..index.size()? {
                let label = label_names.get(index.size()?).ok_or(TOO_SHORT)?;
                pairs.push((label, index.text()?));
            }
            let first = self.start.wrapping_add(index.signed()?);
            let last = first.wrapping_add(index.signed()?);
            let extent = Extent { offset, length: index.size()? };
            offset = offset.saturating_add(extent.length as u64);

            let labels_size: usize =
                pairs.iter().map(|(name, value)| name.len() + value.len()).sum();
            let is_inside = metric.start <= extent.offset && offset <= metric.index.offset;
            if !is_inside || labels_size > LABELS_SIZE_MAX {
                return Err(MALFORMED);
            }

            let value_of =
                |label: &str| pairs.iter().find(|(key, _)| *key == label).map_or("", |pair| pair.1);
            if last < start || selection.end < first || !filter.accepts(value_of) {
                continue;
            }

            let chunks = if selection.labels_only {
                Ok(Vec::new())
            } else {
                self.read_series(extent, selection.aggregate)
            };
            match chunks {
                Ok(mut chunks) => {
                    chunks.retain(|chunk| chunk.overlaps(start, selection.end));
                    out.add(Labels::new(pairs.iter().copied()), chunks);
                }
                Err(error) => result = Err(error),
            }
        }
        result
    }

    fn read_series(&self, extent: Extent, aggregate: Aggregate) -> Result<Vec<Chunk>> {
        let frame = read_extent(&self.file, self.bytes, extent)?;
        let mut from = Decoder(&frame).frame()?;
        let mut chunks = Chunk::read_all(&mut from, self.start)?;
        // The means may be followed by the minimums and the maximums.
        for _ in 0..aggregate as usize {
            if !from.is_empty() {
                chunks = Chunk::read_all(&mut from, self.start)?;
            }
        }
        Ok(chunks)
    }
}

/// The sections must be sorted by name. They must not overlap, so that a query reads no
/// part of the file twice.
fn read_metrics(mut from: Decoder<'_>) -> Result<Vec<MetricSection>> {
    let mut metrics: Vec<MetricSection> = Vec::new();
    let mut start = HEADER_LENGTH as u64;
    while !from.is_empty() {
        let name = from.text()?.to_owned();
        let index = Extent { offset: from.unsigned()?, length: from.size()? };
        if index.offset < start || metrics.last().is_some_and(|previous| previous.name >= name) {
            return Err(MALFORMED);
        }

        metrics.push(MetricSection { name, start, index });
        start = index.offset.saturating_add(index.length as u64);
    }
    Ok(metrics)
}

fn read_extent(file: &File, file_length: u64, extent: Extent) -> Result<Vec<u8>> {
    if extent.offset.saturating_add(extent.length as u64) > file_length {
        return Err(TOO_SHORT);
    }

    let mut bytes = vec![0; extent.length];
    match file.read_exact_at(&mut bytes, extent.offset) {
        Ok(()) => Ok(bytes),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(TOO_SHORT),
        Err(error) => Err(error.into()),
    }
}

/// Writes a block, metric by metric. The block exists only after [`BlockWriter::commit`].
pub struct BlockWriter {
    number: u64,
    start: i64,
    end: i64,
    resolution: i64,
    temporary: PathBuf,
    file: BufWriter<File>,
    offset: u64,
    directory: Vec<u8>,
    /// Of the current metric: where its data starts, its label names and its index entries.
    metric_offset: u64,
    label_names: Vec<String>,
    entries: Vec<u8>,
}

impl BlockWriter {
    /// No sample may be earlier than `start`.
    pub fn create(dir: &Path, number: u64, start: i64, resolution: i64) -> Result<Self> {
        fs::create_dir_all(dir)?;
        let temporary = files::path(dir, number, TEMPORARY);
        let mut writer = Self {
            number,
            start,
            end: start,
            resolution,
            file: BufWriter::new(File::create_new(&temporary)?),
            temporary,
            offset: 0,
            directory: Vec::new(),
            metric_offset: HEADER_LENGTH as u64,
            label_names: Vec::new(),
            entries: Vec::new(),
        };

        writer.file.write_all(&header(MAGIC))?;
        writer.offset = writer.metric_offset;
        Ok(writer)
    }

    /// Adds a series of the current metric: its samples, or its means, minimums and maximums.
    pub fn add_series(&mut self, labels: &Labels, aggregates: &[Vec<Chunk>]) -> Result<()> {
        let (Some(first), Some(last)) = (aggregates[0].first(), aggregates[0].last()) else {
            return Ok(());
        };

        let mut data = Vec::new();
        for chunks in aggregates {
            Chunk::write_all(chunks, self.start, &mut data);
        }
        let length = self.write_frame(&data)?;

        let others = labels.iter().filter(|(name, _)| *name != NAME);
        self.entries.size(others.clone().count());
        for (name, value) in others {
            let known = self.label_names.iter().position(|known| known == name);
            self.entries.size(known.unwrap_or(self.label_names.len()));
            self.label_names.extend(known.is_none().then(|| name.to_owned()));
            self.entries.bytes(value.as_bytes());
        }
        self.entries.signed(first.start.wrapping_sub(self.start));
        self.entries.signed(last.end.wrapping_sub(first.start));
        self.entries.size(length);
        self.end = self.end.max(last.end);
        Ok(())
    }

    /// Writes the index of the series that were added since the last call.
    pub fn end_metric(&mut self, name: &str) -> Result<()> {
        let mut index = Vec::new();
        index.unsigned(self.metric_offset);
        index.size(self.label_names.len());
        for label in self.label_names.drain(..) {
            index.bytes(label.as_bytes());
        }
        index.append(&mut self.entries);

        self.directory.bytes(name.as_bytes());
        self.directory.unsigned(self.offset);
        let length = self.write_frame(&index)?;
        self.directory.size(length);
        self.metric_offset = self.offset;
        Ok(())
    }

    /// Makes the block durable. The files that it `replaces` can be deleted afterwards.
    pub fn commit(mut self, replaces: Vec<u64>) -> Result<Block> {
        let mut directory = Vec::new();
        for time in [self.start, self.end, self.resolution] {
            directory.signed(time);
        }
        directory.size(replaces.len());
        for number in replaces {
            directory.unsigned(number);
        }
        directory.append(&mut self.directory);

        let length = u32::try_from(self.write_frame(&directory)?).map_err(std::io::Error::other)?;
        self.file.write_all(&length.to_le_bytes())?;
        self.file.flush()?;
        self.file.get_ref().sync_all()?;

        // The block gets its name only once it is synced and can be opened, because the next start
        // deletes the files that it replaces.
        let mut block = Block::open(&self.temporary, self.number)?;
        block.path.set_extension(BLOCK);
        fs::rename(&self.temporary, &block.path)?;
        let synced = File::open(block.path.with_file_name("")).and_then(|dir| dir.sync_all());
        synced.inspect_err(|_| block.delete())?;
        Ok(block)
    }

    /// Returns the length of the frame.
    fn write_frame(&mut self, content: &[u8]) -> Result<usize> {
        let mut frame = Vec::with_capacity(content.len() + 8);
        frame.frame(content);
        self.file.write_all(&frame)?;
        self.offset += frame.len() as u64;
        Ok(frame.len())
    }
}

impl Drop for BlockWriter {
    fn drop(&mut self) {
        files::remove(&self.temporary);
    }
}
