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
//! The [`ViewPolicy`] interpret the records and decide which node may read and write them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::Stream;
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
    /// Rebuilds the rules' cached data from a snapshot.
    fn begin(&self, at: &Snapshot);

    /// Receives all changes in order. `at` includes them and may be newer. Returns whether the view
    /// of every node must be recomputed.
    fn hear(&self, at: &Snapshot, changes: &[Change]) -> bool;

    /// Creates the view of a node. `guests` are the uids of the guests running there, even if their
    /// VMs are now assigned to other nodes.
    fn view_builder(&self, node: &str, guests: Vec<String>) -> Box<dyn ViewBuilder>;

    /// Authorizes a node's transaction. Returns the preconditions that the permission depends on,
    /// or the reason for denying it.
    fn check(&self, at: &Snapshot, node: &str, txn: &Txn) -> Result<Vec<Precondition>, String>;
}

/// Computes the view of one node.
pub trait ViewBuilder: Send {
    fn look(&mut self, at: &Snapshot) -> NodeView;
}

/// A node's view of one snapshot: the visible records, and the triggers that invalidate it.
#[derive(Debug, Default)]
pub struct NodeView {
    records: BTreeMap<Key, Record>,
    cues: BTreeSet<Trigger>,
}

/// A trigger for recomputing a node's view.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Trigger {
    /// Any record of this object was written or deleted.
    Family(Key),
    /// This record was written or deleted.
    Record(Key),
    /// A record that carries the index row was written.
    Row(String, String),
    /// This node submitted a transaction.
    Own(String),
}

impl NodeView {
    /// Adds an object to the view, even if it does not exist yet.
    pub fn add_object(&mut self, at: &Snapshot, family: &str) {
        if self.cues.insert(Trigger::Family(Key::new(family))) {
            let records = at.object_records(family).into_iter();
            self.records.extend(records.map(|record| (record.key.clone(), record.clone())));
        }
    }

    /// Adds one record to the view, without the rest of its object.
    pub fn add_record(&mut self, at: &Snapshot, key: &str) {
        if self.cues.insert(Trigger::Record(Key::new(key)))
            && let Some(record) = at.get(key)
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
        self.cues.insert(Trigger::Row(name.to_owned(), value.to_owned()));
    }
}

/// Serves partial views of a store to nodes without a replica.
pub struct ViewServer {
    store: Arc<dyn Store>,
    rules: Arc<dyn ViewPolicy>,
    followers: Mutex<Followers>,
    /// The last revision that the rules have processed.
    heard: watch::Sender<Revision>,
    /// How often the watch fell behind the retained history, for example because the whole state
    /// was replaced.
    leaps: AtomicU64,
}

#[derive(Default)]
struct Followers {
    last: u64,
    wakes: BTreeMap<u64, Arc<Notify>>,
    minding: BTreeMap<Trigger, BTreeSet<u64>>,
}

impl Followers {
    fn wake(&self, cue: &Trigger) {
        self.wake_all(self.minding.get(cue).into_iter().flatten());
    }

    fn wake_all<'a>(&'a self, numbers: impl Iterator<Item = &'a u64>) {
        numbers.filter_map(|number| self.wakes.get(number)).for_each(|wake| wake.notify_one());
    }

    fn hear(&self, change: &Change) {
        let (family, records, revision) = match change {
            Change::Family { family, records, revision } => (family, &**records, *revision),
            Change::Gone { family, revision } => (family, &[][..], *revision),
            Change::Entry { .. } => return,
        };
        self.wake(&Trigger::Family(family.clone()));
        let mut written = records.iter().filter(|record| record.revision == revision).peekable();
        if written.peek().is_none() {
            // A record was deleted, but the change does not say which one.
            let from = Bound::Included(Trigger::Record(family.clone()));
            let of_family = |cue: &Trigger| matches!(cue, Trigger::Record(key) if key.object_key() == family.as_str());
            let minding = self.minding.range((from, Bound::Unbounded));
            let minding = minding.take_while(|(cue, _)| of_family(cue));
            self.wake_all(minding.flat_map(|(_, numbers)| numbers));
        }
        for record in written {
            self.wake(&Trigger::Record(record.key.clone()));
            for (name, value) in record.index.iter() {
                self.wake(&Trigger::Row(name.clone(), value.clone()));
            }
        }
    }

    /// Replaces the triggers of a follower.
    fn turn(&mut self, number: u64, before: &BTreeSet<Trigger>, now: &BTreeSet<Trigger>) {
        for cue in before.difference(now) {
            if let Some(minding) = self.minding.get_mut(cue) {
                minding.remove(&number);
                if minding.is_empty() {
                    self.minding.remove(cue);
                }
            }
        }
        for cue in now.difference(before) {
            self.minding.entry(cue.clone()).or_default().insert(number);
        }
    }
}

impl ViewServer {
    /// Creates the service. Followers receive nothing until [`ViewServer::run`] is running.
    pub fn new(store: Arc<dyn Store>, rules: Arc<dyn ViewPolicy>) -> Arc<Self> {
        let (followers, heard) = (Mutex::default(), watch::Sender::new(0));
        Arc::new(Self { store, rules, followers, heard, leaps: AtomicU64::new(0) })
    }

