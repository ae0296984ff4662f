//! The store of a worker: a partial view of the state, streamed from a node with a replica.
//!
//! It reads like any other store and uses the revisions of the full state. It has no counters and
//! no streams, and a watch may skip values that were overwritten before they arrived. If the source
//! node fails, another replica resumes from the local revision and also sends the deletions that
//! happened in between.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;

use crate::hub::Hub;
use crate::snapshot::Snapshot;
use crate::state::State;
use crate::txn::{CommitError, Txn};
use crate::view::{Committed, Patch, ViewVersion};
use crate::watch::{Selection, Watch};
use crate::{Revision, Store};

/// The connection to the nodes that have a replica.
pub trait ReplicaClient: Send + Sync + 'static {
    /// Streams all changes since `view_version`, then all later ones. Returns once a replica
    /// accepts the request; the stream ends when the connection to that replica is lost.
    fn subscribe(&self, view_version: ViewVersion) -> BoxFuture<'_, BoxStream<'static, Patch>>;

    /// Commits a transaction that was planned at revision `since`.
    fn commit(&self, since: Revision, txn: Txn) -> BoxFuture<'_, Committed>;

    /// The timeout for a committed transaction to appear in the local view.
    fn commit_timeout(&self) -> BoxFuture<'static, ()>;
}

pub struct RemoteStore {
    state: Mutex<Arc<State>>,
    hub: Arc<Hub>,
    replicas: Arc<dyn ReplicaClient>,
}

impl RemoteStore {
    /// Creates a store that is empty until [`RemoteStore::run`] has connected to a replica.
    pub fn new(replicas: Arc<dyn ReplicaClient>) -> Arc<Self> {
        Arc::new(Self { state: Mutex::default(), hub: Hub::new(0), replicas })
    }

    /// Keeps the view up to date, failing over from one replica to the next.
    pub async fn run(&self) {
        loop {
            let mut patches = self.replicas.subscribe(self.view_version()).await;
            while let Some(patch) = patches.next().await {
                if !self.apply_patch(patch) {
                    break;
                }
            }
        }
    }

    /// Waits until the first data has arrived.
    pub async fn wait_for_data(&self) {
        self.hub.reached(1).await;
    }

    /// Closes all watches.
    pub fn close(&self) {
        self.hub.close();
    }

    fn view_version(&self) -> ViewVersion {
        let state = self.snapshot();
        let records = state.scan("", "").map(|record| (record.key.clone(), record.revision));
        ViewVersion { revision: state.revision(), records: records.collect() }
    }

    /// Applies a patch. Returns `false` if it comes from a replica that is behind this view.
    fn apply_patch(&self, patch: Patch) -> bool {
        let mut current = self.state.lock();
        if patch.revision <= current.revision() {
            // A subscription begins with an empty patch if the view is up to date.
            return patch.revision == current.revision() && patch.is_empty();
        }

        let mut next = State::clone(&current);
        let applied = next.apply_patch(patch);
        *current = Arc::new(next);
        self.hub.publish([applied]);
        true
    }
}

impl Store for RemoteStore {
    fn snapshot(&self) -> Snapshot {
        Snapshot::new(self.state.lock().clone())
    }

    fn watch(&self, selection: Selection, from: Revision) -> Watch {
        self.hub.watch(selection, from)
    }

    fn commit(&self, txn: Txn) -> BoxFuture<'_, Result<Revision, CommitError>> {
        async move {
            let since = self.snapshot().revision();
            let Committed { outcome, revision } = self.replicas.commit(since, txn).await;

            // Wait after a rejection too, so that the caller does not retry on the same state.
            let visible = tokio::select! {
                visible = self.hub.reached(revision) => visible,
                () = self.replicas.commit_timeout() => false,
            };
            if outcome.is_ok() && !visible {
                let reason = "it was committed, but this node has not received it yet";
                return Err(CommitError::Unknown(reason.to_owned()));
            }
            outcome
        }
        .boxed()
    }
}
