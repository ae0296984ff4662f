//! Serves partial views of the store to nodes without a replica, and authorizes their writes.
//!
//! ```text
//!  store ──changes──▶ run ──wakes──▶ follower: recomputes the view of its node ── patch ──▶ node
//!    ▲                                                                                      │
//!    └───── commit, if the rules allow it and still do when applied ◀───── transaction ─────┘
//! ```
//!
//! A follower sends the difference between the records that the node has and the records it should
//! have. A node that reconnects from another replica therefore receives every change and deletion
//! it missed. Values that were overwritten before they were sent are skipped. If the whole state is
//! replaced, the follower ends and its node reconnects.
//!
//! The [`ViewPolicy`] interprets the records and decides which node may read and write them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::Stream;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use crate::key::Key;
use crate::snapshot::{Record, Snapshot};
use crate::txn::{CommitError, Precondition, Txn};
use crate::watch::{Change, Selection};
use crate::{Revision, Store};

/// The changes to a node's view since an earlier revision.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Patch {
    pub revision: Revision,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub records: Vec<Record>,
    /// Keys that were deleted or are no longer visible to the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gone: Vec<Key>,
}

impl Patch {
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.gone.is_empty()
    }
}

/// The contents of a node's current view, which patches are computed against.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ViewVersion {
    pub revision: Revision,
    /// The revision of each record in the view.
    #[serde(default)]
    pub records: BTreeMap<Key, Revision>,
}

/// The result of a node's transaction.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Committed {
    pub outcome: Result<Revision, CommitError>,
    /// The replica's revision when it responded. The node must reach it before it plans again.
    pub revision: Revision,
}

/// The policy for which node may read and write which records.
pub trait ViewPolicy: Send + Sync + 'static {
    /// Rebuilds the policy's cached data from a snapshot.
    fn rebuild(&self, state: &Snapshot);

    /// Receives all changes in order. `state` includes them and may be newer. Returns whether the
    /// view of every node must be recomputed.
    fn apply_changes(&self, state: &Snapshot, changes: &[Change]) -> bool;

    /// Creates the view of a node. `guests` are the uids of the guests running there, even if their
    /// VMs are now assigned to other nodes.
    fn view_builder(&self, node: &str, guests: Vec<String>) -> Box<dyn ViewBuilder>;

    /// Authorizes a node's transaction. Returns the preconditions that the permission depends on,
    /// or the reason for denying it.
    fn check(&self, state: &Snapshot, node: &str, txn: &Txn) -> Result<Vec<Precondition>, String>;
}

/// Computes the view of one node.
pub trait ViewBuilder: Send {
    fn build(&mut self, state: &Snapshot) -> NodeView;
}

/// A node's view of one snapshot: the visible records, and the triggers that invalidate it.
#[derive(Debug, Default)]
pub struct NodeView {
    records: BTreeMap<Key, Record>,
    triggers: BTreeSet<Trigger>,
}

/// A trigger for recomputing a node's view.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Trigger {
    /// Any record of this object was written or deleted.
    Object(Key),
    /// This record was written or deleted.
    Record(Key),
    /// A record that carries the index row was written.
    Row(String, String),
    /// This node submitted a transaction.
    NodeCommit(String),
}

impl NodeView {
    /// Adds an object to the view, even if it does not exist yet.
    pub fn add_object(&mut self, state: &Snapshot, object_key: &str) {
        if self.triggers.insert(Trigger::Object(Key::new(object_key))) {
            let records = state.object_records(object_key).into_iter();
            self.records.extend(records.map(|record| (record.key.clone(), record.clone())));
        }
    }

    /// Adds one record to the view, without the rest of its object.
    ///
    /// If a transaction deletes the record and writes others of its object, the view is recomputed
    /// only if it has one of those too.
    pub fn add_record(&mut self, state: &Snapshot, key: &str) {
        if self.triggers.insert(Trigger::Record(Key::new(key)))
            && let Some(record) = state.get(key)
        {
            self.records.insert(record.key.clone(), record.clone());
        }
    }

    /// All visible records, in key order.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        self.records.values()
    }

    /// Recomputes the view whenever a record with this index row is written.
    pub fn watch_index(&mut self, name: &str, value: &str) {
        self.triggers.insert(Trigger::Row(name.to_owned(), value.to_owned()));
    }
}

/// Serves partial views of a store to nodes without a replica.
pub struct ViewServer {
    store: Arc<dyn Store>,
    policy: Arc<dyn ViewPolicy>,
    followers: Mutex<Followers>,
    /// The last revision that the policy has processed.
    processed: watch::Sender<Revision>,
    /// How often the watch fell behind the retained history, for example because the whole state
    /// was replaced.
    resyncs: AtomicU64,
}

#[derive(Default)]
struct Followers {
    last_id: u64,
    wakes: BTreeMap<u64, Arc<Notify>>,
    by_trigger: BTreeMap<Trigger, BTreeSet<u64>>,
}

