//! Copies entries from a source to a database that lacks them.
//!
//! Both sides are compared by hash at the database's last entry. A hash covers all earlier entries,
//! so if it matches, copying continues from there. Otherwise the histories have diverged: the state
//! was restored from a backup, or belongs to another cluster. The entries after the last common one
//! are then marked as replaced.

use std::future::Future;

use novacron_model::monitoring::chain::{ChainEntry, Hash};
use novacron_model::monitoring::history::Stream;
use novacron_model::{Result, Time};
use novacron_store::Snapshot;

use crate::database::Database;

/// Entries per read or write batch.
pub(crate) const BATCH: usize = 1024;

/// A source of stream entries.
pub trait Source: Sync {
    /// Entries after a sequence number, oldest first.
    fn entries_after(
        &self,
        stream: Stream,
        after: u64,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<ChainEntry>>> + Send;
}

/// A source that a database can follow.
pub trait Origin: Source {
    /// Sequence numbers of the oldest and the newest entry that it has.
    fn sequence_range(
        &self,
        stream: Stream,
    ) -> impl Future<Output = Result<Option<(u64, u64)>>> + Send;
}

impl Source for Snapshot {
    async fn entries_after(
        &self,
        stream: Stream,
        after: u64,
        limit: usize,
    ) -> Result<Vec<ChainEntry>> {
        Ok(self.chain_entries(stream.name(), after).take(limit).collect())
    }
}

impl Origin for Snapshot {
    async fn sequence_range(&self, stream: Stream) -> Result<Option<(u64, u64)>> {
        let mut entries = self.stream(stream.name(), 0).map(|entry| entry.sequence);
        let oldest = entries.next();
        Ok(oldest.map(|oldest| (oldest, entries.next_back().unwrap_or(oldest))))
    }
}

impl Source for Database {
    async fn entries_after(
        &self,
        stream: Stream,
        after: u64,
        limit: usize,
    ) -> Result<Vec<ChainEntry>> {
        self.after(stream, after, limit).await
    }
}

impl Origin for Database {
    async fn sequence_range(&self, stream: Stream) -> Result<Option<(u64, u64)>> {
        let oldest = self.after(stream, 0, 1).await?;
        let newest = self.newest(stream).await?;
        Ok(oldest.first().zip(newest).map(|(oldest, newest)| (oldest.sequence, newest.sequence)))
    }
}

/// Appends the entries that a database lacks at the end of a stream; returns their count.
pub async fn copy(from: &impl Origin, to: &Database, stream: Stream, now: Time) -> Result<usize> {
    let Some(sequence_range) = from.sequence_range(stream).await? else { return Ok(0) };
    let mut position = last_common_entry(from, to, stream, sequence_range, now).await?;

    let mut copied = 0;
    while position < sequence_range.1 {
        let entries = from.entries_after(stream, position, BATCH).await?;
        let Some(last) = entries.last() else { break };

        if position > 0 && entries[0].sequence > position + 1 {
            let name = stream.name();
            let first = position + 1;
            let last = entries[0].sequence - 1;
            tracing::warn!(
                name,
                first,
                last,
                "the history has a gap: entries were dropped before they were copied"
            );
        }

        position = last.sequence;
        to.add(stream, &entries).await?;
        copied += entries.len();
    }
    Ok(copied)
}

/// The database's newest entry that is also in the source's history.
/// If the histories have diverged, the database's entries after it are marked as replaced.
async fn last_common_entry(
    from: &impl Source,
    to: &Database,
    stream: Stream,
    (oldest, newest): (u64, u64),
    now: Time,
) -> Result<u64> {
    let Some(local_newest) = to.newest(stream).await? else { return Ok(0) };

    // The source may just be behind, like a deposed leader that does not know it yet.
    let last = local_newest.sequence.min(newest);
    let pair = hash(from, stream, last).await?.zip(hash(to, stream, last).await?);
    if pair.is_none_or(|(source_hash, local_hash)| source_hash == local_hash) {
        return Ok(local_newest.sequence);
    }

    // A hash covers all earlier entries, so a binary search finds where the histories diverge.
    let mut last_common = oldest - 1;
    let mut first_different = last;
    while first_different - last_common > 1 {
        let middle = last_common + (first_different - last_common) / 2;
        let source_hash = hash(from, stream, middle).await?;
        if source_hash.is_some() && source_hash == hash(to, stream, middle).await? {
            last_common = middle;
        } else {
            first_different = middle;
        }
    }

    // The source has no entry before `oldest`, so only the chain can show a common past.
    if last_common < oldest && !chains_to(from, to, stream, last_common).await? {
        last_common = 0;
    }

    let name = stream.name();
    tracing::warn!(
        name,
        after = last_common,
        "the cluster's state has diverged: marking its former history as replaced"
    );
    to.mark_replaced(stream, last_common + 1, now).await?;
    Ok(last_common)
}

/// Whether the source's oldest entry chains to an entry that only the database has.
async fn chains_to(from: &impl Source, to: &Database, stream: Stream, last: u64) -> Result<bool> {
    let first = from.entries_after(stream, last, 1).await?;
    let before = hash(to, stream, last).await?;
    let pair = first.first().zip(before);
    Ok(pair.is_some_and(|(first, before)| before.then(first.entry.get()) == first.hash))
}

pub(crate) async fn hash(of: &impl Source, stream: Stream, sequence: u64) -> Result<Option<Hash>> {
    let entries = of.entries_after(stream, sequence.saturating_sub(1), 1).await?;
    Ok(entries.first().filter(|chained| chained.sequence == sequence).map(|chained| chained.hash))
}
