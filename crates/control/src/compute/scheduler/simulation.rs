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
    fleet: NodeCache,
    ties: PlacementConstraints,
}

impl Simulation {
    /// Simulates on the nodes of a snapshot, for unconstrained VMs under this placement policy.
    pub fn of(at: &Snapshot, policy: PlacementPolicy) -> Self {
        Self {
            fleet: NodeCache::of(at),
            ties: PlacementConstraints { policy, ..PlacementConstraints::default() },
        }
    }

    /// Places a VM and returns its node; `None` if it fits nowhere.
    pub fn place(&mut self, vm: &Object<Vm>) -> Option<Name> {
        let wish = PlacementRequest::of(&self.fleet, vm, &self.ties);
        let node = self.fleet.best(&wish)?.name.clone();
        self.fleet.hold(node.as_str(), vm, &wish);
        Some(node)
    }

    /// Removes a placed VM.
    pub fn remove(&mut self, vm: &Object<Vm>, node: &Name) {
        let wish = PlacementRequest::of(&self.fleet, vm, &self.ties);
        self.fleet.release(node.as_str(), &wish);
    }
}
