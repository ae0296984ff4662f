//! Immutable views of the store.

use std::sync::Arc;

use novacron_model::monitoring::chain::{ChainEntry, Hash};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::key::Key;
use crate::state::{self, State, StreamEntry};
use crate::{CommitError, Revision, Txn};

/// One stored record.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Record {
    pub key: Key,
    /// JSON.
    pub value: Arc<RawValue>,
    /// The revision of the last write.
    pub revision: Revision,
    pub index: Arc<[(String, String)]>,
}

/// The store at one revision. Cloning is O(1).
#[derive(Debug, Clone)]
pub struct Snapshot {
    state: Arc<State>,
}

impl Snapshot {
    pub fn new(state: Arc<State>) -> Self {
        Self { state }
    }

    pub fn revision(&self) -> Revision {
        self.state.revision()
    }

    pub fn get(&self, key: &str) -> Option<&Record> {
        self.state.records().get(key).map(Arc::as_ref)
    }

    /// Records whose key starts with `prefix`, in key order, beginning at `start` (inclusive).
    pub fn scan<'a>(&'a self, prefix: &str, start: &str) -> impl Iterator<Item = &'a Record> {
        let start = start.max(prefix);
        self.state
            .records()
            .range::<_, str>(state::range_from(start))
            .map(|(_, record)| &**record)
            .take_while(move |record| record.key.as_str().starts_with(prefix))
    }

    /// Decodes a record, if it exists. Fails if this version cannot decode it.
    pub fn read<T: DeserializeOwned>(&self, key: &str) -> novacron_model::Result<Option<T>> {
        self.get(key).map(crate::object::decode).transpose()
    }

    /// All records of the object with this key.
    pub fn object_records(&self, object_key: &str) -> Vec<&Record> {
        self.state.object_records(object_key)
    }

    /// Keys of the objects that have the index row, in order and without duplicates, starting after
    /// the object key `after`.
    pub fn indexed(&self, name: &str, value: &str, after: &str) -> Vec<Key> {
        self.state.indexed(name, value, after)
    }

    /// Lazily iterates the keys of records that have the index row, in order, beginning at `start`.
    pub fn index_keys<'a>(
        &'a self,
        name: &'a str,
        value: &'a str,
        start: &str,
    ) -> impl Iterator<Item = &'a Key> {
        self.state.rows(name, value, start)
    }

    pub fn counter(&self, name: &str) -> i64 {
        self.state.counter(name)
    }

    /// All counters whose name starts with `prefix`, in order.
    pub fn counters<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, i64)> {
        self.state.counters(prefix)
    }

    /// Entries of a stream from sequence number `from` on.
    pub fn stream(&self, name: &str, from: u64) -> impl DoubleEndedIterator<Item = &StreamEntry> {
        self.state.stream(name, from)
    }

    /// Entries of a stream after a sequence number, with the hashes that verify the chain.
    pub fn chain_entries(&self, name: &str, after: u64) -> impl Iterator<Item = ChainEntry> {
        let mut previous_sequence = 0;
        let mut previous_hash = Hash::default();
        let entries = self.stream(name, after).map(move |entry| {
            // The previous hash is unknown if the stream has dropped that entry.
            let follows_previous = previous_sequence + 1 == entry.sequence;
            let former = follows_previous.then_some(previous_hash);

            previous_sequence = entry.sequence;
            previous_hash = entry.hash;
            ChainEntry {
                sequence: entry.sequence,
                former,
                hash: entry.hash,
                entry: entry.value.clone(),
            }
        });

        // The entry `after` itself is read only for its hash.
        entries.skip_while(move |chained| chained.sequence <= after)
    }

    /// The sequence number of a stream's next entry. Entries before the first retained one have
    /// been dropped.
    pub fn stream_next(&self, name: &str) -> u64 {
        self.state.stream_next(name)
    }

    /// Applies a transaction to a private copy of this snapshot, for dry runs.
    pub fn after(&self, txn: &Txn) -> Result<Self, CommitError> {
        let mut state = State::clone(&self.state);
        state.apply(txn)?;
        Ok(Self::new(Arc::new(state)))
    }

    /// The state itself, for implementations that persist it.
    pub fn state(&self) -> &Arc<State> {
        &self.state
    }
}
