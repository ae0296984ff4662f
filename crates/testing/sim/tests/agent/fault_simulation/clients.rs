//! Store clients that call a random running member. Each write appends its id to a stream, updates
//! its client's record, and may increment or decrement a bounded counter.

use std::sync::Arc;
use std::time::Duration;

use novacron_raft::RaftStore;
use novacron_raft_sim::Rng;
use novacron_store::txn::Append;
use novacron_store::{CommitError, CounterAdd, Put, Snapshot, Store, Txn};
use serde_json::value::{RawValue, to_raw_value};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::oracle::Oracle;
use crate::test_cluster::{InjectedBug, TestCluster};

pub const ORDER: &str = "order";
/// Each client has a record under it.
pub const MARK: &str = "mark/";
/// A counter that may never leave 0 to [`COUNTER_MAX`].
const COUNTER: &str = "bounded";
const COUNTER_MAX: i64 = 3;
const CLIENTS: u64 = 4;
/// More ids than a client needs in one run.
const IDS_PER_CLIENT: u64 = 1_000_000;
/// Request timeout.
const TIMEOUT: Duration = Duration::from_secs(4);

pub fn spawn(
    cluster: &TestCluster,
    oracle: &Arc<Oracle>,
    rng: &mut Rng,
    workload: &mut JoinSet<()>,
) {
    let stale = cluster.injected_bug == Some(InjectedBug::StaleReads);
    for client in 1..=CLIENTS {
        let (network, oracle) = (cluster.network.clone(), oracle.clone());
        let (mut rng, mut id) = (Rng::new(rng.below(u64::MAX)), client * IDS_PER_CLIENT);
        workload.spawn(async move {
            loop {
                let longest = rng.pick(&[10, 10, 1000]);
                sleep(Duration::from_millis(1 + rng.below(longest))).await;
                let Some(store) = network.any(&mut rng) else { continue };
                id += 1 + rng.below(3);
                // A request that times out keeps an unknown outcome.
                let _ = match rng.below(2) {
                    0 => timeout(TIMEOUT, read(&oracle, &store, stale)).await,
                    _ => timeout(TIMEOUT, write(&oracle, &store, id)).await,
                };
            }
        });
    }
}

async fn read(oracle: &Oracle, store: &RaftStore, stale: bool) {
    let invoked = oracle.history().moment();
    if stale || store.catch_up().await {
        let length = usize::try_from(store.snapshot().stream_next(ORDER) - 1).unwrap();
        oracle.history().read(invoked, length);
    }
}

async fn write(oracle: &Oracle, store: &RaftStore, id: u64) {
    let value = to_raw_value(&id).unwrap();
    let append = Append { stream: ORDER.to_owned(), value: value.clone(), keep: u64::MAX };
    let counter_add = CounterAdd {
        name: COUNTER.to_owned(),
        delta: counter_delta(id),
        min: Some(0),
        max: Some(COUNTER_MAX),
    };
    let mark =
        Put { key: format!("{MARK}{}", id / IDS_PER_CLIENT).into(), value, index: Vec::new() };
    let txn =
        Txn { puts: vec![mark], appends: vec![append], counters: vec![counter_add], ..Txn::new() };
    oracle.history().invoke(id);
    match store.commit(txn).await {
        Ok(_) => oracle.history().done(id),
        Err(CommitError::Unknown(_)) => {}
        Err(_) => oracle.history().refused(id),
    }
}

/// The amount that a write adds to the counter.
fn counter_delta(id: u64) -> i64 {
    (id % 3).cast_signed() - 1
}

pub fn id(value: &RawValue) -> u64 {
    value.get().parse().unwrap()
}

/// The ids of all writes.
pub fn order(state: &Snapshot) -> Vec<u64> {
    state.stream(ORDER, 0).map(|entry| id(&entry.value)).collect()
}

/// Checks that the counter was within its limits after every write.
pub fn check_counter(state: &Snapshot) -> Result<(), String> {
    let mut taken = 0;
    for id in order(state) {
        taken += counter_delta(id);
        if !(0..=COUNTER_MAX).contains(&taken) {
            return Err(format!("the counter was {taken} after write {id}"));
        }
    }
    let counted = state.counter(COUNTER);
    if counted == taken { Ok(()) } else { Err(format!("the counter is {counted}, not {taken}")) }
}
