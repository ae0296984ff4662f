//! `Idempotency-Key`: a creation can be replayed by its key for a day, even across restarts,
//! because its record is committed in the same transaction.

use std::collections::BTreeMap;

use novacron_control::Admitted;
use novacron_model::{Error, Seconds, Time};
use novacron_store::{Key, Precondition, Put, Record, Snapshot, Txn};
use serde::{Deserialize, Serialize};
use serde_json::value::to_raw_value;
use uuid::Uuid;

use crate::entropy;
use crate::problem::ApiResult;

const PREFIX: &str = "idempotency/";
const LIFETIME: Seconds = Seconds(24 * 60 * 60);
/// Number of neighbouring records that a new record checks for expiry. Keys are hashes, so every
/// record is checked eventually.
const SWEEP: usize = 16;

/// The idempotency key of a request.
#[derive(Debug, Clone)]
pub struct Claim {
    /// The record's key: made from caller and `Idempotency-Key`.
    key: String,
    /// Hash of the request, salted with the key. The key is not stored, so a password in the
    /// request cannot be guessed from the hash.
    request: String,
}

/// The result of an earlier request with the same key.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Earlier {
    request: String,
    time: Time,
    #[serde(rename = "family")]
    pub object_key: String,
    pub task: Option<Uuid>,
}

impl Claim {
    /// `path` and `body` determine whether a repeated request is the same.
    pub fn new(actor: &str, key: &str, path: &str, body: &serde_json::Value) -> Self {
        Self {
            key: format!("{PREFIX}{}", entropy::sha256_hex(format!("{actor}\n{key}"))),
            request: entropy::sha256_hex(format!("{key}\n{path}\n{body}")),
        }
    }
}

/// Looks up the key's earlier result. Fails if the key was used for a different request.
pub fn earlier(state: &Snapshot, claim: &Claim, now: Time) -> ApiResult<Option<Earlier>> {
    let Some(record) = state.get(&claim.key) else { return Ok(None) };
    let earlier: Earlier = serde_json::from_str(record.value.get())
        .map_err(|error| Error::internal(format!("record {}: {error}", claim.key)))?;
    if earlier.time.plus(LIFETIME) <= now {
        return Ok(None);
    }

    if earlier.request != claim.request {
        let error = Error::invalid("Idempotency-Key", "the key was used for another request");
        return Err(error.hint("use a fresh key for each creation").into());
    }
    Ok(Some(earlier))
}

pub fn record(claim: &Claim, object_key: &str, admitted: &Admitted, now: Time) -> Earlier {
    Earlier {
        request: claim.request.clone(),
        time: now,
        object_key: object_key.to_owned(),
        task: admitted.task,
    }
}

/// Adds the record, and the deletion of expired ones, to the creation's transaction.
pub fn remember(state: &Snapshot, claim: &Claim, record: &Earlier, txn: &mut Txn) -> ApiResult<()> {
    let key = Key::new(&claim.key);

    // Of two concurrent requests with one key, only one may commit.
    txn.preconditions.push(match state.get(&claim.key) {
        None => Precondition::Absent(key.clone()),
        Some(old) => Precondition::At(key.clone(), old.revision),
    });
    let value = to_raw_value(record).map_err(|error| Error::internal(error.to_string()))?;

    let neighbours = state.scan(PREFIX, &claim.key).chain(state.scan(PREFIX, PREFIX)).take(SWEEP);
    let old =
        neighbours.filter(|neighbour| neighbour.key != key && is_expired(neighbour, record.time));
    // The precondition protects a record that is reused concurrently.
    let old: BTreeMap<_, _> = old.map(|old| (old.key.clone(), old.revision)).collect();
    for (key, revision) in old {
        txn.preconditions.push(Precondition::At(key.clone(), revision));
        txn.deletes.push(key);
    }

    txn.puts.push(Put { key, value, index: Vec::new() });
    Ok(())
}

fn is_expired(record: &Record, now: Time) -> bool {
    let earlier: Option<Earlier> = serde_json::from_str(record.value.get()).ok();
    earlier.is_some_and(|earlier| earlier.time.plus(LIFETIME) <= now)
}

#[cfg(test)]
mod tests {
    use novacron_store::{MemStore, Store};

    use super::*;

    const DAY: i64 = 24 * 60 * 60 * 1000;

    async fn create(store: &MemStore, key: &str, time: Time) {
        let (state, claim) = (store.snapshot(), Claim::new("ana", key, "/v1", &"".into()));
        let (object_key, request) = (key.to_owned(), claim.request.clone());
        let record = Earlier { request, time, object_key, task: None };
        let mut txn = Txn::new();
        assert!(remember(&state, &claim, &record, &mut txn).is_ok());
        store.commit(txn).await.unwrap();
    }

    #[tokio::test]
    async fn only_expired_records_are_pruned() {
        let store = MemStore::new();
        for number in 0..100 {
            create(&store, &format!("old {number}"), Time(0)).await;
        }
        // Each new record prunes a few expired ones.
        for number in 0..100 {
            create(&store, &format!("new {number}"), Time(30 * DAY)).await;
        }
        let state = store.snapshot();
        let left: Vec<Earlier> = state
            .scan(PREFIX, PREFIX)
            .map(|record| serde_json::from_str(record.value.get()).unwrap())
            .collect();
        let fresh = left.iter().filter(|record| record.time == Time(30 * DAY)).count();
        assert_eq!((left.len(), fresh), (100, 100));
    }

    #[tokio::test]
    async fn key_is_bound_to_its_request_for_a_day() {
        let store = MemStore::new();
        create(&store, "a", Time(0)).await;
        let (state, claim) = (store.snapshot(), Claim::new("ana", "a", "/v1", &"".into()));
        assert!(matches!(earlier(&state, &claim, Time(DAY - 1)), Ok(Some(_))));
        assert!(matches!(earlier(&state, &claim, Time(DAY)), Ok(None)));
        let other = Claim { request: "other".to_owned(), ..claim };
        assert!(earlier(&state, &other, Time(DAY - 1)).is_err());
        create(&store, "a", Time(2 * DAY)).await;
        assert_eq!(store.snapshot().scan(PREFIX, PREFIX).count(), 1);
    }
}
