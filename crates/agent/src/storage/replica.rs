//! Keeps this node's copies of replicated volumes. Each has an actor of its own, apart from the
//! volume's, because a lost peer must be fenced while other work on the volume is blocked.

mod actor;
mod decide;
mod log;
pub(crate) mod readiness;
mod report;
mod throttle;

use std::sync::Arc;

use novacron_model::storage::replication::INDEX;
use novacron_store::{Change, Key, Selection};
use tokio::sync::Semaphore;

use crate::actors::Actors;
use crate::log_span::spawn_for_object;
use crate::node::Node;

/// What the actors of a node share.
pub(crate) struct Replicas {
    actors: Arc<Actors>,
    /// A verification reads a whole volume, so a node starts one at a time.
    verification_permits: Arc<Semaphore>,
}

impl Default for Replicas {
    fn default() -> Self {
        Self { actors: Arc::default(), verification_permits: Arc::new(Semaphore::new(1)) }
    }
}

impl Replicas {
    /// Makes the actor of a volume's copy look at it again, if there is one.
    pub fn wake(&self, volume_key: &Key) {
        self.actors.wake(volume_key);
    }
}

/// Starts an actor for each of this node's copies of replicated volumes, and wakes it when its
/// volume changes. Returns when the agent or the store shuts down.
pub(crate) async fn run(node: Arc<Node>) {
    let selection = Selection::Index {
        prefix: String::new(),
        name: INDEX.to_owned(),
        value: node.name().to_owned(),
    };

    loop {
        let state = node.store.snapshot();
        let mut watch = node.store.watch(selection.clone(), state.revision());
        for key in state.indexed(INDEX, node.name(), "") {
            wake_or_start(&node, &key);
        }

        loop {
            let Some(Some(changes)) = node.shutdown.run_until_cancelled(watch.next()).await else {
                return;
            };
            // A watch that fails may have missed changes, so all copies are listed again.
            let Ok(changes) = changes else { break };

            for change in changes {
                if let Change::Updated { key, .. } | Change::Removed { key, .. } = change {
                    wake_or_start(&node, &key);
                }
            }
        }
    }
}

fn wake_or_start(node: &Arc<Node>, key: &Key) {
    let actors = &node.replicas.actors;
    if !actors.wake(key)
        && let Some(slot) = actors.acquire_slot(key)
    {
        spawn_for_object(node, key, actor::run(node.clone(), slot));
    }
}
