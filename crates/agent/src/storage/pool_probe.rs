//! Derives the conditions of the node's pools from their usage queries.

use std::collections::HashMap;

use novacron_model::cluster::condition::{ConditionId, ConditionType};
use novacron_model::storage::pool::PoolUsage;
use novacron_model::{Object, Pool, Result, Vm};
use novacron_store::{Key, ReadExt, Snapshot, object};
use uuid::Uuid;

use crate::cluster::conditions::Observation;
use crate::compute::vm::machine;
use crate::node::Node;

/// The bytes that each guest on a failing pool had read and written at the previous query.
#[derive(Default)]
pub(crate) struct PoolProbe {
    transferred: HashMap<Uuid, u64>,
}

impl PoolProbe {
    /// Records the results of one round of queries.
    pub fn record(
        &mut self,
        node: &Node,
        state: &Snapshot,
        results: &[(&Object<Pool>, Result<PoolUsage>)],
    ) {
        let mut observations = Vec::new();
        let mut failing = Vec::new();
        for (pool, result) in results {
            match result {
                Ok(_) => observations.push(Observation::ok().named(pool.name())),
                Err(error) if pool.status.was_opened_on(node.name()) => {
                    observations.push(Observation::failed(&error.message).named(pool.name()));
                    failing.push(pool.name());
                }
                // A pool need not exist on every node.
                Err(_) => {}
            }
        }

        // The query can fail while guests still reach their disks, for example if only Ceph's
        // monitors are cut off. Such a pool is not lost, and its guests must not be restarted.
        let before = std::mem::take(&mut self.transferred);
        for pool in failing {
            for (vm, bytes) in transfers(node, state, pool) {
                if before.get(&vm).is_some_and(|before| bytes > *before) {
                    let id = ConditionId::named(ConditionType::Pool, pool);
                    node.conditions.restart_failure_delay(&id);
                }
                self.transferred.insert(vm, bytes);
            }
        }

        // This comes last, because it may make a failure stable.
        node.conditions.set(ConditionType::Pool, observations, node.now());
    }
}

/// The bytes that have been read and written by each guest whose disks are all in this pool.
fn transfers(node: &Node, state: &Snapshot, pool: &str) -> Vec<(Uuid, u64)> {
    let of_guest = |vm_key: Key| {
        // A VM that cannot be read gives no evidence either way.
        let vm = object::by_key::<Vm>(state, vm_key.as_str()).skip_undecodable()?;
        let volumes = machine::volumes(state, &vm_key, &vm.spec.disks).ok()?;
        let is_in_pool = volumes.iter().all(|volume| volume.spec.pool.as_str() == pool);

        let disk = node.metrics.reading(vm.meta.uid).totals.disk?;
        let bytes = disk.read.saturating_add(disk.written);
        (is_in_pool && !volumes.is_empty()).then_some((vm.meta.uid, bytes))
    };
    node.actors.guests().into_iter().filter_map(of_guest).collect()
}
