//! The scheduler alone: places VMs in sequence, accounting for earlier ones, without committing.

use std::time::Instant;

use anyhow::{Result, ensure};
use novacron_control::compute::scheduler::Simulation;
use novacron_model::tenancy::project::PlacementPolicy;

use crate::fleet::{self, Size};
use crate::trace::Arrivals;

/// Decisions per second.
pub fn rate(nodes: usize, size: Size, vms: usize) -> Result<f64> {
    let mut trial = Simulation::of(&fleet::state(nodes, size)?, PlacementPolicy::Spread);
    let arrivals = Arrivals::new(1, 1.0).take(vms);
    let vms: Result<Vec<_>> = arrivals.map(|vm| fleet::vm(vm.cpus, vm.memory)).collect();
    let vms = vms?;
    let started = Instant::now();
    let placed = vms.iter().filter_map(|vm| trial.place(vm)).count();
    let took = started.elapsed();
    ensure!(placed == vms.len(), "{placed} of {} VMs found a node", vms.len());
    Ok(f64::from(u32::try_from(placed)?) / took.as_secs_f64())
}
