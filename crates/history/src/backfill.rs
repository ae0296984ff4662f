//! Backfills missing entries from another history: before the first entry of a node that joined
//! later, and in gaps where a node was down for long.

use novacron_model::monitoring::history::{EntryAttributes, Stream};
use novacron_model::{Result, Time};

use crate::copy::{BATCH, Source, hash};
use crate::database::Database;

/// Adds the entries that a stream lacks and `from` has; returns their count. A gap is filled only
/// if both sides have the same entry after it, which rules out a diverged history. Entries from
/// before `oldest` are skipped, because they were pruned here.
pub async fn backfill(
    from: &impl Source,
    to: &Database,
    stream: Stream,
    oldest: Time,
) -> Result<usize> {
    let mut filled = 0;
    for (before, gap_end) in to.gaps(stream).await? {
        let next = to.after(stream, before, 1).await?;
        if next.iter().any(|chained| EntryAttributes::of(stream, chained.entry.get()).time < oldest)
        {
            continue;
        }

        let source_hash = hash(from, stream, gap_end).await?;
        if source_hash.is_none() || source_hash != hash(to, stream, gap_end).await? {
            continue;
        }

        let mut position = before;
        let mut at_start = before == 0;
        let mut too_old = None;
        loop {
            let mut entries = from.entries_after(stream, position, BATCH).await?;
            entries.retain(|chained| chained.sequence < gap_end);
            let Some(last) = entries.last() else { break };
            position = last.sequence;

            let expired_count = entries
                .iter()
                .take_while(|chained| {
                    EntryAttributes::of(stream, chained.entry.get()).time < oldest
                })
                .count();
            // In the middle of a history, even old entries are needed to keep the chain intact.
            if at_start {
                too_old = entries.drain(..expired_count).next_back().or(too_old);
                at_start = entries.is_empty();
            }

            to.add(stream, &entries).await?;
            filled += entries.len();
        }

        // Keep the newest expired entry, as pruning does.
        to.add(stream, too_old.as_slice()).await?;
    }
    Ok(filled)
}
