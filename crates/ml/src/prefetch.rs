//! Predicts the blocks that a guest reads next.
//!
//! Candidates are the blocks that continue a sequential run, and those that followed the current
//! block on earlier visits, also in earlier boots. Candidates with the same evidence form a class.
//! The model learns how often each class is then read, whether or not it was fetched, and
//! recommends only the reliable ones. Until it has data, that is sequential read-ahead.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Range;

/// The most blocks of one boot that are worth keeping for the next.
pub const PROFILE_MAX: usize = 8192;

/// The share of a class that must have been read for it to be recommended.
const CONFIDENCE: f64 = 0.78;
const DECAY: f64 = 0.995;
/// A candidate that is not read within this many visits was wrong.
const LIFETIME: usize = 64;
/// Reads of a block within this many visits count as one, and continue a run.
const RECENT: usize = 16;
const READ_AHEAD: u64 = 8;
/// A longer run is a bulk copy, which would dilute the order of the other reads.
const BULK_RUN: u64 = 16;
/// The numbers of earlier visits that are consulted, and of blocks before and after each.
const VISITS: usize = 5;
const CONTEXT: usize = 8;
const FOLLOWERS: usize = 10;
/// Bounds the memory: the model starts over after this many visits, and keeps only its classes.
const HISTORY_MAX: usize = 1 << 18;

/// The evidence for a candidate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Class {
    /// The logarithms of its distance ahead of a run and of that run's length; 0 without a run.
    distance: u32,
    run: u32,
    /// The read reached the end of its block.
    is_at_end: bool,
    /// The earlier visits after which it followed, out of all.
    votes: usize,
    visits: usize,
    /// How closely the blocks before the best of those visits resemble the current ones.
    similarity: usize,
}

#[derive(Clone, Debug, Default)]
struct Block {
    /// The clock at its last visit, unless that was in an earlier boot.
    visited: Option<usize>,
    run: u64,
    reached_end: bool,
    /// Its last positions in the history.
    positions: Vec<usize>,
}

#[derive(Clone, Debug, Default)]
pub struct Prefetcher {
    clock: usize,
    history: Vec<u64>,
    profile: Vec<u64>,
    blocks: HashMap<u64, Block>,
    /// The decayed numbers of correct candidates and of all candidates.
    classes: HashMap<Class, (f64, f64)>,
    /// The candidates that await their outcome, with the clock at their creation.
    pending: HashMap<u64, (usize, Vec<Class>)>,
    expiry: VecDeque<(usize, u64)>,
}

impl Prefetcher {
    /// Learns from the [`Self::profile`] of an earlier boot. Call it before any read.
    pub fn add_profile(&mut self, profile: &[u64]) {
        for block in profile.iter().take(PROFILE_MAX) {
            self.remember(*block);
        }
    }

    /// The order of the first blocks that were read, without bulk copies.
    pub fn profile(&self) -> &[u64] {
        &self.profile
    }

    /// Learns from a read, and returns the blocks to fetch, the most urgent first. `is_at_end` says
    /// whether the read reached the last quarter of its last block. `is_wanted` excludes blocks
    /// that are cached or hold no data.
    pub fn observe(
        &mut self,
        blocks: Range<u64>,
        is_at_end: bool,
        is_wanted: impl Fn(u64) -> bool,
    ) -> Vec<u64> {
        let (mut is_new, last) = (false, blocks.end.saturating_sub(1));
        for block in blocks {
            is_new = self.visit(block);
        }
        let Some(entry) = self.blocks.get_mut(&last) else { return Vec::new() };
        let is_first_at_end = is_at_end && !entry.reached_end;
        entry.reached_end |= is_at_end;
        if !is_new && !is_first_at_end {
            return Vec::new();
        }
        let mut candidates = self.candidates(last, is_at_end);
        candidates.retain(|(block, _)| *block != last && is_wanted(*block));
        for (block, class) in &candidates {
            let (_, classes) = self.pending.entry(*block).or_insert_with(|| {
                self.expiry.push_back((self.clock, *block));
                (self.clock, Vec::new())
            });
            if !classes.contains(class) {
                classes.push(*class);
            }
        }
        candidates.retain(|(_, class)| self.confidence(class) >= CONFIDENCE);
        candidates.into_iter().map(|(block, _)| block).collect()
    }

