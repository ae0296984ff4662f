//! Decides which blocks are downsampled or deleted, by age and by the disk limit.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::block::{Block, BlockWriter};
use super::downsample::downsample;
use super::{DAY, HOUR, MINUTE, Options, State, Store};
use crate::Result;

/// One step of downsampling.
#[derive(Clone, Copy)]
struct Tier {
    from: i64,
    to: i64,
    /// The period of a resulting block.
    span: i64,
}

const FIVE_MINUTES: Tier = Tier { from: 0, to: 5 * MINUTE, span: DAY };
const HOURLY: Tier = Tier { from: 5 * MINUTE, to: HOUR, span: 7 * DAY };
/// How much longer than raw samples the five-minute points are kept.
const FIVE_MINUTE_RETENTION: i64 = 28 * DAY;

enum Action {
    Downsample(Vec<Arc<Block>>, Tier),
    Delete(Arc<Block>),
}

impl Store {
    /// Downsamples and deletes old blocks until the store is within its limits.
    pub fn maintain(&self, now: i64) -> Result<()> {
        let _guard = self.maintenance.lock();
        let mut result = Ok(());
        loop {
            // After a failure the limits are still enforced, by deleting.
            let action = next_action(&self.read(), &self.options, now, result.is_ok());
            match action {
                None => return result,
                Some(Action::Delete(block)) => self.replace(&[block], None),
                Some(Action::Downsample(sources, tier)) => result = self.downsample(&sources, tier),
            }
        }
    }

    fn downsample(&self, sources: &[Arc<Block>], tier: Tier) -> Result<()> {
        self.check_space()?;
        let mut writer = BlockWriter::create(&self.dir, self.number(), sources[0].start, tier.to)?;
        downsample(sources, tier.to, &mut writer)?;
        let block = writer.commit(sources.iter().map(|block| block.number).collect())?;
        self.replace(sources, Some(block));
        Ok(())
    }

    fn replace(&self, old: &[Arc<Block>], new: Option<Block>) {
        {
            let mut state = self.write();
            state.blocks.retain(|block| !old.iter().any(|old| Arc::ptr_eq(old, block)));
            if let Some(block) = new {
                state.add_block(block);
            }
        }

        for block in old {
            block.delete();
        }
    }
}

fn next_action(state: &State, options: &Options, now: i64, can_write: bool) -> Option<Action> {
    let oldest = state.blocks.first()?;
    if age(state, oldest.end, now) > options.retention {
        return Some(Action::Delete(oldest.clone()));
    }

    let too_large = state.disk_bytes() > options.max_bytes;
    let tiers = [
        (FIVE_MINUTES, options.raw_retention),
        (HOURLY, options.raw_retention.saturating_add(FIVE_MINUTE_RETENTION)),
    ];
    for (tier, retention) in tiers.into_iter().filter(|_| can_write) {
        let Some((sources, end)) = oldest_period(state, tier, now) else { continue };
        if too_large || age(state, end, now) >= retention {
            return Some(Action::Downsample(sources, tier));
        }
    }

    too_large.then(|| Action::Delete(oldest.clone()))
}

/// The blocks of the oldest period that is complete at the tier's finer resolution, and their end.
fn oldest_period(state: &State, tier: Tier, now: i64) -> Option<(Vec<Arc<Block>>, i64)> {
    let mut periods = BTreeMap::<i64, Vec<Arc<Block>>>::new();
    for block in state.blocks.iter().filter(|block| block.resolution == tier.from) {
        periods.entry(block.start.div_euclid(tier.span)).or_default().push(block.clone());
    }

    let (period, blocks) = periods.pop_first()?;
    let end = blocks.iter().map(|block| block.end).max()?;
    (!periods.is_empty() && period < now.div_euclid(tier.span)).then_some((blocks, end))
}

/// The age of a sample counts only time for which the store has later data. A clock that jumps
/// ahead therefore expires nothing.
fn age(state: &State, time: i64, now: i64) -> i64 {
    let periods = state.blocks.iter().map(|block| (block.start, block.end));
    let later = periods.chain(state.head.period()).filter(|(start, _)| *start > time);
    // A block ends up to one scrape or one downsampled interval before the next one starts.
    let recorded: i64 = later.map(|(start, end)| end - start + MINUTE).sum();
    recorded.min(now.saturating_sub(time))
}
