//! Log recovery: reads the segments, rejects corruption, and cleans up after a crash. Nothing is
//! modified until everything has been validated.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use super::frame::{self, Kind};
use super::index::{EntryLocation, Index};
use super::meta::{META, Meta};
use super::scan::{self, Fault, Scan, scan};
use super::segment::{Segment, Start};
use super::segment_name;
use crate::disk::{Disk, DiskFile, read_all};
use crate::space::create_zeroed;
use crate::types::{Entry, LogId, Vote};
use crate::{OpenError, Options};

/// The log as recovered from disk.
pub struct Recovered {
    pub meta: Meta,
    pub index: Index,
    pub active: Segment,
}

/// Opens the log, or creates an empty one if there is no store. `has_snapshot` says that the
/// directory holds a snapshot, and therefore a store.
///
/// The `meta` file holds the vote and lists the segment files. Nothing is repaired until all
/// segments have been validated, so a damaged log is left as it was found.
pub fn recover(
    disk: &dyn Disk,
    options: &Options,
    has_snapshot: bool,
) -> Result<Recovered, OpenError> {
    let names = disk.list().map_err(|error| OpenError::io(disk.path(""), error))?;
    let segments: Vec<u32> = names.iter().filter_map(|name| segment_number(name)).collect();

    let Some(meta) = Meta::read(disk)? else {
        // A store that has only lost `meta` must not be replaced by an empty one. A segment without
        // entries does not count: a crash during the creation leaves one.
        if has_snapshot || segments.iter().any(|number| !is_unused(disk, *number)) {
            return Err(OpenError::Missing { file: disk.path(META) });
        }
        return create(disk, options).map_err(|error| OpenError::io(disk.path(META), error));
    };

    let mut reader =
        LogReader { disk, meta, locations: VecDeque::new(), next: None, committed: None };
    let LastSegment { active, torn_bytes } = reader.read_segments()?;

    // A segment gets entries only after `meta` lists it. So a crash can leave an unused one beyond
    // the active segment, but one with entries proves that `meta` is stale.
    for number in segments.iter().copied().filter(|number| *number > active.number) {
        if !is_unused(disk, number) {
            let why = format!("older than {}", segment_name(number));
            return Err(OpenError::Damaged { file: disk.path(META), offset: 0, why });
        }
    }

    let mut index = reader.build_index()?;
    // A former leader gives up its term here, because it could reuse the ids of entries that it had
    // replicated but not yet written.
    index.resume(options.node, reader.meta.vote);

    // A crash interrupted the last write. Its remains must be erased before the space is reused.
    if torn_bytes > 0 {
        let zeroed = zero_torn_write(&active, torn_bytes);
        zeroed.map_err(|error| OpenError::io(reader.path(active.number), error))?;
    }

    // Finish a purge that was interrupted after it had written `meta`.
    for number in segments.into_iter().filter(|number| *number < reader.meta.first) {
        let removed = disk.remove(&segment_name(number));
        removed.map_err(|error| OpenError::io(disk.path(&segment_name(number)), error))?;
    }

    Ok(Recovered { meta: reader.meta, index, active })
}

fn segment_number(name: &str) -> Option<u32> {
    name.strip_prefix("log-")?.parse().ok()
}

/// Whether a segment contains at most its start frame.
fn is_unused(disk: &dyn Disk, number: u32) -> bool {
    let bytes = disk.open(&segment_name(number)).and_then(|file| read_all(&*file));
    let Ok(bytes) = bytes else { return false };
    scan::is_zero(&bytes)
        || scan(&bytes, number, true).is_ok_and(|found| found.frames.len() <= 1 && !found.torn)
}

fn create(disk: &dyn Disk, options: &Options) -> io::Result<Recovered> {
    tracing::info!(dir = %disk.path(""), "creating an empty store");
    initialize_log(disk, options, Meta::new())
}

/// Creates the empty log of a store that continues from a snapshot of `last`.
pub fn continue_from(
    disk: &dyn Disk,
    options: &Options,
    vote: Vote,
    last: LogId,
) -> io::Result<()> {
    let meta = Meta { vote: Some(vote), purged: Some(last), ..Meta::new() };
    initialize_log(disk, options, meta).map(drop)
}

fn initialize_log(disk: &dyn Disk, options: &Options, meta: Meta) -> io::Result<Recovered> {
    let name = segment_name(meta.active);
    let file = create_zeroed(disk, &name, options.segment_bytes)?;
    let active = Segment::initialize(file, meta.active, options.segment_bytes)?;
    disk.sync_names()?;

    // `meta` comes last: once it exists, a missing segment counts as data loss.
    meta.write(disk)?;

    let mut index = Index::default();
    index.resume(options.node, meta.vote);
    Ok(Recovered { meta, index, active })
}

struct LogReader<'a> {
    disk: &'a dyn Disk,
    meta: Meta,
    locations: VecDeque<EntryLocation>,
    /// Log index that the next entry must have; `None` before the first.
    next: Option<u64>,
    committed: Option<LogId>,
}

struct LastSegment {
    active: Segment,
    /// The length of a torn write after the segment's last frame; zero if there is none.
    torn_bytes: usize,
}

