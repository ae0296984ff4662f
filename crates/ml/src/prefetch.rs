//! Predicts the blocks that a guest reads next.
//!
//! Candidates are the neighbours of the current block, and the blocks that followed it on earlier
//! visits, also in earlier boots. A classifier learns from every candidate, fetched or not, whether
//! it is then read. Until it has data, it trusts only sequential runs and exact repetitions.

mod classifier;
mod features;
mod history;

use std::collections::{HashMap, VecDeque};
use std::ops::Range;

use classifier::{Classifier, Features};
use features::CurrentRead;
use history::History;

/// The unit of prefetching, in bytes.
pub const BLOCK_SIZE: u64 = 256 << 10;
/// The most entries of one boot that are worth keeping for the next.
pub const PROFILE_MAX: usize = 16_384;

/// A candidate that is not read within this many visits of blocks was wrong.
const LIFETIME: usize = 96;
/// The number of sequential streams that are followed.
const STREAMS: usize = 8;
/// The outcomes of less probable candidates say little about a block or the workload.
const PLAUSIBLE: f64 = 0.3;

/// A block from its first proposal until the end of its lifetime.
#[derive(Clone, Debug)]
struct Candidate {
    block: u64,
    created: usize,
    proposals: usize,
    /// Its most probable proposal, which decides whether it is fetched. Only this one is learned
    /// from, because its proposals are far from independent.
    features: Features,
    probability: f64,
    is_recommended: bool,
    was_read: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Prefetcher {
    history: History,
    classifier: Classifier,
    /// The oldest first.
    candidates: VecDeque<Candidate>,
    /// The number of candidates that have left the queue.
    expired: usize,
    /// The serial number of the candidate of each block that has not been read yet.
    unread: HashMap<u64, usize>,
    /// Whether each of the last eight blocks that had to be loaded was a plausible candidate.
    foreseen: u8,
    /// The bytes of each stream, the latest first.
    streams: VecDeque<Range<u64>>,
}

impl Prefetcher {
    /// Learns from the [`Self::profile`] of an earlier boot. Call it before any read.
    pub fn add_profile(&mut self, profile: &[u64]) {
        self.history.add_profile(profile);
    }

    /// The order of the first reads, without bulk copies.
    pub fn profile(&self) -> &[u64] {
        self.history.profile()
    }

    /// Learns from a read, and returns the blocks to fetch, the most urgent first. `is_wanted`
    /// excludes blocks that are cached or hold no data.
    pub fn observe(&mut self, bytes: Range<u64>, is_wanted: impl Fn(u64) -> bool) -> Vec<u64> {
        if bytes.is_empty() {
            return Vec::new();
        }

        let stream = self.extend_stream(&bytes);
        let last = bytes.end - 1;
        let mut is_new = false;
        for block in bytes.start / BLOCK_SIZE..=last / BLOCK_SIZE {
            self.confirm(block);
            is_new = self.history.visit(last.min(block * BLOCK_SIZE + (BLOCK_SIZE - 1)));
        }
        self.learn_from_expired();
        if !is_new {
            return Vec::new();
        }

        let (known, found) = self.history.candidates(last, is_wanted);
        let read = CurrentRead { bytes, stream, known, foreseen: self.foreseen };
        let mut recommended = Vec::new();
        for (block, evidence) in found {
            let earlier = self
                .unread_candidate(block)
                .map(|candidate| (candidate.proposals, candidate.probability));
            let features = read.describe(&self.history, block, &evidence, earlier);
            if self.propose(block, features) {
                recommended.push((evidence.steps, block));
            }
        }

        recommended.sort_unstable();
        recommended.into_iter().map(|(_, block)| block).collect()
    }

    /// Returns the length of the stream that a read belongs to.
    fn extend_stream(&mut self, bytes: &Range<u64>) -> u64 {
        let continued = self.streams.iter().position(|stream| stream.end == bytes.start);
        let stream = continued.and_then(|index| self.streams.remove(index));
        let start = stream.map_or(bytes.start, |stream| stream.start);

        self.streams.truncate(STREAMS - 1);
        self.streams.push_front(start..bytes.end);
        bytes.end - start
    }

    fn unread_candidate(&mut self, block: u64) -> Option<&mut Candidate> {
        self.candidates.get_mut(self.unread.get(&block)? - self.expired)
    }

    /// Notes that a block is read.
    fn confirm(&mut self, block: u64) {
        if let Some(candidate) = self.unread_candidate(block) {
            candidate.was_read = true;
            let is_plausible = candidate.probability > PLAUSIBLE;
            self.foreseen = self.foreseen << 1 | u8::from(is_plausible);
            self.unread.remove(&block);
        } else if self.history.age(block).is_none_or(|age| age > LIFETIME) {
            self.foreseen <<= 1;
        }
    }

    /// Returns whether the block is to be fetched.
    fn propose(&mut self, block: u64, features: Features) -> bool {
        let probability = self.classifier.probability(&features);
        let is_recommended = probability >= self.classifier.threshold();

        if let Some(candidate) = self.unread_candidate(block) {
            candidate.proposals += 1;
            candidate.is_recommended |= is_recommended;
            if probability > candidate.probability {
                candidate.features = features;
                candidate.probability = probability;
            }
        } else {
            self.unread.insert(block, self.expired + self.candidates.len());
            self.candidates.push_back(Candidate {
                block,
                created: self.history.clock(),
                proposals: 1,
                features,
                probability,
                is_recommended,
                was_read: false,
            });
        }
        is_recommended
    }

    /// Correct candidates also wait for the end of their lifetime. If they were learned from at
    /// once, the classifier would see only successes after each change of the workload.
    fn learn_from_expired(&mut self) {
        let clock = self.history.clock();
        while let Some(candidate) =
            self.candidates.pop_front_if(|oldest| oldest.created + LIFETIME < clock)
        {
            let Candidate { block, was_read, .. } = candidate;
            self.expired += 1;

            self.classifier.learn(&candidate.features, was_read);
            if candidate.is_recommended {
                self.classifier.adjust_threshold(was_read);
            }
            if candidate.probability > PLAUSIBLE {
                self.history.add_outcome(block, was_read);
            }
            if !was_read {
                self.unread.remove(&block);
            }
        }
    }
}
