//! Scheduler simulation for benchmarks: places hypothetical VMs one after another and stores
//! nothing.

use novacron_model::project::PlacementPolicy;
use novacron_model::{Name, Object, Vm};
use novacron_store::Snapshot;

use super::fleet::Fleet;
use super::ties::Ties;
use super::wish::Wish;

#[derive(Debug)]
pub struct Trial {
    fleet: Fleet,
    ties: Ties,
}

impl Trial {
    /// Simulates on the nodes of a snapshot, for unconstrained VMs under this placement policy.
    pub fn of(at: &Snapshot, policy: PlacementPolicy) -> Self {
        Self { fleet: Fleet::of(at), ties: Ties { policy, ..Ties::default() } }
    }

    /// Places a VM and returns its node; `None` if it fits nowhere.
    pub fn place(&mut self, vm: &Object<Vm>) -> Option<Name> {
        let wish = Wish::of(&self.fleet, vm, &self.ties);
        let node = self.fleet.best(&wish)?.name.clone();
        self.fleet.hold(node.as_str(), vm, &wish);
        Some(node)
    }

    /// Removes a placed VM.
    pub fn remove(&mut self, vm: &Object<Vm>, node: &Name) {
        let wish = Wish::of(&self.fleet, vm, &self.ties);
        self.fleet.release(node.as_str(), &wish);
    }
}
