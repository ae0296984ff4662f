//! `RemoteStore`: the applicable contract tests, and failover between replicas.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use novacron_store::contract::Fixture;
use novacron_store::view::{Committed, NodeView, Patch, ViewBuilder, ViewPolicy, ViewVersion};
use novacron_store::{
    Change, CommitError, MemStore, Precondition, Put, RemoteStore, ReplicaClient, Revision,
    Selection, Snapshot, Store, Txn, ViewServer, Watch,
};
use serde_json::value::RawValue;
use tokio::sync::watch;

const NODE: &str = "w";
const DEADLINE: Duration = Duration::from_mins(1);

/// Every node can read and write all keys except those under `secret/`.
struct PublicPolicy;

struct View;

impl ViewPolicy for PublicPolicy {
    fn rebuild(&self, _state: &Snapshot) {}

    fn apply_changes(&self, _state: &Snapshot, _changes: &[Change]) -> bool {
        true
    }

    fn view_builder(&self, _node: &str, _guests: Vec<String>) -> Box<dyn ViewBuilder> {
        Box::new(View)
    }

    fn check(&self, _state: &Snapshot, node: &str, txn: &Txn) -> Result<Vec<Precondition>, String> {
        match txn.puts.iter().find(|put| put.key.as_str().starts_with("secret/")) {
            Some(put) => Err(format!("{node} may not write {}", put.key)),
            None => Ok(Vec::new()),
        }
    }
}

impl ViewBuilder for View {
    fn build(&mut self, state: &Snapshot) -> NodeView {
        let mut view = NodeView::default();
        for record in
            state.scan("", "").filter(|record| !record.key.as_str().starts_with("secret/"))
        {
            view.add_object(state, record.key.object_key());
        }
        view
    }
}

/// A client that can be switched between replicas or disconnected.
struct FakeClient {
    replicas: Vec<Arc<ViewServer>>,
    /// Index of the connected replica.
    active: watch::Sender<Option<usize>>,
}

impl ReplicaClient for FakeClient {
    fn subscribe(&self, known: ViewVersion) -> BoxFuture<'_, BoxStream<'static, Patch>> {
        async move {
            let mut active = self.active.subscribe();
            let replica = *active.wait_for(Option::is_some).await.expect("the client is alive");
            let patches =
                self.replicas[replica.expect("was waited for")].subscribe(NODE, known, vec![]);
            let cut = async move {
                // Fails only when the client is dropped.
                let _ = active.wait_for(|now| *now != replica).await;
            };
            patches.take_until(cut.boxed()).boxed()
        }
        .boxed()
    }

    fn commit(&self, since: Revision, txn: Txn) -> BoxFuture<'_, Committed> {
        async move {
            let replica = *self.active.borrow();
            match replica {
                Some(replica) => self.replicas[replica].commit(NODE, since, txn).await,
                None => Committed { outcome: Err(CommitError::NoLeader), revision: since },
            }
        }
        .boxed()
    }

    fn commit_timeout(&self) -> BoxFuture<'static, ()> {
        tokio::time::sleep(DEADLINE).boxed()
    }
}

struct Remote {
    full: Arc<MemStore>,
    client: Arc<FakeClient>,
    store: Arc<RemoteStore>,
}

impl Fixture for Remote {
    fn store(&self) -> Arc<dyn Store> {
        self.store.clone()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.store.close();
        async {}.boxed()
    }
}

#[expect(clippy::unused_async, reason = "the contract awaits its stores")]
async fn remote() -> Remote {
    let full = Arc::new(MemStore::new());
    let replicas: Vec<_> =
        (0..2).map(|_| ViewServer::new(full.clone(), Arc::new(PublicPolicy))).collect();
    for replica in replicas.clone() {
        tokio::spawn(async move { replica.run().await });
    }
    let client = Arc::new(FakeClient { replicas, active: watch::Sender::new(Some(0)) });
    let store = RemoteStore::new(client.clone());
    let running = store.clone();
    tokio::spawn(async move { running.run().await });
    Remote { full, client, store }
}

