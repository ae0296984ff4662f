//! The Raft log: the data that openraft must recover after a crash.
//!
//! ```text
//!  meta          vote, purged, which segments there are; replaced as a whole
//!  log-000007    a segment: preallocated, zero-filled, overwritten from the front with frames
//!  log-000008    the segment that is written now
//!  log-spare     the next one, filled ahead by `space`
//! ```
//!
//! `frame` defines the format, `scan` reads a segment and distinguishes a torn tail from
//! corruption, `recover` opens the log, `writer` writes and syncs, and `durable` tracks what is on
//! disk. This file implements openraft's storage traits. Entries live on disk; the last few are
//! also cached, because openraft reads each entry again when it is committed.

mod durable;
mod frame;
mod index;
mod meta;
mod recover;
mod scan;
mod segment;
#[cfg(test)]
mod tests;
mod writer;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use novacron_base::task::spawn_blocking;
use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{oneshot, watch};

pub use durable::Durable;
pub use index::Index;
pub use meta::{META, Meta};
pub use recover::{Recovered, continue_from, read_entries, recover};
pub use writer::Writer;

use crate::disk::Disk;
use crate::types::{Entry, LogId, StorageError, StorageIOError, TypeConfig, Vote};
use frame::{Frame, Kind};
use writer::Command;

/// The file name of a segment.
pub fn segment_name(number: u32) -> String {
    format!("log-{number:06}")
}

/// openraft's view of the log. Clones share it.
#[derive(Clone)]
pub struct Log {
    disk: Arc<dyn Disk>,
    index: Arc<Mutex<Index>>,
    writer: Writer,
    /// The last entry that may be purged.
    purge_limit: Option<watch::Receiver<Option<LogId>>>,
}

impl Log {
    pub fn new(disk: Arc<dyn Disk>, index: Arc<Mutex<Index>>, writer: Writer) -> Self {
        Self { disk, index, writer, purge_limit: None }
    }

    /// Limits purging to the entry in `purge_limit`. Openraft requests a purge while the leader's
    /// snapshot is still being installed, and a crash in between would lose both the entries and
    /// the snapshot.
    pub fn with_purge_limit(self, purge_limit: watch::Receiver<Option<LogId>>) -> Self {
        Self { purge_limit: Some(purge_limit), ..self }
    }

    pub fn last_log_id(&self) -> Option<LogId> {
        self.index().last()
    }

    pub fn durable(&self) -> Durable {
        Durable(self.index.clone())
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock()
    }

    async fn run_command(
        &self,
        command: impl FnOnce(oneshot::Sender<io::Result<()>>) -> Command,
    ) -> io::Result<()> {
        let (done, result) = oneshot::channel();
        self.writer.send(command(done))?;
        result.await.map_err(io::Error::other)?
    }
}

impl RaftLogReader<TypeConfig> for Log {
    /// Returns the entries of a range: the older ones from disk, and the newer from the cache.
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };

        let index::Found { on_disk, in_memory } = self.index().find(start, end);
        if on_disk.is_empty() {
            return Ok(in_memory);
        }

        let disk = self.disk.clone();
        let read = spawn_blocking(move || recover::read_entries(&*disk, &on_disk));
        let read = read.await.map_err(|error| StorageIOError::read_logs(&error))?;
        let mut entries = read.map_err(|error| StorageIOError::read_logs(&error))?;
        entries.extend(in_memory);
        Ok(entries)
    }

    /// Returns only as many entries as fit into one message, but at least one.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        let mut entries = self.try_get_log_entries(start..end).await?;

        // The entry that crosses the limit is included, so a large one is never stuck.
        let mut bytes = 0;
        let mut count = 0;
        while count < entries.len() && bytes <= MESSAGE_BYTES {
            bytes += entry_bytes(&entries[count]);
            count += 1;
        }

        entries.truncate(count);
        Ok(entries)
    }
}

/// Approximate limit for the entries in one message, in bytes. A member must receive and sync them
/// within one heartbeat interval.
const MESSAGE_BYTES: u64 = 512 << 10;

/// Roughly how many bytes an entry takes as JSON.
pub fn entry_size_hint(entry: &Entry) -> usize {
    usize::try_from(entry_bytes(entry)).unwrap_or_default() + 256
}

fn entry_bytes(entry: &Entry) -> u64 {
    match &entry.payload {
        EntryPayload::Normal(batch) => batch.bytes(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 64,
    }
}

impl RaftLogStorage<TypeConfig> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        let index = self.index();
        Ok(LogState { last_purged_log_id: index.purged(), last_log_id: index.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let vote = *vote;
        let saved = self.run_command(|done| Command::Vote { vote, done }).await;
        saved.map_err(|error| StorageIOError::write_vote(&error))?;

        // Leadership is confirmed from this field, so it only ever holds a durable vote.
        self.index().vote = Some(vote);
        Ok(())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.index().vote)
    }

    /// Kept in memory and persisted with the next entry. That is early enough, because it only
    /// saves a quorum round trip after a restart.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.index().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.index().committed)
    }

    /// Queues entries for the background writer of the log files. `callback` is called once they
    /// are durable, or at once if they are transactions that this leader sends to other voters.
    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<TypeConfig>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        // Write the commit index that `save_committed` has left in memory. A crash may safely lose
        // it: the restarted member then learns it again, at the cost of a quorum round trip.
        let mut frames = Vec::new();
        let committed = self.index().take_unwritten_commit();
        if let Some(committed) = committed {
            let payload = encode(&committed).map_err(|error| StorageIOError::write_logs(&error))?;
            frames.push(Frame { kind: Kind::Committed, index: committed.index, payload });
        }

        let entries: Vec<Entry> = entries.into_iter().collect();
        let is_replicating = self.index().is_replicating(&entries);
        for entry in &entries {
            let mut payload = Vec::with_capacity(entry_size_hint(entry));
            let written = serde_json::to_writer(&mut payload, entry);
            written.map_err(|error| StorageIOError::write_logs(&error))?;
            frames.push(Frame { kind: Kind::Entry, index: entry.log_id.index, payload });
        }

        // Openraft may read the entries as soon as this returns, before they are on the disk.
        self.index().cache_entries(entries);

        let send = |callback| self.writer.send(Command::Append { frames, callback });
        if is_replicating {
            send(None).map_err(|error| StorageIOError::write_logs(&error))?;
            // The leader reports the write as complete early, so that followers write in parallel.
            // That is safe because it waits for its own disk before it applies an entry or
            // announces its commit. If the write fails, that wait returns the error.
            callback.log_io_completed(Ok(()));
        } else {
            send(Some(callback)).map_err(|error| StorageIOError::write_logs(&error))?;
        }
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let truncated =
            self.run_command(|done| Command::Truncate { from: log_id.index, done }).await;
        Ok(truncated.map_err(|error| StorageIOError::write_logs(&error))?)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        // The entries must stay until a snapshot replaces them; see `with_purge_limit`.
        if let Some(purge_limit) = &mut self.purge_limit {
            let replaced =
                purge_limit.wait_for(|purge_limit| *purge_limit >= Some(log_id)).await.map(drop);
            let not_installed = io::Error::other("the leader's snapshot could not be installed");
            replaced.map_err(|_| StorageIOError::write_snapshot(None, &not_installed))?;
        }

        let purged = self.run_command(|done| Command::Purge { upto: log_id, done }).await;
        Ok(purged.map_err(|error| StorageIOError::write_logs(&error))?)
    }
}

fn encode(value: &impl serde::Serialize) -> io::Result<Vec<u8>> {
    Ok(serde_json::to_vec(value)?)
}
