//! The hub: keeps the recent history of applied transactions and wakes watches.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::Revision;
use crate::key::Key;
use crate::snapshot::Record;
use crate::state::StreamEntry;
use crate::topics::{Notifiers, Topic, TopicSet};
use crate::watch::{Change, Compacted, Selection, Watch};

/// How many transactions are kept for watches that start in the past or fall behind.
const HISTORY: usize = 4096;

/// Approximate limit on the bytes of records and stream entries written by the retained
/// transactions.
const HISTORY_BYTES: usize = 4 << 20;

/// Limit on the total number of records in the objects those transactions touched. Unwritten
/// records share their content with the state, so they are limited by count: an object may have one
/// record for each of a thousand nodes, all writing at once.
const HISTORY_RECORDS: usize = 1 << 20;

/// All watches are woken whenever this fraction of a history limit has been written, so that those
/// without changes do not fall behind the history.
const CATCH_UP_FRACTION: usize = 8;

/// Approximate memory that a transaction, record or stream entry takes in addition to its value.
const OVERHEAD_BYTES: usize = 128;

/// The revision and changes of one transaction.
#[derive(Debug, Clone)]
pub struct AppliedTxn {
    pub revision: Revision,
    pub objects: Vec<ObjectChange>,
    /// (stream, entry)
    pub entries: Vec<(String, StreamEntry)>,
}

/// The change that one transaction made to one object.
#[derive(Debug, Clone)]
pub struct ObjectChange {
    pub key: Key,
    /// The object's records after the transaction; empty if the object was deleted.
    pub records: Arc<[Record]>,
    /// Index rows of the records that were replaced or deleted.
    pub removed_rows: Vec<(String, String)>,
}

/// Recent history plus the head that watches wait on.
#[derive(Debug)]
pub struct Hub {
    history: Mutex<History>,
    head: watch::Sender<Head>,
    pub(crate) notifiers: Notifiers,
}

/// The latest published revision, which watches wait on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Head {
    pub(crate) revision: Revision,
    pub(crate) closed: bool,
}

#[derive(Debug)]
struct History {
    /// Watches may start from this revision on.
    oldest: Revision,
    txns: VecDeque<Retained>,
    bytes: usize,
    records: usize,
    since_catch_up: Written,
}

/// A transaction in the history, with what is needed to skip or drop it without reading it.
#[derive(Debug)]
struct Retained {
    txn: Arc<AppliedTxn>,
    revision: Revision,
    topics: TopicSet,
    bytes: usize,
    records: usize,
}

impl Retained {
    fn new(txn: AppliedTxn) -> Self {
        Self {
            revision: txn.revision,
            topics: TopicSet::affected_by(&txn),
            bytes: txn.bytes(),
            records: txn.objects.iter().map(|change| change.records.len()).sum(),
            txn: Arc::new(txn),
        }
    }
}

#[derive(Debug, Default)]
struct Written {
    txns: usize,
    bytes: usize,
    records: usize,
}

impl History {
    fn new(oldest: Revision) -> Self {
        let since_catch_up = Written::default();
        Self { oldest, txns: VecDeque::new(), bytes: 0, records: 0, since_catch_up }
    }

    fn push(&mut self, applied: Retained) {
        let Retained { bytes, records, .. } = applied;
        self.bytes += bytes;
        self.records += records;
        self.since_catch_up.txns += 1;
        self.since_catch_up.bytes += bytes;
        self.since_catch_up.records += records;
        self.txns.push_back(applied);

        while self.is_too_long() {
            let Some(dropped) = self.txns.pop_front() else { break };
            self.bytes -= dropped.bytes;
            self.records -= dropped.records;
            self.oldest = dropped.revision;
        }
    }

    /// Whether all watches should be woken now. Starts a new count if so.
    fn take_catch_up(&mut self) -> bool {
        let Written { txns, bytes, records } = self.since_catch_up;
        let is_due = txns >= HISTORY / CATCH_UP_FRACTION
            || bytes >= HISTORY_BYTES / CATCH_UP_FRACTION
            || records >= HISTORY_RECORDS / CATCH_UP_FRACTION;
        if is_due {
            self.since_catch_up = Written::default();
        }
        is_due
    }

    fn is_too_long(&self) -> bool {
        let is_too_large = self.bytes > HISTORY_BYTES || self.records > HISTORY_RECORDS;
        self.txns.len() > HISTORY || (is_too_large && self.txns.len() > 1)
    }
}

impl AppliedTxn {
    /// Approximate number of bytes that the transaction wrote.
    fn bytes(&self) -> usize {
        let mut bytes = OVERHEAD_BYTES;

        for change in &self.objects {
            // An object's newest records count as written. Do not compare with `self.revision`: a
            // worker applies several transactions as one patch.
            let newest = change.records.iter().map(|record| record.revision).max();
            for record in change.records.iter().filter(|record| Some(record.revision) == newest) {
                bytes += record.value.get().len() + OVERHEAD_BYTES;
            }
        }

        for (_, entry) in &self.entries {
            bytes += entry.value.get().len() + OVERHEAD_BYTES;
        }
        bytes
    }
}

