//! Hooks of backup policies, boot tests and DR plans.

use novacron_model::{BackupPolicy, BootTest, DrPlan, Vm, key};
use novacron_store::version::BACKUPS;
use novacron_store::{ReadExt, Snapshot, object};

use super::{Controlled, Hooks, QuotaUsage, Since, TaskHooks};
use crate::backup::{boot_test, dr_plan, policy};
use crate::cluster::worker::{References, WorkerRules, Write};
use crate::storage::storage_placement::LOCATION;

impl Controlled for BackupPolicy {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(BACKUPS, "a backup policy"),
        planner: Some(|state, key, now, _| policy::plan(state, key, now)),
        related: None,
        quota: QuotaUsage::None,
        tasks: Some(TaskHooks {
            goal: |state, project, task, _| policy::goal(state, project, task),
            progress_node: |_, _| None,
        }),
        worker: None,
    };
}

impl Controlled for BootTest {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(BACKUPS, "a boot test"),
        planner: Some(|state, key, now, _| boot_test::plan(state, key, now)),
        related: None,
        quota: QuotaUsage::None,
        tasks: Some(TaskHooks {
            goal: |state, project, task, _| boot_test::goal(state, project, task),
            progress_node: |state, key| {
                Some(object::by_key::<Self>(state, key).for_display()?.status.location?.node)
            },
        }),
        worker: Some(WorkerRules {
            references: Some(boot_test_references),
            assignment: Some(|key| Some(key::section(key, LOCATION))),
            writes: &[("probe", Write::Assigned)],
            ..WorkerRules::REFERENCED
        }),
    };
}

impl Controlled for DrPlan {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(BACKUPS, "a DR plan"),
        planner: Some(|state, key, now, _| dr_plan::plan(state, key, now)),
        related: Some(crate::site::replication::in_project_of),
        quota: QuotaUsage::None,
        tasks: Some(TaskHooks {
            goal: |state, project, task, _| dr_plan::goal(state, project, task),
            progress_node: |_, _| None,
        }),
        worker: None,
    };
}

fn boot_test_references(state: &Snapshot, key: &str, references: &mut References) {
    let Some(test) = object::by_key::<BootTest>(state, key).skip_undecodable() else { return };
    references.add_project(&test);
    if let Some(guest) = &test.status.guest {
        references.add::<Vm>(guest.vm.as_str());
    }
}
