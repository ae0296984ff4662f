//! Takes from another history what is missing here: before the first entry of a node that joined later, and in the
//! midst, where a node was off for long.

use novacron_model::history::{Facts, Stream};
use novacron_model::{Result, Time};

use crate::copy::{BATCH, Source, hash};
use crate::database::Database;

/// Adds what `from` has of the entries that a stream lacks; says how much that was. A history with another past is
/// left alone: behind each gap both must have the same entry. So is what is from before `oldest`: it was deleted here.
pub async fn fill(
    from: &impl Source,
    to: &Database,
    stream: Stream,
    oldest: Time,
) -> Result<usize> {
    let mut filled = 0;
    for (before, behind) in to.gaps(stream).await? {
        let next = to.after(stream, before, 1).await?;
        if next.iter().any(|line| Facts::of(stream, line.entry.get()).time < oldest) {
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
                .take_while(|line| Facts::of(stream, line.entry.get()).time < oldest)
                .count();
            // In the midst of a history even old entries hold the chain together.
            if at_start {
                too_old = lines.drain(..old).next_back().or(too_old);
                at_start = lines.is_empty();
            }
            to.add(stream, &lines).await?;
            filled += lines.len();
        }
        // As pruning leaves it.
        to.add(stream, too_old.as_slice()).await?;
    }
    Ok(filled)
}