impl Hub {
    /// A hub whose history starts at `revision`.
    pub fn new(revision: Revision) -> Arc<Self> {
        let head = watch::Sender::new(Head { revision, closed: false });
        Arc::new(Self {
            history: Mutex::new(History::new(revision)),
            head,
            notifiers: Notifiers::new(),
        })
    }

    /// Publishes a batch of applied transactions. Revisions must increase.
    pub fn publish(&self, txns: impl IntoIterator<Item = AppliedTxn>) {
        let txns: Vec<Retained> = txns.into_iter().map(Retained::new).collect();
        let Some(newest) = txns.last().map(|txn| txn.revision) else { return };

        let mut affected = TopicSet::default();
        let mut history = self.lock();
        for txn in txns {
            affected.merge(&txn.topics);
            history.push(txn);
        }
        let catch_up = history.take_catch_up();
        drop(history);

        // A woken watch reads the head, so the head changes first.
        self.head.send_modify(|head| head.revision = newest);
        if catch_up {
            self.notifiers.notify_all();
        } else {
            self.notifiers.notify(&affected);
        }
    }

    /// Discards all history, because the whole state was replaced at `revision`.
    pub fn reset(&self, revision: Revision) {
        *self.lock() = History::new(revision);
        self.head.send_modify(|head| head.revision = revision);
        self.notifiers.notify_all();
    }

    /// Waits until `revision` is published. Returns `false` if the hub is closed first.
    pub async fn reached(&self, revision: Revision) -> bool {
        let mut head = self.head.subscribe();
        let result = head.wait_for(|head| head.revision >= revision || head.closed).await;
        result.is_ok_and(|head| head.revision >= revision)
    }

    /// Closes all watches after they have delivered the changes already published.
    pub fn close(&self) {
        self.head.send_modify(|head| head.closed = true);
        self.notifiers.notify_all();
    }

    pub fn watch(self: &Arc<Self>, selection: Selection, from: Revision) -> Watch {
        Watch::new(self.clone(), selection, from, self.head.subscribe())
    }

    /// Changes of `selection` with revisions in `(after, upto]`.
    pub(crate) fn since(
        &self,
        after: Revision,
        upto: Revision,
        selection: &Selection,
    ) -> Result<Vec<Change>, Compacted> {
        let topic = Topic::of_selection(selection);
        let txns: Vec<Arc<AppliedTxn>> = {
            let history = self.lock();
            if after < history.oldest {
                return Err(Compacted { oldest: history.oldest });
            }

            let start = history.txns.partition_point(|txn| txn.revision <= after);
            let end = history.txns.partition_point(|txn| txn.revision <= upto.max(after));
            let relevant = history.txns.range(start..end).filter(|txn| txn.topics.contains(topic));
            relevant.map(|retained| retained.txn.clone()).collect()
        };

        // The lock is released by now, so that a watch that is far behind delays no commit.
        Ok(txns.iter().flat_map(|txn| selected_changes(txn, selection)).collect())
    }

    fn lock(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }
}

/// The changes of one transaction that a watch of `selection` delivers.
fn selected_changes(applied: &AppliedTxn, selection: &Selection) -> Vec<Change> {
    let revision = applied.revision;
    let objects = applied.objects.iter();

    match selection {
        Selection::Stream(stream) => {
            let entries = applied.entries.iter().filter(|(name, _)| name == stream);
            entries.map(|(_, entry)| Change::Entry { revision, entry: entry.clone() }).collect()
        }
        Selection::Prefix(prefix) => {
            let in_prefix = objects.filter(|change| change.key.as_str().starts_with(prefix));
            in_prefix.map(|change| object_change(revision, change)).collect()
        }
        Selection::Index { prefix, name, value } => {
            let in_prefix = objects.filter(|change| change.key.as_str().starts_with(prefix));
            in_prefix.filter_map(|change| index_change(revision, change, name, value)).collect()
        }
    }
}

/// The change for a watch of an index row. An object that has lost the row counts as removed.
fn index_change(
    revision: Revision,
    change: &ObjectChange,
    name: &str,
    value: &str,
) -> Option<Change> {
    let has_row = |rows: &[(String, String)]| {
        rows.iter().any(|(row_name, row_value)| row_name == name && row_value == value)
    };

    if change.records.iter().any(|record| has_row(&record.index)) {
        Some(object_change(revision, change))
    } else if has_row(&change.removed_rows) {
        Some(Change::Removed { revision, key: change.key.clone() })
    } else {
        None
    }
}

fn object_change(revision: Revision, change: &ObjectChange) -> Change {
    let key = change.key.clone();
    if change.records.is_empty() {
        return Change::Removed { revision, key };
    }
    Change::Updated { revision, key, records: change.records.clone() }
}
