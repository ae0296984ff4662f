//! Wakes a loop when an object that is assigned to this node changes.

use std::collections::BTreeSet;

use novacron_model::{Kind, key};
use novacron_store::{Change, Key, Snapshot, Watch};
use tokio::time::{Instant, sleep_until};

use crate::assignments::select_assigned;
use crate::node::Node;

/// Why a loop runs again.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Wake {
    /// These objects have changed, or have left the node.
    Changed(BTreeSet<Key>),
    /// The deadline has passed, or changes were missed.
    Relist,
}

impl Wake {
    /// The objects of one kind that the loop must read. They may no longer exist or be assigned.
    pub(crate) fn keys<K: Kind>(self, node: &Node, state: &Snapshot) -> Vec<Key> {
        let Self::Changed(keys) = self else { return assigned::<K>(node, state) };
        let prefix = key::prefix::<K>(None);
        keys.into_iter().filter(|key| key.as_str().starts_with(&prefix)).collect()
    }
}

pub(crate) struct AssignedWatch(Watch);

impl AssignedWatch {
    pub(crate) fn new(node: &Node) -> Self {
        Self(node.store.watch(select_assigned(node), node.store.snapshot().revision()))
    }

    /// Waits for a change or the deadline. Returns `None` if the agent or the store shuts down.
    pub(crate) async fn wait(&mut self, node: &Node, deadline: Instant) -> Option<Wake> {
        let changes = tokio::select! {
            biased;
            () = node.shutdown.cancelled() => return None,
            () = sleep_until(deadline) => return Some(Wake::Relist),
            changes = self.0.next() => changes?,
        };

        let Ok(changes) = changes else {
            *self = Self::new(node);
            return Some(Wake::Relist);
        };

        let keys = changes.into_iter().filter_map(|change| match change {
            Change::Updated { key, .. } | Change::Removed { key, .. } => Some(key),
            Change::Entry { .. } => None,
        });
        Some(Wake::Changed(keys.collect()))
    }
}

/// The keys of this node's objects of one kind.
pub(crate) fn assigned<K: Kind>(node: &Node, state: &Snapshot) -> Vec<Key> {
    let prefix = key::prefix::<K>(None);
    let records = state.index_keys(key::NODE_INDEX, node.name(), &prefix);
    let of_kind = records.take_while(|key| key.as_str().starts_with(&prefix));
    let mut keys: Vec<Key> = of_kind.map(|key| Key::new(key.object_key())).collect();
    keys.dedup();
    keys
}
