//! The node's hold: an order that all its guests be shut down. Each VM's actor acts on it for its
//! own guest; this module wakes the actors when the hold changes.

use std::sync::Arc;

use novacron_model::cluster::node::Hold;
use novacron_model::{Kind, Node as NodeKind, Vm, key};
use novacron_store::{Precondition, Selection, Snapshot};

use crate::node::Node;
use crate::{assignments, report};

/// The node's status section, written by admission.
const SECTION: &str = "hold";

/// The hold that applies to this node in the host's current boot.
pub(crate) fn of(node: &Node, at: &Snapshot) -> Option<Hold> {
    let family = key::object::<NodeKind>(None, node.name());
    let record = at.get(&key::section(&family, SECTION))?;
    let hold = serde_json::from_str::<Hold>(record.value.get());
    if let Err(error) = &hold {
        tracing::warn!(key = %record.key, %error, "the hold cannot be read by this version");
    }
    hold.ok().filter(|hold| hold.holds(&node.config.host.boot_id))
}

/// A precondition that the hold has not changed since `at`.
pub(crate) fn unchanged(node: &Node, at: &Snapshot) -> Precondition {
    report::unchanged(at, &key::section(&key::object::<NodeKind>(None, node.name()), SECTION))
}

/// Wakes all VMs whenever the hold changes.
pub(crate) async fn follow(node: Arc<Node>) {
    let family = key::object::<NodeKind>(None, node.name());
    loop {
        let at = node.store.snapshot();
        let mut watch = node.store.watch(Selection::Prefix(family.clone()), at.revision());
        let mut known = of(&node, &at);
        wake_all(&node, &at);
        loop {
            let changes = tokio::select! {
                () = node.ending.cancelled() => return,
                changes = watch.next() => changes,
            };
            match changes {
                None => return,
                // The watch fell behind: read the state again and start a new watch.
                Some(Err(_)) => break,
                Some(Ok(_)) => {}
            }
            let at = node.store.snapshot();
            let now = of(&node, &at);
            if now != known {
                wake_all(&node, &at);
                known = now;
            }
        }
    }
}

/// Wakes the actor of every VM on the node.
pub(crate) fn wake_all(node: &Arc<Node>, at: &Snapshot) {
    let prefix = format!("{}/", Vm::KIND);
    let families = at.indexed(key::NODE_INDEX, node.name(), "");
    for family in families.iter().filter(|family| family.as_str().starts_with(&prefix)) {
        assignments::wake(node, family);
    }
}
