//! Hooks of remote hypervisors and their discovered VMs.

use novacron_model::{DiscoveredVm, Hypervisor};
use novacron_store::version::DRIVERS;

use super::{Controlled, Hooks, QuotaUsage, Since};
use crate::compute::hypervisor;

impl Controlled for Hypervisor {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(DRIVERS, "a remote hypervisor"),
        planner: Some(|state, key, now, _| hypervisor::plan(state, key, now)),
        related: None,
        quota: QuotaUsage::None,
        tasks: None,
        worker: None,
    };
}

impl Controlled for DiscoveredVm {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(DRIVERS, "a remote hypervisor"),
        planner: None,
        related: None,
        quota: QuotaUsage::None,
        tasks: None,
        worker: None,
    };
}