impl Followers {
    /// Adds a follower, and returns its ID.
    fn register(&mut self, wake: Arc<Notify>, triggers: &BTreeSet<Trigger>) -> u64 {
        self.last_id += 1;
        let id = self.last_id;

        self.wakes.insert(id, wake);
        self.replace_triggers(id, &BTreeSet::new(), triggers);
        id
    }

    fn wake(&self, trigger: &Trigger) {
        if let Some(ids) = self.by_trigger.get(trigger) {
            self.wake_ids(ids);
        }
    }

    fn wake_ids(&self, ids: &BTreeSet<u64>) {
        for wake in ids.iter().filter_map(|id| self.wakes.get(id)) {
            wake.notify_one();
        }
    }

    /// Wakes the followers whose views a change may affect.
    fn wake_for_change(&self, change: &Change) {
        let (object_key, records, revision) = match change {
            Change::Updated { key: object_key, records, revision } => {
                (object_key, &**records, *revision)
            }
            Change::Removed { key: object_key, revision } => (object_key, &[][..], *revision),
            Change::Entry { .. } => return,
        };
        self.wake(&Trigger::Object(object_key.clone()));

        let mut written = records.iter().filter(|record| record.revision == revision).peekable();
        if written.peek().is_none() {
            // A record was deleted, but the change does not say which one.
            self.wake_for_all_records(object_key);
        }

        for record in written {
            self.wake(&Trigger::Record(record.key.clone()));
            for (name, value) in record.index.iter() {
                self.wake(&Trigger::Row(name.clone(), value.clone()));
            }
        }
    }

    /// Wakes the followers that have a [`Trigger::Record`] for any record of an object.
    fn wake_for_all_records(&self, object_key: &Key) {
        // The keys of an object's records are adjacent, and so are their triggers.
        let first = Bound::Included(Trigger::Record(object_key.clone()));
        for (trigger, ids) in self.by_trigger.range((first, Bound::Unbounded)) {
            match trigger {
                Trigger::Record(key) if key.object_key() == object_key.as_str() => {
                    self.wake_ids(ids);
                }
                _ => break,
            }
        }
    }

    /// Replaces the triggers of a follower.
    fn replace_triggers(&mut self, id: u64, before: &BTreeSet<Trigger>, now: &BTreeSet<Trigger>) {
        for trigger in before.difference(now) {
            if let Some(subscribers) = self.by_trigger.get_mut(trigger) {
                subscribers.remove(&id);
                if subscribers.is_empty() {
                    self.by_trigger.remove(trigger);
                }
            }
        }

        for trigger in now.difference(before) {
            self.by_trigger.entry(trigger.clone()).or_default().insert(id);
        }
    }
}

impl ViewServer {
    /// Creates the service. Followers receive nothing until [`ViewServer::run`] is running.
    pub fn new(store: Arc<dyn Store>, policy: Arc<dyn ViewPolicy>) -> Arc<Self> {
        Arc::new(Self {
            store,
            policy,
            followers: Mutex::default(),
            processed: watch::Sender::new(0),
            resyncs: AtomicU64::new(0),
        })
    }

    /// Wakes followers until the store shuts down.
    pub async fn run(&self) {
        loop {
            let state = self.store.snapshot();
            let everything = Selection::Prefix(String::new());
            let mut changes = self.store.watch(everything, state.revision());

            self.policy.rebuild(&state);
            self.processed.send_replace(state.revision());
            self.wake_all_followers();

            loop {
                match changes.step().await {
                    None => return,
                    Some(Err(_)) => {
                        // Changes were missed, so the policy is rebuilt and every follower ends.
                        self.resyncs.fetch_add(1, Ordering::Release);
                        break;
                    }
                    Some(Ok(batch)) => self.dispatch_changes(&batch, changes.seen()),
                }
            }
        }
    }

    fn dispatch_changes(&self, batch: &[Change], upto: Revision) {
        let affects_all = self.policy.apply_changes(&self.store.snapshot(), batch);
        self.processed.send_replace(upto);
        if affects_all {
            return self.wake_all_followers();
        }

        let followers = self.lock();
        for change in batch {
            followers.wake_for_change(change);
        }
    }

    fn wake_all_followers(&self) {
        for wake in self.lock().wakes.values() {
            wake.notify_one();
        }
    }

    /// Streams the changes that the node is missing, then every later change to its view. The first
    /// patch is always sent, even if empty. The stream ends when the whole state is replaced,
    /// because the owners of the node's guests must then be looked up again.
    pub fn subscribe(
        self: &Arc<Self>,
        node: &str,
        known: ViewVersion,
        guests: Vec<String>,
    ) -> impl Stream<Item = Patch> + Send + use<> {
        let wake = Arc::new(Notify::new());
        // Compute the first view immediately.
        wake.notify_one();

        let commit_trigger = Trigger::NodeCommit(node.to_owned());
        let triggers = BTreeSet::from([commit_trigger.clone()]);
        let id = self.lock().register(wake.clone(), &triggers);

        let follower = Follower {
            server: self.clone(),
            id,
            wake,
            builder: self.policy.view_builder(node, guests),
            triggers,
            commit_trigger,
            known,
            resyncs: self.resyncs.load(Ordering::Acquire),
            has_sent_patch: false,
        };
        futures::stream::unfold(follower, async |mut follower| {
            let patch = follower.next_patch().await?;
            Some((patch, follower))
        })
    }