// A partial view has no counters or streams, and may skip overwritten values.
novacron_store::contract_tests! { remote;
    a_put_is_read_back_with_its_revision
    a_delete_removes_the_record_and_its_index_rows
    preconditions_are_all_or_nothing
    a_precondition_that_fails_is_named_by_its_position
    every_commit_has_its_own_rising_revision
    a_refused_transaction_leaves_no_trace
    snapshots_do_not_change
    a_scan_is_in_key_order_and_can_start_anywhere
    object_records_include_all_sections
    index_rows_follow_the_record
    index_pages_continue_after_an_object_key
    index_preconditions_enforce_uniqueness
    a_watch_sees_every_change_in_order
    a_watch_from_an_old_revision_replays_changes
    a_watch_of_a_prefix_sees_nothing_else
    a_watch_of_an_index_sees_objects_enter_and_leave
    a_watch_ends_when_the_store_closes
    deleting_a_missing_key_notifies_no_watch
    concurrent_writes_are_all_applied
    compare_and_set_lets_one_writer_win
}

fn put(key: &str) -> Txn {
    let value = RawValue::from_string("1".to_owned()).expect("is JSON");
    Txn { puts: vec![Put { key: key.into(), value, index: vec![] }], ..Txn::new() }
}

/// Collects changes up to and including `last`.
async fn until(watch: &mut Watch, last: &str) -> Vec<String> {
    let mut received = Vec::new();
    while received.last().is_none_or(|received| received != last) {
        let changes = tokio::time::timeout(DEADLINE, watch.next()).await.expect("no timeout");
        for change in changes.expect("the store is open").expect("nothing is missed") {
            received.push(match change {
                Change::Updated { key, .. } => format!("+{key}"),
                Change::Removed { key, .. } => format!("-{key}"),
                Change::Entry { .. } => unreachable!("there are no streams"),
            });
        }
    }
    received
}

#[tokio::test]
async fn watch_fails_over_to_another_replica_and_gets_missed_deletions() {
    let Remote { full, client, store } = remote().await;
    for key in ["vm/a", "vm/b", "vm/c"] {
        store.commit(put(key)).await.expect("commits");
    }
    let mut watch = store.watch(Selection::Prefix("vm/".to_owned()), store.snapshot().revision());
    client.active.send_replace(None);
    let refused = store.commit(put("vm/x")).await;
    assert_eq!(refused, Err(CommitError::NoLeader), "no replica is reachable");
    full.commit(Txn::new().delete("vm/b")).await.expect("commits");
    full.commit(put("vm/c")).await.expect("commits");
    full.commit(put("vm/d")).await.expect("commits");
    assert!(store.snapshot().get("vm/b").is_some(), "the deletion has not arrived yet");
    client.active.send_replace(Some(1));
    assert_eq!(until(&mut watch, "+vm/d").await, ["-vm/b", "+vm/c", "+vm/d"]);
    let (here, there) = (store.snapshot(), full.snapshot());
    let keys = |state: &Snapshot| state.scan("", "").map(|it| it.key.clone()).collect::<Vec<_>>();
    assert_eq!((here.revision(), keys(&here)), (there.revision(), keys(&there)));
    store.commit(put("vm/e")).await.expect("commits through the other");
    assert_eq!(until(&mut watch, "+vm/e").await, ["+vm/e"]);
}

#[tokio::test]
async fn view_policy_restricts_reads_and_writes() {
    let Remote { full, store, .. } = remote().await;
    full.commit(put("secret/a")).await.expect("commits");
    store.commit(put("vm/a")).await.expect("commits");
    assert!(store.snapshot().get("secret/a").is_none());
    let refused = store.commit(put("secret/a")).await;
    assert_eq!(refused, Err(CommitError::Refused("w may not write secret/a".to_owned())));
    assert_eq!(full.snapshot().get("secret/a").expect("exists").revision, 1);
}
