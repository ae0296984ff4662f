//! Read and write permissions of workers, the nodes without a replica.
//!
//! | a worker can read | purpose |
//! |---|---|
//! | its own node and member | commands for the node |
//! | VMs, volumes and images that are on it, moving to it or awaiting its cleanup | its workload |
//! | their disks, images, networks, snapshots, projects and open tasks | its workload |
//! | pools, bridges and uplinks, with only its own status sections | the resources it can offer |
//! | members that have a replica, are awaited, or hold an image or guest for it | its peers |
//! | the active cluster version | knowing which fields it may write |
//! | the addresses of nodes, storage servers and BMCs | keeping its guests from them |
//! | one node per hardware class | choosing the guest CPU model |
//! | the number of one managed network | keeping its guests from forging VXLAN packets |
//!
//! A worker can write only its own status and that of the objects on it; see [`writes`].
//! Each kind declares its part of both as [`WorkerRules`].

mod global_objects;
mod node_view;
mod rules;
mod writes;

use std::sync::Arc;

use novacron_store::view::{ViewBuilder, ViewPolicy};
use novacron_store::{Change, Precondition, Snapshot, Txn};
use parking_lot::{Mutex, MutexGuard};

use global_objects::GlobalObjects;
pub(crate) use rules::{References, Sections, WorkerRules, Write};

use crate::kind::hooks_of_key;

/// The access rules for workers.
#[derive(Debug, Clone, Default)]
pub struct WorkerPolicy(Arc<Mutex<Arc<GlobalObjects>>>);

impl WorkerPolicy {
    fn lock(&self) -> MutexGuard<'_, Arc<GlobalObjects>> {
        self.0.lock()
    }

    /// The objects that are currently visible to every worker.
    fn global_objects(&self) -> Arc<GlobalObjects> {
        self.lock().clone()
    }
}

impl ViewPolicy for WorkerPolicy {
    fn rebuild(&self, state: &Snapshot) {
        *self.lock() = Arc::new(GlobalObjects::collect(state));
    }

    fn apply_changes(&self, state: &Snapshot, changes: &[Change]) -> bool {
        let before = self.global_objects();
        if !changes.iter().any(|change| before.may_change(change)) {
            return false;
        }

        let after = GlobalObjects::collect(state);
        let differs = after != *before;
        *self.lock() = Arc::new(after);
        differs
    }

    fn view_builder(&self, node: &str, guests: Vec<String>) -> Box<dyn ViewBuilder> {
        Box::new(node_view::NodeViewBuilder::new(self.clone(), node, guests))
    }

    fn check(&self, state: &Snapshot, node: &str, txn: &Txn) -> Result<Vec<Precondition>, String> {
        writes::check(state, node, txn)
    }
}

/// The rules for a store key; `None` if workers have no access to it.
fn rules_of(key: &str) -> Option<&'static WorkerRules> {
    hooks_of_key(key)?.worker.as_ref()
}
