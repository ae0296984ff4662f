//! Applies `node stop-guests`, which is stored as a [`Hold`]: all guests of the node must shut down
//! and stay stopped. Each VM's actor stops its own guest; this module wakes the actors when the
//! request changes.

use std::sync::Arc;

use novacron_model::cluster::node::Hold;
use novacron_model::{Kind, Node as NodeKind, Object, Vm, key};
use novacron_store::{Precondition, Selection, Snapshot};

use crate::node::Node;
use crate::{assignments, report};

/// The node's status section, written by admission.
const SECTION: &str = "hold";

/// The hold that applies to this node in the host's current boot.
pub(crate) fn active_hold(node: &Node, state: &Snapshot) -> Option<Hold> {
    let key = key::object::<NodeKind>(None, node.name());
    let record = state.get(&key::section(&key, SECTION))?;

    let hold = match serde_json::from_str::<Hold>(record.value.get()) {
        Ok(hold) => hold,
        Err(error) => {
            tracing::warn!(key = %record.key, %error, "the hold cannot be read by this version");
            return None;
        }
    };
    hold.holds(&node.config.host.boot_id).then_some(hold)
}

/// The hold that applies to this VM now.
pub(crate) fn hold_on_vm(node: &Node, state: &Snapshot, vm: &Object<Vm>) -> Option<Hold> {
    active_hold(node, state).filter(|hold| hold.covers(vm.meta.uid))
}

/// A precondition that the hold has not changed since `state`.
pub(crate) fn unchanged(node: &Node, state: &Snapshot) -> Precondition {
    report::unchanged(state, &key::section(&key::object::<NodeKind>(None, node.name()), SECTION))
}

/// Wakes the actors of all VMs on this node whenever its hold changes. A hold is the stored request
/// of `node stop-guests`; each actor applies it to its own guest.
pub(crate) async fn watch_hold(node: Arc<Node>) {
    let key = key::object::<NodeKind>(None, node.name());
    loop {
        let state = node.store.snapshot();
        let mut watch = node.store.watch(Selection::Prefix(key.clone()), state.revision());
        // The hold may have changed while no watch was running, so each new watch wakes all VMs.
        let mut known = active_hold(&node, &state);
        wake_all_vms(&node, &state);
        // The wait has no limit, and a snapshot keeps replaced records in memory.
        drop(state);

        loop {
            let changes = tokio::select! {
                () = node.shutdown.cancelled() => return,
                changes = watch.next() => changes,
            };
            match changes {
                // The store has shut down.
                None => return,
                // The watch fell behind: read the state again and start a new watch.
                Some(Err(_)) => break,
                Some(Ok(_)) => {}
            }

            let state = node.store.snapshot();
            let current = active_hold(&node, &state);
            if current != known {
                if let Some(hold) = &current {
                    tracing::info!(force = hold.stop.force, "the node's guests must stop");
                } else {
                    tracing::info!("the node's guests may run again");
                }
                wake_all_vms(&node, &state);
                known = current;
            }
        }
    }
}

/// Wakes the actor of every VM on the node.
pub(crate) fn wake_all_vms(node: &Arc<Node>, state: &Snapshot) {
    let prefix = format!("{}/", Vm::KIND);
    let keys = state.indexed(key::NODE_INDEX, node.name(), "");
    for key in keys.iter().filter(|key| key.as_str().starts_with(&prefix)) {
        assignments::wake(node, key);
    }
}