impl LogReader<'_> {
    /// Reads all segments; returns the last one.
    fn read_segments(&mut self) -> Result<LastSegment, OpenError> {
        let mut number = self.meta.first;
        loop {
            let is_last = number >= self.meta.active;
            let (file, bytes) = self.read(number)?;
            let found = scan(&bytes, number, is_last)
                .map_err(|fault| self.to_open_error(number, &fault))?;
            self.check_start(number, &bytes, &found)?;

            for frame in &found.frames {
                self.apply_frame(number, frame, &bytes)?;
            }

            if is_last {
                let torn = if found.torn { &bytes[found.end..] } else { &[] };
                let torn_bytes =
                    torn.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
                let active = Segment { file, number, end: found.end, bytes: bytes.len() as u64 };
                return Ok(LastSegment { active, torn_bytes });
            }
            number += 1;
        }
    }

    fn read(&self, number: u32) -> Result<(Arc<dyn DiskFile>, Vec<u8>), OpenError> {
        let file = match self.disk.open(&segment_name(number)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(OpenError::Missing { file: self.path(number) });
            }
            other => other.map_err(|error| OpenError::io(self.path(number), error))?,
        };
        let bytes = read_all(&*file).map_err(|error| OpenError::io(self.path(number), error))?;
        Ok((file, bytes))
    }

    /// Checks that the segment still has the size that its start frame records.
    fn check_start(&self, number: u32, bytes: &[u8], found: &Scan) -> Result<(), OpenError> {
        let first = found.frames.first().filter(|frame| frame.kind == Kind::Start);
        let start = first
            .and_then(|first| serde_json::from_slice::<Start>(&bytes[first.payload.clone()]).ok());
        let Some(start) = start else { return Err(self.damaged(number, 0, "no start frame")) };

        if start.bytes != bytes.len() as u64 {
            let why = format!("the file should have {} bytes", start.bytes);
            return Err(self.damaged(number, bytes.len(), &why));
        }
        Ok(())
    }

    /// Replays one frame of segment `number`, whose whole content is `bytes`.
    fn apply_frame(
        &mut self,
        number: u32,
        frame: &scan::Found,
        bytes: &[u8],
    ) -> Result<(), OpenError> {
        match frame.kind {
            Kind::Start => {}
            Kind::Entry => self.add_entry(number, frame)?,
            Kind::Committed => {
                let committed = serde_json::from_slice(&bytes[frame.payload.clone()])
                    .map_err(|_| self.damaged(number, frame.payload.start, "no log id"))?;
                self.committed = Some(committed);
            }
            Kind::Truncate => self.truncate(frame.index),
        }
        Ok(())
    }

    /// Checks that an entry leaves no gap, and records its location unless it has been purged.
    fn add_entry(&mut self, number: u32, frame: &scan::Found) -> Result<(), OpenError> {
        let first_unpurged = self.meta.purged.map_or(0, |purged| purged.index + 1);
        // A received snapshot purges beyond the last entry, and the log continues after it.
        let skips_only_purged = frame.index <= first_unpurged && self.next < Some(frame.index);
        if !skips_only_purged && self.next != Some(frame.index) {
            return Err(self.damaged(number, frame.payload.start, "entries are missing before it"));
        }
        self.next = Some(frame.index + 1);

        if frame.index >= first_unpurged {
            // Segments are far below 4 GiB.
            let offset = u32::try_from(frame.payload.start).unwrap_or(u32::MAX);
            let len = u32::try_from(frame.payload.len()).unwrap_or(u32::MAX);
            self.locations.push_back(EntryLocation { segment: number, offset, len });
        }
        Ok(())
    }

    /// Discards the entries from log index `from` on.
    fn truncate(&mut self, from: u64) {
        let next = self.next.unwrap_or(from);
        let removed = usize::try_from(next.saturating_sub(from)).unwrap_or(usize::MAX);
        self.locations.truncate(self.locations.len().saturating_sub(removed));
        self.next = Some(next.min(from));
    }

    fn build_index(&mut self) -> Result<Index, OpenError> {
        let locations = std::mem::take(&mut self.locations);
        let last = match locations.back() {
            None => None,
            Some(location) => {
                let entries = read_entries(self.disk, &[*location])
                    .map_err(|error| OpenError::io(self.path(location.segment), error))?;
                entries.last().map(|entry| entry.log_id)
            }
        };

        let committed = if self.committed <= last { self.committed } else { None };
        Ok(Index::recovered(self.meta.purged, last, committed, locations))
    }

    fn to_open_error(&self, number: u32, fault: &Fault) -> OpenError {
        match *fault {
            Fault::Damaged { offset: byte_offset, why } => self.damaged(number, byte_offset, why),
            Fault::Format { found } => {
                OpenError::format(self.path(number), found.into(), frame::FORMAT.into())
            }
        }
    }

    fn damaged(&self, number: u32, offset: usize, why: &str) -> OpenError {
        OpenError::Damaged { file: self.path(number), offset: offset as u64, why: why.to_owned() }
    }

    fn path(&self, number: u32) -> String {
        self.disk.path(&segment_name(number))
    }
}

/// Durably zeroes a torn write before that area is reused.
fn zero_torn_write(segment: &Segment, bytes: usize) -> io::Result<()> {
    tracing::info!(segment = segment.number, offset = segment.end, "discarding a torn write");
    segment.file.write_at(&vec![0; bytes], segment.end as u64)?;
    segment.file.sync()
}

/// Reads entries from their locations on disk.
pub fn read_entries(disk: &dyn Disk, locations: &[EntryLocation]) -> io::Result<Vec<Entry>> {
    let mut open: Option<(u32, Arc<dyn DiskFile>)> = None;
    let mut entries = Vec::with_capacity(locations.len());
    for location in locations {
        let file = match &open {
            Some((segment, file)) if *segment == location.segment => file.clone(),
            _ => disk.open(&segment_name(location.segment))?,
        };

        let mut payload = vec![0; location.len as usize];
        file.read_at(&mut payload, location.offset.into())?;
        entries.push(serde_json::from_slice(&payload)?);
        open = Some((location.segment, file));
    }
    Ok(entries)
}
