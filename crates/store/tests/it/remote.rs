//! A store that has a part of another keeps the contract as far as that goes, and bears the loss of whoever
//! feeds it.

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

/// Everybody sees everything but what is called secret, and may write what is not.
struct Open;

struct View;

impl ViewPolicy for Open {
    fn begin(&self, _at: &Snapshot) {}

    fn hear(&self, _at: &Snapshot, _changes: &[Change]) -> bool {
        true
    }

    fn view_builder(&self, _node: &str, _guests: Vec<String>) -> Box<dyn ViewBuilder> {
        Box::new(View)
    }

    fn check(&self, _at: &Snapshot, node: &str, txn: &Txn) -> Result<Vec<Precondition>, String> {
        match txn.puts.iter().find(|put| put.key.as_str().starts_with("secret/")) {
            Some(put) => Err(format!("{node} may not write {}", put.key)),
            None => Ok(Vec::new()),
        }
    }
}

impl ViewBuilder for View {
    fn look(&mut self, at: &Snapshot) -> NodeView {
        let mut sight = NodeView::default();
        for record in at.scan("", "").filter(|record| !record.key.as_str().starts_with("secret/")) {
            sight.add_object(at, record.key.object_key());
        }
        sight
    }
}

/// The way to one copy after the other; none while it is cut.
struct Line {
    copies: Vec<Arc<ViewServer>>,
    /// Which copy answers.
    at: watch::Sender<Option<usize>>,
}

impl ReplicaClient for Line {
    fn follow(&self, known: ViewVersion) -> BoxFuture<'_, BoxStream<'static, Patch>> {
        async move {
            let mut at = self.at.subscribe();
            let copy = *at.wait_for(Option::is_some).await.expect("the line is there");
            let patches = self.copies[copy.expect("was waited for")].follow(NODE, known, vec![]);
            let cut = async move {
                // The sender goes with the line.
                let _ = at.wait_for(|now| *now != copy).await;
            };
            patches.take_until(cut.boxed()).boxed()
        }
        .boxed()
    }

    fn commit(&self, since: Revision, txn: Txn) -> BoxFuture<'_, Committed> {
        async move {
            let copy = *self.at.borrow();
            match copy {
                Some(copy) => self.copies[copy].commit(NODE, since, txn).await,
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
    whole: Arc<MemStore>,
    line: Arc<Line>,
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
    let whole = Arc::new(MemStore::new());
    let copies: Vec<_> = (0..2).map(|_| ViewServer::new(whole.clone(), Arc::new(Open))).collect();
    for copy in copies.clone() {
        tokio::spawn(async move { copy.run().await });
    }
    let line = Arc::new(Line { copies, at: watch::Sender::new(Some(0)) });
    let store = RemoteStore::new(line.clone());
    let running = store.clone();
    tokio::spawn(async move { running.run().await });
    Remote { whole, line, store }
}

// There are no counters, no streams, and no history of what was overwritten on its way.
novacron_store::contract_tests! { remote;
    a_put_is_read_back_with_its_revision
    a_delete_takes_the_record_and_its_index_rows
    preconditions_are_all_or_nothing
    a_precondition_that_fails_is_named_by_its_position
    every_commit_has_its_own_rising_revision
    a_refused_transaction_leaves_no_trace
    snapshots_do_not_change
    a_scan_is_in_key_order_and_can_start_anywhere
    a_family_is_one_object_with_its_sections
    index_rows_follow_the_record
    index_pages_continue_after_a_family
    a_taken_index_row_keeps_others_out
    a_watch_sees_every_change_in_order
    a_watch_from_the_past_sees_what_was_missed
    a_watch_of_a_prefix_sees_nothing_else
    a_watch_of_an_index_sees_objects_enter_and_leave
    a_watch_ends_when_the_store_closes
    deleting_what_is_not_there_tells_nobody
    many_writers_lose_nothing
    compare_and_set_lets_one_writer_win
}

fn put(key: &str) -> Txn {
    let value = RawValue::from_string("1".to_owned()).expect("is JSON");
    Txn { puts: vec![Put { key: key.into(), value, index: vec![] }], ..Txn::new() }
}

/// What a watch says until something of this name comes.
async fn until(watch: &mut Watch, last: &str) -> Vec<String> {
    let mut heard = Vec::new();
    while heard.last().is_none_or(|heard| heard != last) {
        let changes = tokio::time::timeout(DEADLINE, watch.next()).await.expect("comes in time");
        for change in changes.expect("the store is open").expect("nothing is missed") {
            heard.push(match change {
                Change::Family { family, .. } => format!("+{family}"),
                Change::Gone { family, .. } => format!("-{family}"),
                Change::Entry { .. } => unreachable!("there are no streams"),
            });
        }
    }
    heard
}

#[tokio::test]
async fn a_watch_goes_on_with_another_copy_and_hears_what_is_gone() {
    let Remote { whole, line, store } = remote().await;
    for key in ["vm/a", "vm/b", "vm/c"] {
        store.commit(put(key)).await.expect("commits");
    }
    let mut watch = store.watch(Selection::Prefix("vm/".to_owned()), store.snapshot().revision());
    line.at.send_replace(None);
    let refused = store.commit(put("vm/x")).await;
    assert_eq!(refused, Err(CommitError::NoLeader), "nobody is there");
    whole.commit(Txn::new().delete("vm/b")).await.expect("commits");
    whole.commit(put("vm/c")).await.expect("commits");
    whole.commit(put("vm/d")).await.expect("commits");
    assert!(store.snapshot().get("vm/b").is_some(), "it does not know yet");
    line.at.send_replace(Some(1));
    assert_eq!(until(&mut watch, "+vm/d").await, ["-vm/b", "+vm/c", "+vm/d"]);
    let (here, there) = (store.snapshot(), whole.snapshot());
    let keys = |at: &Snapshot| at.scan("", "").map(|it| it.key.clone()).collect::<Vec<_>>();
    assert_eq!((here.revision(), keys(&here)), (there.revision(), keys(&there)));
    store.commit(put("vm/e")).await.expect("commits through the other");
    assert_eq!(until(&mut watch, "+vm/e").await, ["+vm/e"]);
}

#[tokio::test]
async fn a_node_neither_sees_nor_writes_what_is_not_its_own() {
    let Remote { whole, store, .. } = remote().await;
    whole.commit(put("secret/a")).await.expect("commits");
    store.commit(put("vm/a")).await.expect("commits");
    assert!(store.snapshot().get("secret/a").is_none());
    let refused = store.commit(put("secret/a")).await;
    assert_eq!(refused, Err(CommitError::Refused("w may not write secret/a".to_owned())));
    assert_eq!(whole.snapshot().get("secret/a").expect("is there").revision, 1);
}
