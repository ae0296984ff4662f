//! Clients of the store itself, who ask whichever member is there. Each write appends its id to a stream, changes its
//! client's record, and may take or give back one of a few seats.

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
use crate::lab::{Lab, Planted};

pub const ORDER: &str = "order";
/// Each client has a record under it.
pub const MARK: &str = "mark/";
/// A counter that may never leave 0 to [`SEATS_MAX`].
const SEATS: &str = "seats";
const SEATS_MAX: i64 = 3;
const CLIENTS: u64 = 4;
/// More than the ids that a client needs on a day.
const A_LOT: u64 = 1_000_000;
/// How long a client waits for an answer.
const TIMEOUT: Duration = Duration::from_secs(4);

pub fn begin(lab: &Lab, oracle: &Arc<Oracle>, chance: &mut Rng, busy: &mut JoinSet<()>) {
    let stale = lab.planted == Some(Planted::StaleReads);
    for client in 1..=CLIENTS {
        let (board, oracle) = (lab.board.clone(), oracle.clone());
        let (mut chance, mut id) = (Rng::new(chance.below(u64::MAX)), client * A_LOT);
        busy.spawn(async move {
            loop {
                let longest = chance.pick(&[10, 10, 1000]);
                sleep(Duration::from_millis(1 + chance.below(longest))).await;
                let Some(store) = board.any(&mut chance) else { continue };
                id += 1 + chance.below(3);
                // What is not answered stays open.
                let _ = match chance.below(2) {
                    0 => timeout(TIMEOUT, read(&oracle, &store, stale)).await,
                    _ => timeout(TIMEOUT, write(&oracle, &store, id)).await,
                };
            }
        });
    }
}

async fn read(oracle: &Oracle, store: &RaftStore, stale: bool) {
    let asked = oracle.history().moment();
    if stale || store.catch_up().await {
        let length = usize::try_from(store.snapshot().stream_next(ORDER) - 1).unwrap();
        oracle.history().read(asked, length);
    }
}

async fn write(oracle: &Oracle, store: &RaftStore, id: u64) {
    let value = to_raw_value(&id).unwrap();
    let append = Append { stream: ORDER.to_owned(), value: value.clone(), keep: u64::MAX };
    let seat =
        CounterAdd { name: SEATS.to_owned(), delta: seats(id), min: Some(0), max: Some(SEATS_MAX) };
    let mark = Put { key: format!("{MARK}{}", id / A_LOT).into(), value, index: Vec::new() };
    let txn = Txn { puts: vec![mark], appends: vec![append], counters: vec![seat], ..Txn::new() };
    oracle.history().asks(id);
    match store.commit(txn).await {
        Ok(_) => oracle.history().done(id),
        Err(CommitError::Unknown(_)) => {}
        Err(_) => oracle.history().refused(id),
    }
}

/// How many a write takes.
fn seats(id: u64) -> i64 {
    (id % 3).cast_signed() - 1
}

pub fn id(value: &RawValue) -> u64 {
    value.get().parse().unwrap()
}

/// The ids of all writes.
pub fn order(at: &Snapshot) -> Vec<u64> {
    at.stream(ORDER, 0).map(|entry| id(&entry.value)).collect()
}

/// After no write were more seats taken than there are, or fewer than none.
pub fn check_seats(at: &Snapshot) -> Result<(), String> {
    let mut taken = 0;
    for id in order(at) {
        taken += seats(id);
        if !(0..=SEATS_MAX).contains(&taken) {
            return Err(format!("{taken} seats were taken after write {id}"));
        }
    }
    let counted = at.counter(SEATS);
    if counted == taken { Ok(()) } else { Err(format!("{taken} seats count as {counted}")) }
}
