//! Hooks of repositories, backups, backup keys and backup jobs.

use novacron_model::backup::job::{BackupOperation, FOUND, LISTED};
use novacron_model::backup::{DEFINITION, PIN};
use novacron_model::{Backup, BackupJob, BackupKey, Name, Repository, Vm, key};
use novacron_store::version::BACKUPS;
use novacron_store::{ReadExt, Snapshot, object};

use super::{Controlled, Hooks, QuotaUsage, Since, TaskHooks};
use crate::backup::{self, job, repository, restore, secrets};
use crate::cluster::worker::{References, Sections, WorkerRules, Write};
use crate::index;
use crate::storage::storage_placement::LOCATION;

/// The rules of an object whose `#location` assigns it to a node.
const ASSIGNED: WorkerRules = WorkerRules {
    global: None,
    sections: Sections::All,
    references: None,
    follow_from_index: false,
    assignment: Some(|key| Some(key::section(key, LOCATION))),
    writes: &[],
};

impl Controlled for Repository {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(BACKUPS, "a backup repository"),
        planner: Some(|state, key, now, _| repository::plan(state, key, now)),
        related: None,
        quota: QuotaUsage::None,
        tasks: None,
        worker: Some(WorkerRules { writes: &[("check", Write::Assigned)], ..ASSIGNED }),
    };
}

impl Controlled for Backup {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(BACKUPS, "a backup"),
        planner: Some(|state, key, now, _| backup::plan(state, key, now)),
        related: None,
        quota: QuotaUsage::None,
        tasks: Some(TaskHooks {
            goal: |state, project, task, _| backup::goal(state, project, task),
            progress_node: backup_progress_node,
        }),
        worker: Some(WorkerRules {
            references: Some(backup_references),
            writes: &[
                ("data", Write::Assigned),
                (DEFINITION, Write::Assigned),
                ("error", Write::Assigned),
                ("delete_error", Write::Assigned),
                (PIN, Write::Assigned),
                (key::CLEANED, Write::Assigned),
            ],
            ..ASSIGNED
        }),
    };
}

impl Controlled for BackupKey {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(BACKUPS, "a backup key"),
        planner: None,
        related: None,
        quota: QuotaUsage::None,
        tasks: None,
        worker: Some(WorkerRules::REFERENCED),
    };
}

impl Controlled for BackupJob {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(BACKUPS, "a backup job"),
        planner: Some(|state, key, now, _| job::plan(state, key, now)),
        related: None,
        quota: QuotaUsage::None,
        tasks: Some(TaskHooks {
            goal: |state, project, task, _| job::goal(state, project, task),
            progress_node: |state, key| {
                Some(object::by_key::<Self>(state, key).for_display()?.status.location?.node)
            },
        }),
        worker: Some(WorkerRules {
            references: Some(job_references),
            writes: &[
                ("result", Write::Assigned),
                (FOUND, Write::Assigned),
                (LISTED, Write::Assigned),
            ],
            ..ASSIGNED
        }),
    };
}

fn backup_progress_node(state: &Snapshot, key: &str) -> Option<Name> {
    let backup = object::by_key::<Backup>(state, key).for_display()?;
    restore::in_place_node(state, &backup).or(backup.status.location.map(|location| location.node))
}

fn backup_references(state: &Snapshot, key: &str, references: &mut References) {
    let Some(backup) = object::by_key::<Backup>(state, key).skip_undecodable() else { return };
    references.add_project(&backup);
    secrets::add_references(state, key, references);
    if backup.status.is_unfinished() {
        references.add::<Vm>(backup.spec.vm.as_str());
    }
}

fn job_references(state: &Snapshot, key: &str, references: &mut References) {
    let Some(job) = object::by_key::<BackupJob>(state, key).skip_undecodable() else { return };
    references.add_project(&job);
    secrets::add_references(state, key, references);
    if let Some(backup) = &job.spec.backup {
        references.add::<Backup>(backup.as_str());
    }

    // A prune and a repair compare the repository with the backups and archives of their keys.
    if job.spec.operation != BackupOperation::Scan
        && let Some(location) = state.get(&key::section(key, LOCATION))
    {
        for row in location.index.iter().filter(|(name, _)| name == index::BACKUP_KEY) {
            references.add_indexed(row.clone());
        }
    }
}