    /// Authorizes and commits a node's transaction, which was planned at revision `since`.
    pub async fn commit(&self, node: &str, since: Revision, mut txn: Txn) -> Committed {
        // This replica may be behind the one that sent the node its view.
        self.wait_until_processed(since).await;
        let state = self.store.snapshot();

        let outcome = match self.policy.check(&state, node, &txn) {
            // The write may have been allowed at `since`, so let the node plan again.
            Err(_) if changed_since(&state, since, &txn) => {
                Err(CommitError::Precondition { index: 0 })
            }
            Err(reason) => Err(CommitError::Refused(reason)),
            Ok(preconditions) => {
                // The permission must still hold when the transaction is applied.
                txn.preconditions.extend(preconditions);
                self.store.commit(txn).await
            }
        };

        let revision = self.store.snapshot().revision();
        // The node waits for this revision, even if the write is outside its view.
        self.lock().wake(&Trigger::NodeCommit(node.to_owned()));
        Committed { outcome, revision }
    }

    async fn wait_until_processed(&self, revision: Revision) {
        // Cannot fail: `self` owns the sender.
        let _ = self.processed.subscribe().wait_for(|processed| *processed >= revision).await;
    }

    fn lock(&self) -> MutexGuard<'_, Followers> {
        self.followers.lock()
    }
}

/// Whether any object that the transaction writes has changed after `since` or does not exist.
fn changed_since(state: &Snapshot, since: Revision, txn: &Txn) -> bool {
    let written = txn.puts.iter().map(|put| &put.key).chain(&txn.deletes);
    let mut objects = written.map(|key| state.object_records(key.object_key()));
    objects
        .any(|records| records.is_empty() || records.iter().any(|record| record.revision > since))
}

/// Keeps one node's view up to date until dropped.
struct Follower {
    server: Arc<ViewServer>,
    id: u64,
    wake: Arc<Notify>,
    builder: Box<dyn ViewBuilder>,
    triggers: BTreeSet<Trigger>,
    commit_trigger: Trigger,
    known: ViewVersion,
    /// The value of `ViewServer::resyncs` when this follower started.
    resyncs: u64,
    has_sent_patch: bool,
}

impl Follower {
    /// Waits until the node's view may have changed, and returns the patch to send. Returns `None`
    /// if the server has missed changes, after which the node must subscribe again.
    async fn next_patch(&mut self) -> Option<Patch> {
        // The node may have reconnected from a replica that is ahead of this one.
        self.server.wait_until_processed(self.known.revision).await;

        loop {
            self.wake.notified().await;
            let state = self.server.store.snapshot();
            // The policy must be at least as recent as the snapshot.
            self.server.wait_until_processed(state.revision()).await;
            if self.server.resyncs.load(Ordering::Acquire) != self.resyncs {
                return None;
            }

            let is_up_to_date = state.revision() == self.known.revision;
            if self.has_sent_patch && is_up_to_date {
                continue;
            }

            let NodeView { records, triggers } = self.builder.build(&state);
            self.update_triggers(triggers);

            self.has_sent_patch = true;
            if is_up_to_date {
                // Another replica may have sent a different view of this revision. The next patch
                // corrects that: a node rejects changes that do not advance its revision.
                return Some(Patch { revision: state.revision(), ..Patch::default() });
            }
            return Some(self.advance_known_view(state.revision(), records));
        }
    }

    /// Registers the triggers of a recomputed view.
    fn update_triggers(&mut self, mut triggers: BTreeSet<Trigger>) {
        triggers.insert(self.commit_trigger.clone());
        if triggers == self.triggers {
            return;
        }

        self.server.lock().replace_triggers(self.id, &self.triggers, &triggers);
        self.triggers = triggers;

        // Changes after the view's snapshot that match only the new triggers did not wake this
        // follower.
        self.wake.notify_one();
    }

    /// Makes `records` the view that the node is known to have, and returns the patch to it.
    fn advance_known_view(&mut self, revision: Revision, records: BTreeMap<Key, Record>) -> Patch {
        let known = &mut self.known;
        let gone: Vec<Key> =
            known.records.keys().filter(|key| !records.contains_key(*key)).cloned().collect();
        for key in &gone {
            known.records.remove(key);
        }

        let is_new = |record: &Record| known.records.get(&record.key) != Some(&record.revision);
        let records: Vec<Record> = records.into_values().filter(is_new).collect();
        known.records.extend(records.iter().map(|record| (record.key.clone(), record.revision)));

        known.revision = revision;
        Patch { revision, records, gone }
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let mut followers = self.server.lock();
        followers.wakes.remove(&self.id);
        followers.replace_triggers(self.id, &self.triggers, &BTreeSet::new());
    }
}
