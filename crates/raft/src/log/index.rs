//! The log's in-memory index: the location of each entry, and a cache of the last few entries.

use std::collections::VecDeque;
use std::sync::Arc;

use openraft::EntryPayload;
use tokio::sync::Notify;

use crate::types::{Entry, LogId, Vote};

/// How many entries stay in memory.
const KEEP: usize = 64;
/// Fewer stay if they have more transactions than this.
const KEEP_TXNS: usize = 512;

/// The location of an entry's payload on disk.
#[derive(Debug, Clone, Copy)]
pub struct EntryLocation {
    pub segment: u32,
    pub offset: u32,
    pub len: u32,
}

#[derive(Debug, Default)]
pub struct Index {
    /// This member's number.
    node: u64,
    /// Whether there are other voters.
    pub has_others: bool,
    pub vote: Option<Vote>,
    pub committed: Option<LogId>,
    /// The highest commit index that this member has sent to others.
    pub announced_commit: u64,
    /// The newest committed log id that a frame already carries.
    written_committed: Option<LogId>,
    purged: Option<LogId>,
    last: Option<LogId>,
    /// The log index of the first element of `locations`.
    first: u64,
    /// The locations of durable entries.
    locations: VecDeque<EntryLocation>,
    /// The newest entries, durable or not.
    recent: VecDeque<Entry>,
    /// Why the log can no longer be written.
    failure: Option<String>,
    /// Notified when more entries become durable, and on failure.
    progress: Arc<Notify>,
}

/// The entries of a range; the older ones must be read from disk.
#[derive(Debug, Default)]
pub struct Found {
    pub on_disk: Vec<EntryLocation>,
    pub in_memory: Vec<Entry>,
}

fn txn_count(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(batch) => batch.txns.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

impl Index {
    /// The index of a recovered log; `locations` starts after `purged`.
    pub fn recovered(
        purged: Option<LogId>,
        last: Option<LogId>,
        committed: Option<LogId>,
        locations: VecDeque<EntryLocation>,
    ) -> Self {
        Self {
            committed,
            written_committed: committed,
            purged,
            last: last.max(purged),
            first: purged.map_or(0, |purged| purged.index + 1),
            locations,
            ..Self::default()
        }
    }

    pub fn purged(&self) -> Option<LogId> {
        self.purged
    }

    pub fn last(&self) -> Option<LogId> {
        self.last
    }

    pub fn progress(&self) -> Arc<Notify> {
        self.progress.clone()
    }

    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    pub fn fail(&mut self, why: &str) {
        self.failure.get_or_insert_with(|| why.to_owned());
        self.progress.notify_waiters();
    }

    /// Resumes as member `node` with its stored vote. If it was the leader when it stopped, it may
    /// have replicated entries that were not on its own disk yet. Their ids must not be reused, so
    /// it never leads in that term again.
    pub fn resume(&mut self, node: u64, vote: Option<Vote>) {
        self.node = node;
        self.vote = vote.map(|vote| Vote {
            committed: vote.committed && vote.leader_id.node_id != node,
            ..vote
        });
    }

    /// Whether these entries are transactions that this member replicates to other voters as
    /// leader.
    pub fn is_replicating(&self, entries: &[Entry]) -> bool {
        if !self.has_others {
            return false;
        }
        let Some(vote) = self.leading() else { return false };

        // Membership entries do not count, because they take effect as soon as they are written.
        entries.iter().all(|entry| {
            let is_own = entry.log_id.leader_id == vote.leader_id;
            is_own && matches!(entry.payload, EntryPayload::Normal(_))
        })
    }

    /// The vote under which this member is the leader.
    pub fn leading(&self) -> Option<Vote> {
        self.vote.filter(|vote| vote.committed && vote.leader_id.node_id == self.node)
    }

    /// The log index after the last durable entry.
    fn durable_end(&self) -> u64 {
        self.first + self.locations.len() as u64
    }

    /// Whether the entry is appended but not yet durable.
    pub fn is_pending(&self, index: u64) -> bool {
        let durable_end = self.durable_end();
        let has_pending = self.recent.back().is_some_and(|last| last.log_id.index >= durable_end);
        has_pending && index >= durable_end
    }

    /// The committed log id, if no frame carries it yet.
    pub fn take_unwritten_commit(&mut self) -> Option<LogId> {
        let is_unwritten = self.committed > self.written_committed;
        self.written_committed = self.committed;
        if is_unwritten { self.committed } else { None }
    }

    /// The entries in `start..end`. Those that are both cached and on disk come from the cache.
    pub fn find(&self, start: u64, end: u64) -> Found {
        let first_cached = self.recent.front().map_or(u64::MAX, |entry| entry.log_id.index);
        let disk_start = start.max(self.first);
        let disk_end = end.min(first_cached).min(self.durable_end());
        let on_disk = (disk_start..disk_end).filter_map(|index| self.location(index)).collect();

        let cached = self.recent.iter().filter(|entry| (start..end).contains(&entry.log_id.index));
        Found { on_disk, in_memory: cached.cloned().collect() }
    }

    pub fn location(&self, index: u64) -> Option<EntryLocation> {
        let position = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.locations.get(position).copied()
    }

    /// Caches entries that are about to be written, and evicts older durable ones.
    pub fn cache_entries(&mut self, entries: Vec<Entry>) {
        // An entry that is not durable yet can be read from nowhere else, so it stays.
        let durable_end = self.durable_end();
        let mut txns: usize = self.recent.iter().map(txn_count).sum();
        while (self.recent.len() + entries.len() > KEEP || txns > KEEP_TXNS)
            && let Some(evicted) =
                self.recent.pop_front_if(|entry| entry.log_id.index < durable_end)
        {
            txns -= txn_count(&evicted);
        }

        if let Some(last) = entries.last() {
            self.last = Some(last.log_id);
        }
        self.recent.extend(entries);
    }

    /// Records that the entries from `first` on are durable at these locations.
    pub fn mark_durable(&mut self, first: Option<u64>, locations: Vec<EntryLocation>) {
        if let Some(first) = first
            && self.locations.is_empty()
        {
            self.first = first;
        }
        self.locations.extend(locations);
        self.progress.notify_waiters();
    }

    /// Removes entries from `from` on; `last` is the new last log id.
    pub fn truncate(&mut self, from: u64, last: Option<LogId>) {
        self.recent.retain(|entry| entry.log_id.index < from);
        let keep = usize::try_from(from.saturating_sub(self.first)).unwrap_or(usize::MAX);
        self.locations.truncate(keep);
        self.last = last.max(self.purged);
    }

    /// Removes entries up to and including `upto`.
    pub fn purge(&mut self, upto: LogId) {
        if self.purged >= Some(upto) {
            return;
        }

        self.recent.retain(|entry| entry.log_id.index > upto.index);
        let removed = usize::try_from(upto.index + 1 - self.first).unwrap_or(usize::MAX);
        self.locations.drain(..removed.min(self.locations.len()));

        self.first = upto.index + 1;
        self.purged = Some(upto);
        self.last = self.last.max(Some(upto));
    }

    /// The oldest segment that still holds an entry.
    pub fn oldest_segment(&self) -> Option<u32> {
        self.locations.front().map(|location| location.segment)
    }
}
