//! The write-ahead log, from which the head is rebuilt after a restart.
//!
//! Each segment can be read by itself. A segment is never appended to after a restart or an error,
//! so a torn record is always its last one.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use super::files::{self, SEGMENT};
use super::head::{Head, LABELS_SIZE_MAX};
use crate::encoding::{Decoder, Encoder, header};
use crate::{Error, Labels, Result};

const MAGIC: [u8; 4] = *b"NCWL";

#[derive(Default)]
pub struct Wal {
    dir: PathBuf,
    /// The numbers of the segments whose samples are in no block yet.
    segments: Vec<u64>,
    bytes: u64,
    open: Option<Segment>,
    /// The head has dropped samples that the segments may still have.
    pub exceeds_head: bool,
}

struct Segment {
    file: File,
    /// The number of each series in this segment, and the bits of its last value.
    series: HashMap<Labels, (u64, u64)>,
}

impl Wal {
    /// Adds the samples of existing segments to `head`.
    pub fn replay(
        dir: &Path,
        numbers: &[u64],
        head: &mut Head,
        problems: &mut Vec<String>,
    ) -> Self {
        let mut wal = Self { dir: dir.to_owned(), ..Self::default() };
        for number in numbers {
            let path = files::path(dir, *number, SEGMENT);
            let content = fs::read(&path).map_err(Error::from);
            let length = content.as_ref().map_or(0, |content| content.len() as u64);
            let result = content.and_then(|content| replay_segment(&content, head));
            if let Err(error) = &result {
                problems.push(format!("skipped the rest of {}: {error}", path.display()));
            }

            // Listed segments are deleted with the next block. One that a later attempt or release
            // may read is left out.
            if matches!(result, Ok(()) | Err(Error::Corrupt(_))) {
                wal.segments.push(*number);
                wal.bytes += length;
            }
        }
        wal
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn segment_numbers(&self) -> Vec<u64> {
        self.segments.clone()
    }

    /// Writes one scrape and waits until it is on disk.
    pub fn append(
        &mut self,
        time: i64,
        values: &[(Labels, f64)],
        next_number: impl FnOnce() -> u64,
    ) -> Result<()> {
        // The segment is put back only on success, so no record can follow a torn one.
        let (mut segment, mut bytes, created) = if let Some(segment) = self.open.take() {
            (segment, Vec::new(), None)
        } else {
            let number = next_number();
            fs::create_dir_all(&self.dir)?;
            let file = File::create_new(files::path(&self.dir, number, SEGMENT))?;
            (Segment { file, series: HashMap::new() }, header(MAGIC), Some(number))
        };

        bytes.frame(&segment.encode(time, values));
        let written = segment.file.write_all(&bytes).and_then(|()| segment.file.sync_data());

        if let Some(number) = created {
            if written.is_ok() {
                self.segments.push(number);
                // A new file survives a power failure only once its directory is synced.
                File::open(&self.dir)?.sync_all()?;
            } else {
                files::remove(&files::path(&self.dir, number, SEGMENT));
            }
        }
        written?;

        self.bytes += bytes.len() as u64;
        self.open = Some(segment);
        Ok(())
    }

    /// Deletes all segments, after their samples were written to a block.
    pub fn clear(&mut self) {
        self.open = None;
        self.bytes = 0;
        self.exceeds_head = false;
        for number in self.segments.drain(..) {
            files::remove(&files::path(&self.dir, number, SEGMENT));
        }
    }
}

impl Segment {
    fn encode(&mut self, time: i64, values: &[(Labels, f64)]) -> Vec<u8> {
        let mut record = Vec::new();
        record.signed(time);

        for (labels, value) in values {
            let next = self.series.len() as u64;
            let bits = value.to_bits();
            let (number, last) = self.series.entry(labels.clone()).or_insert((next, 0));
            let changed = std::mem::replace(last, bits) != bits;

            record.unsigned(*number << 1 | u64::from(changed));
            if *number == next {
                record.labels(labels);
            }
            if changed {
                record.extend(bits.to_le_bytes());
            }
        }
        record
    }
}

/// Adds the samples of one segment to `head`, up to the first damaged record.
fn replay_segment(content: &[u8], head: &mut Head) -> Result<()> {
    let mut from = Decoder(content);
    let mut series = Vec::<(Labels, f64)>::new();
    from.header(MAGIC)?;

    while !from.is_empty() {
        let mut record = from.frame()?;
        let time = record.time()?;
        while !record.is_empty() {
            // The tag is twice the series' number, plus one if a new value follows. The first use
            // of a number is followed by the labels.
            let tag = record.size()?;
            if tag >> 1 == series.len() {
                let labels = record.labels()?;
                if labels.size() > LABELS_SIZE_MAX {
                    return Err(Error::Corrupt("the labels of a series are too long"));
                }
                series.push((labels, 0.0));
            }

            let unknown = Error::Corrupt("a record refers to an unknown series");
            let (labels, value) = series.get_mut(tag >> 1).ok_or(unknown)?;
            if tag & 1 == 1 {
                *value = f64::from_le_bytes(record.array()?);
            }
            head.append(labels, time, *value, usize::MAX);
        }
    }
    Ok(())
}