    /// Wakes followers until the store shuts down.
    pub async fn run(&self) {
        loop {
            let at = self.store.snapshot();
            let everything = Selection::Prefix(String::new());
            let mut changes = self.store.watch(everything, at.revision());
            self.rules.begin(&at);
            self.heard.send_replace(at.revision());
            self.wake_everybody();
            loop {
                match changes.step().await {
                    None => return,
                    Some(Err(_)) => {
                        self.leaps.fetch_add(1, Ordering::Release);
                        break;
                    }
                    Some(Ok(news)) => self.hear(&news, changes.seen()),
                }
            }
        }
    }

    fn hear(&self, news: &[Change], upto: Revision) {
        let everybody = self.rules.hear(&self.store.snapshot(), news);
        self.heard.send_replace(upto);
        if everybody {
            return self.wake_everybody();
        }
        let followers = self.lock();
        for change in news {
            followers.hear(change);
        }
    }

    fn wake_everybody(&self) {
        for wake in self.lock().wakes.values() {
            wake.notify_one();
        }
    }

    /// Streams the changes that the node is missing, then every later change to its view. The first
    /// patch is always sent, even if empty. The stream ends when the whole state is replaced,
    /// because the owners of the node's guests must then be looked up again.
    pub fn follow(
        self: &Arc<Self>,
        node: &str,
        known: ViewVersion,
        guests: Vec<String>,
    ) -> impl Stream<Item = Patch> + Send + use<> {
        let wake = Arc::new(Notify::new());
        // Compute the first view immediately.
        wake.notify_one();
        let own = Trigger::Own(node.to_owned());
        let number = {
            let mut followers = self.lock();
            followers.last += 1;
            let number = followers.last;
            followers.wakes.insert(number, wake.clone());
            followers.turn(number, &BTreeSet::new(), &BTreeSet::from([own.clone()]));
            number
        };
        let follower = Follower {
            shares: self.clone(),
            number,
            wake,
            outlook: self.rules.view_builder(node, guests),
            cues: BTreeSet::from([own.clone()]),
            own,
            known,
            leaps: self.leaps.load(Ordering::Acquire),
            begun: false,
        };
        futures::stream::unfold(follower, async |mut follower| {
            let patch = follower.next().await?;
            Some((patch, follower))
        })
    }

    /// Authorizes and commits a node's transaction, which was planned at revision `since`.
    pub async fn commit(&self, node: &str, since: Revision, mut txn: Txn) -> Committed {
        self.reached(since).await;
        let at = self.store.snapshot();
        let outcome = match self.rules.check(&at, node, &txn) {
            // The write may have been allowed at `since`, so let the node plan again.
            Err(_) if has_moved(&at, since, &txn) => Err(CommitError::Precondition { index: 0 }),
            Err(why) => Err(CommitError::Refused(why)),
            Ok(still) => {
                txn.preconditions.extend(still);
                self.store.commit(txn).await
            }
        };
        let revision = self.store.snapshot().revision();
        // The node waits for this revision, even if the write is outside its view.
        self.lock().wake(&Trigger::Own(node.to_owned()));
        Committed { outcome, revision }
    }

    async fn reached(&self, revision: Revision) {
        // Cannot fail: `self` owns the sender.
        let _ = self.heard.subscribe().wait_for(|heard| *heard >= revision).await;
    }

    fn lock(&self) -> MutexGuard<'_, Followers> {
        self.followers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether any object that the transaction writes has changed after `since` or does not exist.
fn has_moved(at: &Snapshot, since: Revision, txn: &Txn) -> bool {
    let written = txn.puts.iter().map(|put| &put.key).chain(&txn.deletes);
    let mut families = written.map(|key| at.object_records(key.object_key()));
    families
        .any(|records| records.is_empty() || records.iter().any(|record| record.revision > since))
}

/// Keeps one node's view up to date until dropped.
struct Follower {
    shares: Arc<ViewServer>,
    number: u64,
    wake: Arc<Notify>,
    outlook: Box<dyn ViewBuilder>,
    cues: BTreeSet<Trigger>,
    own: Trigger,
    known: ViewVersion,
    /// The value of `ViewServer::leaps` when this follower started.
    leaps: u64,
    begun: bool,
}

impl Follower {
    async fn next(&mut self) -> Option<Patch> {
        // The node may have reconnected from a replica that is ahead of this one.
        self.shares.reached(self.known.revision).await;
        loop {
            self.wake.notified().await;
            let at = self.shares.store.snapshot();
            // The rules must be at least as recent as the snapshot.
            self.shares.reached(at.revision()).await;
            if self.shares.leaps.load(Ordering::Acquire) != self.leaps {
                return None;
            }
            let is_known = at.revision() == self.known.revision;
            if self.begun && is_known {
                continue;
            }
            let NodeView { records, mut cues } = self.outlook.look(&at);
            cues.insert(self.own.clone());
            if cues != self.cues {
                self.shares.lock().turn(self.number, &self.cues, &cues);
                self.cues = cues;
                // Changes since `at` that match only the new triggers did not wake this follower.
                self.wake.notify_one();
            }
            self.begun = true;
            if is_known {
                // Another replica may have sent a different view of this revision. The next patch
                // corrects that: a node rejects changes that do not advance its revision.
                return Some(Patch { revision: at.revision(), ..Patch::default() });
            }
            return Some(self.difference(at.revision(), records));
        }
    }

    fn difference(&mut self, revision: Revision, records: BTreeMap<Key, Record>) -> Patch {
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
        let mut followers = self.shares.lock();
        followers.wakes.remove(&self.number);
        followers.turn(self.number, &self.cues, &BTreeSet::new());
    }
}
