//! Hooks of remote hypervisors, their discovered VMs and import plans.

use novacron_model::{BulkImport, DiscoveredVm, Hypervisor};
use novacron_store::version::{BULK_IMPORTS, DRIVERS};

use super::{Controlled, Hooks, QuotaUsage, Since, TaskHooks};
use crate::compute::hypervisor;
use crate::compute::import::bulk;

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

impl Controlled for BulkImport {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(BULK_IMPORTS, "an import plan"),
        planner: Some(|state, key, now, _| bulk::plan(state, key, now)),
        related: None,
        quota: QuotaUsage::None,
        tasks: Some(TaskHooks {
            goal: |state, project, task, _| bulk::goal(state, project, task),
            progress_node: |_, _| None,
        }),
        // A worker never gets a hypervisor's password.
        worker: None,
    };
}
