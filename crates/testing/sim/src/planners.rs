//! A minimal control loop that drives `control`'s planners, for tests. The daemon has its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use novacron_agent::Clock;
use novacron_control as control;
use novacron_model::Time;
use novacron_store::{Change, CommitError, Key, Selection, Store};
use tokio::time::sleep;

const PAUSE: Duration = Duration::from_millis(200);

/// Creates the bootstrap objects, then plans until it is dropped.
pub async fn run_planners(store: Arc<dyn Store>, clock: Arc<dyn Clock>) {
    let mut timers: BTreeMap<Key, Time> = BTreeMap::new();
    loop {
        let state = store.snapshot();
        let fresh = control::bootstrap(&state, clock.now(), &mut uuid::Uuid::now_v7);
        if let Some(txn) = fresh.ok().filter(|txn| !txn.is_empty()) {
            let _ = store.commit(txn).await;
        }
        let state = store.snapshot();
        let mut watch = store.watch(Selection::Prefix(String::new()), state.revision());
        let mut queue: BTreeSet<Key> = control::object_keys(&state).into_iter().collect();
        loop {
            let failed = reconcile(&store, &clock, std::mem::take(&mut queue), &mut timers).await;
            queue.extend(failed);
            tokio::select! {
                changes = watch.next() => match changes {
                    None => return,
                    Some(Err(_)) => break,
                    Some(Ok(changes)) => enqueue_changes(&store, &changes, &mut queue),
                },
                () = sleep(PAUSE) => {}
            }
            let now = clock.now();
            let due = timers.iter().filter(|(_, time)| **time <= now);
            queue.extend(due.map(|(key, _)| key.clone()));
            timers.retain(|_, time| *time > now);
        }
    }
}

fn enqueue_changes(store: &Arc<dyn Store>, changes: &[Change], queue: &mut BTreeSet<Key>) {
    let state = store.snapshot();
    for change in changes {
        if let Change::Updated { key, .. } | Change::Removed { key, .. } = change {
            queue.extend(control::related(&state, key));
            queue.insert(key.clone());
        }
    }
}

/// Reconciles each object once; returns the keys to reconcile again.
async fn reconcile(
    store: &Arc<dyn Store>,
    clock: &Arc<dyn Clock>,
    keys: BTreeSet<Key>,
    timers: &mut BTreeMap<Key, Time>,
) -> Vec<Key> {
    let mut again = Vec::new();
    for key in keys {
        let plan = control::plan_object(&store.snapshot(), &key, clock.now());
        if let Some(wake) = plan.wake {
            timers.insert(key.clone(), wake);
        }
        let Some(txn) = plan.txn else { continue };
        match store.commit(txn).await {
            Ok(_) | Err(CommitError::Precondition { .. } | CommitError::Limit { .. }) => {
                again.push(key);
            }
            Err(error) => {
                tracing::warn!(%key, %error, "a plan was not committed");
                again.push(key);
            }
        }
    }
    again
}
