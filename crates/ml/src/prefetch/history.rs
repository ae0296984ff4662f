//! The order in which blocks were read, and the candidates that follow from it.
//!
//! Visits are looked up by block, and by the segment of 8 KiB in which a read ended. The segment
//! distinguishes the files that share a block.

use std::collections::{BTreeMap, HashMap};

use super::{BLOCK_SIZE, PROFILE_MAX};

const SEGMENT_SIZE: u64 = BLOCK_SIZE / 32;
/// Reads of a block within this many visits count as one, and continue a run.
const RECENT: usize = 64;
pub(super) const READ_AHEAD: u64 = 8;
/// A longer run is a bulk copy, which would dilute the order of the other reads.
pub(super) const BULK_RUN: u64 = 16;
/// The numbers of earlier visits that are consulted, and of blocks before and after each.
const VISITS: usize = 8;
const CONTEXT: usize = 24;
const FOLLOWERS: usize = 8;
/// Bounds the memory: the history restarts when it knows this many visits, blocks or segments.
const ENTRIES_MAX: usize = 1 << 18;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Block {
    /// The clock at its last visit, unless that was in an earlier boot.
    visited: Option<usize>,
    /// The segments that the last visit has read, one bit each.
    segments: u32,
    pub visits: usize,
    /// The number of consecutive blocks that were read before it.
    pub run: u64,
    /// Whether it was read when it was last predicted: up to three bits after a leading 1.
    pub outcomes: u8,
}

/// A set of earlier visits.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Visits {
    /// One bit for each, the latest lowest.
    pub mask: u32,
    /// Recent and similar visits weigh more.
    pub weight: f64,
    /// How closely the blocks before the most similar visit resemble the current ones, from 0 to 8.
    pub similarity: usize,
}

/// The earlier visits of the current segment and block, or those that a candidate followed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Evidence {
    pub segment: Visits,
    pub block: Visits,
    /// The fewest visits from here to the candidate.
    pub steps: usize,
}

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// Counts the visits of blocks.
    clock: usize,
    /// The visited blocks, without bulk copies.
    order: Vec<u64>,
    boot_start: usize,
    profile: Vec<u64>,
    blocks: HashMap<u64, Block>,
    /// The lengths of `order` at the last visits.
    by_block: HashMap<u64, Vec<u32>>,
    by_segment: HashMap<u64, Vec<u32>>,
}

impl Visits {
    pub fn count(&self) -> usize {
        self.mask.count_ones() as usize
    }

    fn add(&mut self, visit: &Self) {
        if self.mask & visit.mask == 0 {
            self.mask |= visit.mask;
            self.weight += visit.weight;
            self.similarity = self.similarity.max(visit.similarity);
        }
    }
}

fn remember(positions: &mut Vec<u32>, position: usize) {
    if positions.len() > VISITS {
        positions.remove(0);
    }
    positions.push(position as u32);
}

impl History {
    pub fn add_profile(&mut self, profile: &[u64]) {
        for segment in profile.iter().take(PROFILE_MAX) {
            self.visit(segment.saturating_mul(SEGMENT_SIZE));
        }

        for block in self.blocks.values_mut() {
            block.visited = None;
        }
        self.profile.clear();
        self.boot_start = self.order.len();
    }

    /// The first segments of this boot.
    pub fn profile(&self) -> &[u64] {
        &self.profile
    }

    pub fn clock(&self) -> usize {
        self.clock
    }

    pub fn block(&self, block: u64) -> Block {
        self.blocks.get(&block).copied().unwrap_or_default()
    }

    /// The number of visits since the last one of this block.
    pub fn age(&self, block: u64) -> Option<usize> {
        Some(self.clock - self.block(block).visited?)
    }

    pub fn is_recent(&self, block: u64) -> bool {
        self.age(block).is_some_and(|age| age < RECENT)
    }

