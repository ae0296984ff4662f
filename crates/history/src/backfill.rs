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
    for (before, behind) in to.gaps(stream).await? {
        let next = to.after(stream, before, 1).await?;
        if next.iter().any(|line| EntryAttributes::of(stream, line.entry.get()).time < oldest) {
            continue;
        }
        let theirs = hash(from, stream, behind).await?;
        if theirs.is_none() || theirs != hash(to, stream, behind).await? {
            continue;
        }
        let (mut at, mut at_start, mut too_old) = (before, before == 0, None);
        loop {
            let mut lines = from.lines(stream, at, BATCH).await?;
            lines.retain(|line| line.sequence < behind);
            let Some(last) = lines.last() else { break };
            at = last.sequence;
            let old = lines
                .iter()
                .take_while(|line| EntryAttributes::of(stream, line.entry.get()).time < oldest)
                .count();
            // In the middle of a history, even old entries are needed to keep the chain intact.
            if at_start {
                too_old = lines.drain(..old).next_back().or(too_old);
                at_start = lines.is_empty();
            }
            to.add(stream, &lines).await?;
            filled += lines.len();
        }
        // Keep the newest expired entry, as pruning does.
        to.add(stream, too_old.as_slice()).await?;
    }
    Ok(filled)
}
