//! The openraft type configuration, and the payload of a log entry.

use std::fmt;
use std::sync::Arc;

use novacron_store::{CommitError, Revision, Txn};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use crate::snapshot::StoredSnapshot;

openraft::declare_raft_types!(
    pub TypeConfig:
        D = Batch,
        R = Outcomes,
        SnapshotData = StoredSnapshot,
);

pub type Entry = openraft::Entry<TypeConfig>;
pub type LogId = openraft::LogId<u64>;
pub type Vote = openraft::Vote<u64>;
pub type Membership = openraft::StoredMembership<u64, openraft::BasicNode>;
pub type SnapshotMeta = openraft::SnapshotMeta<u64, openraft::BasicNode>;
pub type StorageError = openraft::StorageError<u64>;
pub type StorageIOError = openraft::StorageIOError<u64>;
pub type Raft = openraft::Raft<TypeConfig>;

/// The transactions of one log entry, in the order in which they are applied.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Batch {
    pub txns: Arc<[Proposal]>,
}

impl Batch {
    /// The approximate size in the log, in bytes.
    pub fn bytes(&self) -> u64 {
        /// A key and the JSON around a value.
        const OVERHEAD: usize = 96;
        let size = |txn: &Txn| {
            let puts = txn.puts.iter().map(|put| &put.value);
            let values = puts.chain(txn.appends.iter().map(|append| &append.value));
            let written: usize = values.map(|value| value.get().len() + OVERHEAD).sum();
            written + txn.deletes.len() * OVERHEAD
        };
        self.txns.iter().map(|proposal| size(&proposal.txn) as u64).sum::<u64>() + 64
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Batch of {}", self.txns.len())
    }
}

/// The result of each transaction of a batch; empty for entries without transactions.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outcomes(pub Vec<Result<Revision, CommitError>>);

/// A transaction with its serialised form, which the writer's task computes in advance.
pub struct Proposal {
    pub txn: Txn,
    json: Option<Box<RawValue>>,
}

impl Proposal {
    pub fn new(txn: Txn) -> Result<Self, serde_json::Error> {
        let json = Some(serde_json::value::to_raw_value(&txn)?);
        Ok(Self { txn, json })
    }

    /// Size of the stored form in bytes.
    pub fn bytes(&self) -> usize {
        self.json.as_ref().map_or(0, |json| json.get().len())
    }
}

impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match &self.json {
            Some(json) => json.serialize(to),
            None => self.txn.serialize(to),
        }
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(Self { txn: Txn::deserialize(from)?, json: None })
    }
}