    pub fn add_outcome(&mut self, block: u64, was_read: bool) {
        if let Some(Block { outcomes, .. }) = self.blocks.get_mut(&block) {
            let kept = if *outcomes >= 0b1000 { *outcomes & 0b11 | 0b100 } else { *outcomes };
            *outcomes = kept.max(1) << 1 | u8::from(was_read);
        }
    }

    /// Records a read of the byte at `offset`. Returns whether it is a new visit of its segment.
    pub fn visit(&mut self, offset: u64) -> bool {
        let block = offset / BLOCK_SIZE;
        let segment = offset / SEGMENT_SIZE;
        if !self.is_recent(block) {
            self.start_visit(block);
        }

        let entry = self.blocks.entry(block).or_default();
        let bit = 1 << (offset % BLOCK_SIZE / SEGMENT_SIZE);
        let is_new = entry.segments & bit == 0;
        entry.segments |= bit;

        if is_new && entry.run < BULK_RUN {
            remember(self.by_segment.entry(segment).or_default(), self.order.len());
            if self.profile.len() < PROFILE_MAX {
                self.profile.push(segment);
            }
        }
        is_new
    }

    fn start_visit(&mut self, block: u64) {
        if self.order.len().max(self.blocks.len()).max(self.by_segment.len()) >= ENTRIES_MAX {
            let profile = std::mem::take(&mut self.profile);
            *self = Self { clock: self.clock, profile, ..Self::default() };
        }

        self.clock += 1;
        let before = block.checked_sub(1).filter(|before| self.is_recent(*before));
        let run = before.map_or(0, |before| self.block(before).run + 1);
        let entry = self.blocks.entry(block).or_default();
        entry.visited = Some(self.clock);
        entry.run = run;
        entry.segments = 0;
        entry.visits += 1;

        if run < BULK_RUN {
            self.order.push(block);
            remember(self.by_block.entry(block).or_default(), self.order.len());
        }
    }

    /// All earlier visits of the place that was just visited, and the candidates by block.
    pub fn candidates(
        &self,
        offset: u64,
        is_wanted: impl Fn(u64) -> bool,
    ) -> (Evidence, BTreeMap<u64, Evidence>) {
        let block = offset / BLOCK_SIZE;
        let mut all = Evidence::default();
        let run = self.block(block).run;
        let unseen = Evidence { steps: usize::MAX, ..all };
        let ahead = (1..=READ_AHEAD.min(run + 1)).map(|distance| block + distance);
        let mut found: BTreeMap<u64, Evidence> =
            ahead.chain(block.checked_sub(1)).map(|neighbour| (neighbour, unseen)).collect();

        let mut consult = |positions: Option<&Vec<u32>>,
                           visits_of: fn(&mut Evidence) -> &mut Visits| {
            // The last position is that of the current visit.
            for (age, position) in positions.into_iter().flatten().rev().skip(1).enumerate() {
                let visit = self.weigh(age, *position as usize);
                visits_of(&mut all).add(&visit);
                let followers = self.order[*position as usize..].iter().take(FOLLOWERS);
                for (steps, follower) in followers.enumerate() {
                    let evidence = found.entry(*follower).or_insert(unseen);
                    evidence.steps = evidence.steps.min(steps);
                    visits_of(evidence).add(&visit);
                }
            }
        };

        if run < BULK_RUN {
            consult(self.by_segment.get(&(offset / SEGMENT_SIZE)), |evidence| {
                &mut evidence.segment
            });
            consult(self.by_block.get(&block), |evidence| &mut evidence.block);
        }

        found.retain(|candidate, _| *candidate != block && is_wanted(*candidate));
        (all, found)
    }

    fn weigh(&self, age: usize, position: usize) -> Visits {
        let now = &self.order[self.order.len().saturating_sub(CONTEXT).max(self.boot_start)..];
        let then = &self.order[position.saturating_sub(CONTEXT)..position];
        let similarity = now.iter().filter(|block| then.contains(block)).count() * 8 / now.len();
        let weight = 1.6_f64.powi(similarity as i32) * 0.85_f64.powi(age as i32);
        Visits { mask: 1 << age, weight, similarity }
    }
}
