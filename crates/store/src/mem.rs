//! A non-persistent, in-memory store for tests and simulations.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::hub::Hub;
use crate::snapshot::Snapshot;
use crate::state::State;
use crate::txn::{CommitError, Txn};
use crate::watch::{Selection, Watch};
use crate::{Revision, Store};

#[derive(Debug)]
pub struct MemStore {
    state: Mutex<Arc<State>>,
    hub: Arc<Hub>,
}

impl Default for MemStore {
    fn default() -> Self {
        Self::new()
    }
}

impl MemStore {
    pub fn new() -> Self {
        Self { state: Mutex::default(), hub: Hub::new(0) }
    }

    fn apply(&self, txn: &Txn) -> Result<Revision, CommitError> {
        let mut current = self.state.lock();
        let mut next = State::clone(&current);
        let applied = next.apply(txn)?;
        let revision = next.revision();

        // The lock is still held, so transactions are published in the order of their revisions.
        *current = Arc::new(next);
        self.hub.publish([applied]);
        Ok(revision)
    }

    /// Closes all watches.
    pub fn close(&self) {
        self.hub.close();
    }
}

impl Store for MemStore {
    fn snapshot(&self) -> Snapshot {
        Snapshot::new(self.state.lock().clone())
    }

    fn watch(&self, selection: Selection, from: Revision) -> Watch {
        self.hub.watch(selection, from)
    }

    fn commit(&self, txn: Txn) -> BoxFuture<'_, Result<Revision, CommitError>> {
        let result = self.apply(&txn);
        async move { result }.boxed()
    }
}
