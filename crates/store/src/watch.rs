//! Watches: ordered change notifications, starting at a revision.

use std::sync::Arc;

use tokio::sync::watch;

use crate::Revision;
use crate::hub::{Head, Hub};
use crate::key::Key;
use crate::snapshot::Record;
use crate::state::StreamEntry;
use crate::topics::Topic;

/// Selects the changes that a watch delivers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selection {
    /// Objects whose key starts with this prefix.
    Prefix(String),
    /// Objects under `prefix` that have a record with the index row.
    Index {
        prefix: String,
        name: String,
        value: String,
    },
    Stream(String),
}

/// One change. A transaction that touches several objects yields one change for each, all with the
/// same revision.
#[derive(Debug, Clone)]
pub enum Change {
    /// The object's records after this revision.
    Updated {
        revision: Revision,
        key: Key,
        records: Arc<[Record]>,
    },
    /// The object was deleted or no longer matches the selection.
    Removed {
        revision: Revision,
        key: Key,
    },
    Entry {
        revision: Revision,
        entry: StreamEntry,
    },
}

impl Change {
    pub fn revision(&self) -> Revision {
        match self {
            Self::Updated { revision, .. }
            | Self::Removed { revision, .. }
            | Self::Entry { revision, .. } => *revision,
        }
    }
}

/// The requested history is no longer retained. The caller must list again, synthesise the missed
/// deletes, and watch from the new revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("history up to revision {oldest} is no longer kept")]
pub struct Compacted {
    /// The oldest revision that a watch can start from.
    pub oldest: Revision,
}

/// A running watch; drop it to end it. A watcher that falls behind the retained history gets
/// [`Compacted`], never a gap.
pub struct Watch {
    hub: Arc<Hub>,
    selection: Selection,
    /// Everything up to here has been delivered.
    seen: Revision,
    head: watch::Receiver<Head>,
}

impl Watch {
    pub(crate) fn new(
        hub: Arc<Hub>,
        selection: Selection,
        from: Revision,
        head: watch::Receiver<Head>,
    ) -> Self {
        Self { hub, selection, seen: from, head }
    }

    /// The next changes, at least one; `None` once the store has shut down. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<Vec<Change>, Compacted>> {
        let hub = self.hub.clone();
        loop {
            // Created before the head is read, so that no later notification is missed.
            let notified = hub.notifiers.get(Topic::of_selection(&self.selection)).notified();
            let Head { revision, closed } = *self.head.borrow();
            if revision > self.seen {
                match self.advance(revision) {
                    Ok(changes) if changes.is_empty() => {}
                    result => return Some(result),
                }
            }

            if closed {
                return None;
            }
            notified.await;
        }
    }

    /// Like [`Watch::next`], but returns an empty list if only changes outside the selection were
    /// committed.
    pub async fn step(&mut self) -> Option<Result<Vec<Change>, Compacted>> {
        loop {
            let Head { revision, closed } = *self.head.borrow_and_update();
            if revision > self.seen {
                return Some(self.advance(revision));
            }
            if closed {
                return None;
            }
            self.head.changed().await.ok()?;
        }
    }

    fn advance(&mut self, revision: Revision) -> Result<Vec<Change>, Compacted> {
        let changes = self.hub.since(self.seen, revision, &self.selection)?;
        self.seen = revision;
        Ok(changes)
    }

    /// Everything up to this revision has been delivered.
    pub fn seen(&self) -> Revision {
        self.seen
    }
}
