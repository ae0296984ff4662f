//! Scheduler simulation for benchmarks: places hypothetical VMs one after another and stores
//! nothing.

use novacron_model::tenancy::project::PlacementPolicy;
use novacron_model::{Name, Object, Vm};
use novacron_store::Snapshot;

use super::constraints::PlacementConstraints;
use super::node_cache::NodeCache;
use super::request::PlacementRequest;

#[derive(Debug)]
pub struct Simulation {
    cache: NodeCache,
    constraints: PlacementConstraints,
}

impl Simulation {
    /// Simulates on the nodes of a snapshot, for unconstrained VMs under this placement policy.
    pub fn of(state: &Snapshot, policy: PlacementPolicy) -> Self {
        Self {
            cache: NodeCache::of(state),
            constraints: PlacementConstraints { policy, ..PlacementConstraints::default() },
        }
    }

    /// Places a VM and returns its node; `None` if it fits nowhere.
    pub fn place(&mut self, vm: &Object<Vm>) -> Option<Name> {
        let request = PlacementRequest::of(&self.cache, vm, &self.constraints);
        let node = self.cache.best(&request)?.name.clone();
        self.cache.reserve(node.as_str(), vm, &request);
        Some(node)
    }

    /// Removes a placed VM.
    pub fn remove(&mut self, vm: &Object<Vm>, node: &Name) {
        let request = PlacementRequest::of(&self.cache, vm, &self.constraints);
        self.cache.release(node.as_str(), &request);
    }
}