    fn confidence(&self, class: &Class) -> f64 {
        let continues_run = class.distance > 0 && class.run >= 3;
        let repeats_order = class.votes == class.visits && class.similarity >= 3;
        let prior = if continues_run || repeats_order { 0.9 } else { 0.5 };
        let (correct, all) = self.classes.get(class).copied().unwrap_or_default();
        (correct + 2.0 * prior) / (all + 2.0)
    }

    fn recent(&self, block: u64) -> Option<&Block> {
        let is_recent = |entry: &&Block| entry.visited.is_some_and(|at| self.clock - at < RECENT);
        self.blocks.get(&block).filter(is_recent)
    }

    /// Returns whether this is a new visit.
    fn visit(&mut self, block: u64) -> bool {
        if self.recent(block).is_some() {
            return false;
        }
        if self.clock == HISTORY_MAX {
            let (classes, profile) = (self.classes.clone(), self.profile.clone());
            *self = Self { profile, classes, ..Self::default() };
        }
        self.clock += 1;
        self.resolve(block, true);
        while let Some((created, expired)) = self.expiry.front().copied()
            && created + LIFETIME < self.clock
        {
            self.expiry.pop_front();
            if self.pending.get(&expired).is_some_and(|(time, _)| *time == created) {
                self.resolve(expired, false);
            }
        }
        let before = block.checked_sub(1).and_then(|before| self.recent(before));
        let run = before.map_or(0, |before| before.run + 1);
        let entry = self.blocks.entry(block).or_default();
        (entry.visited, entry.run, entry.reached_end) = (Some(self.clock), run, false);
        if run < BULK_RUN {
            self.remember(block);
            if self.profile.len() < PROFILE_MAX {
                self.profile.push(block);
            }
        }
        true
    }

    fn remember(&mut self, block: u64) {
        let positions = &mut self.blocks.entry(block).or_default().positions;
        if positions.len() > VISITS {
            positions.remove(0);
        }
        positions.push(self.history.len());
        self.history.push(block);
    }

    fn resolve(&mut self, block: u64, was_read: bool) {
        for class in self.pending.remove(&block).unwrap_or_default().1 {
            let (correct, all) = self.classes.entry(class).or_default();
            *correct = *correct * DECAY + f64::from(u8::from(was_read));
            *all = *all * DECAY + 1.0;
        }
    }

    fn candidates(&self, block: u64, is_at_end: bool) -> Vec<(u64, Class)> {
        let Some(entry) = self.blocks.get(&block) else { return Vec::new() };
        let earlier = match entry.positions.split_last() {
            Some((_, earlier)) if entry.run < BULK_RUN => earlier,
            _ => &[],
        };
        let plain = Class { visits: earlier.len(), ..Class::default() };
        // Each candidate's smallest number of steps from here, and its class.
        let mut found: BTreeMap<u64, (usize, Class)> = BTreeMap::new();
        for ahead in 1..=READ_AHEAD.min(entry.run + 1) {
            let (distance, run) = (ahead.ilog2() + 1, (entry.run + 1).ilog2().min(5));
            let class = Class { distance, run, is_at_end, ..plain };
            found.insert(block.saturating_add(ahead), (ahead as usize, class));
        }
        let before = |position: usize| &self.history[position.saturating_sub(CONTEXT)..position];
        let context = before(entry.positions.last().copied().unwrap_or(0));
        for position in earlier {
            let shared = before(*position).iter().filter(|it| context.contains(it)).count();
            let followers = &self.history[position + 1..];
            for (steps, follower) in followers.iter().take(FOLLOWERS).enumerate() {
                let (nearest, class) = found.entry(*follower).or_insert((steps, plain));
                *nearest = steps.min(*nearest);
                class.votes += 1;
                class.similarity = class.similarity.max(shared.div_ceil(2));
            }
        }
        let mut found: Vec<_> = found.into_iter().collect();
        found.sort_by_key(|(_, (steps, _))| *steps);
        found.into_iter().map(|(candidate, (_, class))| (candidate, class)).collect()
    }
}
