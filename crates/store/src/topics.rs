//! Finds the watches that a transaction may affect, so that the cost of a commit does not grow with
//! the number of unrelated watches.
//!
//! A topic is an object kind or an index row. Topics share a fixed number of slots; a collision
//! costs one needless wake-up.

use tokio::sync::Notify;

use crate::hub::AppliedTxn;
use crate::watch::Selection;

/// The number of slots that topics are hashed into; a prime.
const HASHED_SLOTS: usize = 1021;
const WORD_BITS: usize = u64::BITS as usize;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Topic(usize);

impl Topic {
    /// For the selections that every transaction may affect.
    const ANY: Self = Self(HASHED_SLOTS);

    pub(crate) fn of_selection(selection: &Selection) -> Self {
        match selection {
            Selection::Prefix(prefix) => Self::of_kind(prefix),
            Selection::Index { name, value, .. } => Self::of_row(name, value),
            Selection::Stream(_) => Self::ANY,
        }
    }

    fn of_kind(key: &str) -> Self {
        key.split_once('/').map_or(Self::ANY, |(kind, _)| Self::of_row(kind, ""))
    }

    fn of_row(name: &str, value: &str) -> Self {
        let step = |hash: usize, byte: u8| hash.wrapping_mul(31).wrapping_add(byte.into());
        Self(name.bytes().chain(value.bytes()).fold(0, step) % HASHED_SLOTS)
    }
}

/// One bit for each slot.
#[derive(Debug, Clone, Default)]
pub(crate) struct TopicSet([u64; HASHED_SLOTS / WORD_BITS + 1]);

impl TopicSet {
    pub(crate) fn affected_by(txn: &AppliedTxn) -> Self {
        let mut topics = Self::default();
        topics.insert(Topic::ANY);
        for change in &txn.objects {
            topics.insert(Topic::of_kind(change.key.as_str()));
            let rows = change.records.iter().flat_map(|record| record.index.iter());
            for (name, value) in rows.chain(&change.removed_rows) {
                topics.insert(Topic::of_row(name, value));
            }
        }
        topics
    }

    pub(crate) fn contains(&self, Topic(slot): Topic) -> bool {
        self.0[slot / WORD_BITS] & (1 << (slot % WORD_BITS)) != 0
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (own, added) in self.0.iter_mut().zip(other.0) {
            *own |= added;
        }
    }

    fn insert(&mut self, Topic(slot): Topic) {
        self.0[slot / WORD_BITS] |= 1 << (slot % WORD_BITS);
    }
}

/// What the watches of each topic wait on.
#[derive(Debug)]
pub(crate) struct Notifiers(Vec<Notify>);

impl Notifiers {
    pub(crate) fn new() -> Self {
        Self((0..=HASHED_SLOTS).map(|_| Notify::new()).collect())
    }

    pub(crate) fn get(&self, Topic(slot): Topic) -> &Notify {
        &self.0[slot]
    }

    pub(crate) fn notify(&self, topics: &TopicSet) {
        for (notifiers, mut word) in self.0.chunks(WORD_BITS).zip(topics.0) {
            // Visit only the bits that are set: `word & (word - 1)` clears the lowest one.
            while word != 0 {
                notifiers[word.trailing_zeros() as usize].notify_waiters();
                word &= word - 1;
            }
        }
    }

    pub(crate) fn notify_all(&self) {
        self.0.iter().for_each(Notify::notify_waiters);
    }
}
