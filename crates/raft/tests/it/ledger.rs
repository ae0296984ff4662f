//! The test oracle: counting writers, and a ledger of their acknowledged commits. Each transaction
//! advances its writer's record, a counter and a stream together, so a lost, duplicated or partial
//! one is detected.

use std::sync::Arc;

use novacron_raft::RaftStore;
use novacron_store::txn::Append;
use novacron_store::{CommitError, CounterAdd, Precondition, Put, Revision, Store, Txn};
use serde_json::value::RawValue;

const TOTAL: &str = "total";
const STREAM: &str = "events";

/// The last acknowledged and the last requested value of each writer.
#[derive(Debug, Clone)]
pub struct Ledger {
    acknowledged: Vec<u64>,
    requested: Vec<u64>,
    /// By how much a restored store's revision is ahead of what was written.
    pub revision_offset: u64,
}

/// Raises the record of `writer` to `n`.
pub fn set_writer(writer: usize, n: u64) -> Txn {
    let padding = "x".repeat(usize::try_from(n * 37 % 700).expect("fits"));
    let json = |text: String| RawValue::from_string(text).expect("is JSON");
    let put = Put {
        key: format!("writer/{writer}").into(),
        value: json(format!("{{\"n\":{n},\"padding\":\"{padding}\"}}")),
        index: vec![("parity".to_owned(), (n % 2).to_string())],
    };
    let append = Append { stream: STREAM.to_owned(), value: json(n.to_string()), keep: 10 };
    let add = CounterAdd { name: TOTAL.to_owned(), delta: 1, min: None, max: None };
    Txn { puts: vec![put], counters: vec![add], appends: vec![append], ..Txn::new() }
}

impl Ledger {
    pub fn new(writers: usize) -> Self {
        Self { acknowledged: vec![0; writers], requested: vec![0; writers], revision_offset: 0 }
    }

    pub fn writers(&self) -> usize {
        self.requested.len()
    }

    pub fn requested(&mut self, writer: usize, n: u64) {
        self.requested[writer] = n;
    }

    pub fn acknowledged(&mut self, writer: usize, n: u64) {
        self.acknowledged[writer] = n;
    }

    /// Runs all writers concurrently, each until it has made `count` commits or is rejected.
    pub async fn write(&mut self, store: &Arc<RaftStore>, count: u64) -> Vec<CommitError> {
        let starts = stored(store, self.writers());
        let writers = starts.into_iter().enumerate().map(|(writer, start)| {
            let store = store.clone();
            tokio::spawn(async move {
                let (mut done, mut last_revision) = (start, written_at(&store, writer));
                while done < start + count {
                    match store
                        .commit(set_writer(writer, done + 1).require(after(writer, last_revision)))
                        .await
                    {
                        Ok(revision) => last_revision = Some(revision),
                        Err(error) => return (done, done + 1, Some(error)),
                    }
                    done += 1;
                }
                (done, done, None)
            })
        });
        let ended = futures::future::join_all(writers).await;
        let mut errors = Vec::new();
        for (writer, ended) in ended.into_iter().enumerate() {
            let (acknowledged, requested, error) = ended.expect("no panic");
            self.acknowledged[writer] = self.acknowledged[writer].max(acknowledged);
            self.requested[writer] = self.requested[writer].max(requested);
            errors.extend(error);
        }
        errors
    }

    /// Checks that the store has every acknowledged commit, none that was not requested, and no
    /// partial one.
    pub fn check(&self, store: &RaftStore) -> Result<(), String> {
        let stored = stored(store, self.writers());
        for (writer, n) in stored.iter().enumerate() {
            let (least, most) = (self.acknowledged[writer], self.requested[writer]);
            if !(least..=most).contains(n) {
                return Err(format!("writer {writer}: {n} is stored, {least} was acknowledged"));
            }
        }
        let state = store.snapshot();
        let sum: u64 = stored.iter().sum();
        let written = state.revision() - self.revision_offset;
        let seen = (state.counter(TOTAL).cast_unsigned(), state.stream_next(STREAM) - 1, written);
        if seen != (sum, sum, sum) {
            return Err(format!("{sum} were stored; counter, stream and revision say {seen:?}"));
        }
        Ok(())
    }
}

/// Requires that nothing was written since, so that a commit with an unknown outcome that lands
/// late cannot be duplicated by its retry.
fn after(writer: usize, last_revision: Option<Revision>) -> Precondition {
    let key = format!("writer/{writer}").into();
    match last_revision {
        None => Precondition::Absent(key),
        Some(last_revision) => Precondition::At(key, last_revision),
    }
}

fn written_at(store: &RaftStore, writer: usize) -> Option<Revision> {
    Some(store.snapshot().get(&format!("writer/{writer}"))?.revision)
}

/// The value of each writer's record.
fn stored(store: &RaftStore, writers: usize) -> Vec<u64> {
    let state = store.snapshot();
    let n = |writer| {
        let record = state.get(&format!("writer/{writer}"))?;
        serde_json::from_str::<serde_json::Value>(record.value.get()).ok()?["n"].as_u64()
    };
    (0..writers).map(|writer| n(writer).unwrap_or(0)).collect()
}
