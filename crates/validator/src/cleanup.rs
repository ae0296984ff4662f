//! Removes what a validation has created, however far its run has come.

use std::time::Duration;

use novacron_client::failure::Result;
use novacron_model::backup::key;
use novacron_model::{Backup, BackupJob, BackupKey, Image, Kind, Network, Object, Project, Vm};
use serde_json::json;

use crate::api::{CLUSTER, Wait, path};
use crate::report::Report;
use crate::{Validator, backups, failover, guest, project};

/// How long a refused deletion is repeated. The volumes and ports of a VM go shortly after it.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);

pub async fn run(validator: &Validator, report: &mut Report<'_>) -> Result<()> {
    // The node's own guest may be deleted only once it is back, but the others need not wait.
    let powered_on = failover::power_on(validator, report).await;

    let found = validator.api.find::<Project>(CLUSTER, validator.project()).await?;
    if found.is_some_and(|project| validator.has_created(&project)) {
        project::unshare_image(validator).await?;

        let wait = Wait::new(RETRY_TIMEOUT);
        while let Err(failure) = delete_project(validator, report).await {
            wait.retry(failure).await?;
        }
    }
    powered_on
}

/// Deletes only the VMs, backups and networks that have the validation's label. Those that someone
/// else has put into the project stay, and the project with them.
async fn delete_project(validator: &Validator, report: &mut Report<'_>) -> Result<()> {
    let api = &validator.api;
    let project = validator.project();

    delete_vms(validator).await?;
    for backup in api.list::<Backup>(project).await? {
        if validator.has_created(&backup) {
            delete_backup(validator, &backup).await?;
        }
    }

    for network in api.list::<Network>(project).await? {
        if validator.has_created(&network) {
            delete::<Network>(validator, network.name()).await?;
        }
    }
    delete::<Image>(validator, project::IMAGE).await?;

    // The project has a key once it has tried to write a backup.
    if api.find::<BackupKey>(project, key::DEFAULT).await?.is_some() {
        prune_repositories(validator, report).await?;
        delete::<BackupKey>(validator, key::DEFAULT).await?;
    }

    api.delete(CLUSTER, &path::<Project>(CLUSTER, project)).await
}

pub async fn delete_vms(validator: &Validator) -> Result<()> {
    for vm in validator.api.list::<Vm>(validator.project()).await? {
        if validator.has_created(&vm) {
            guest::delete_vm(validator, vm.name()).await?;
        }
    }
    Ok(())
}

/// A repository that has refused a backup also refuses its deletion. Such a backup has no data, so
/// it is only removed from the list.
async fn delete_backup(validator: &Validator, backup: &Object<Backup>) -> Result<()> {
    let deleted = delete::<Backup>(validator, backup.name()).await;
    if deleted.is_ok() || backup.status.error.is_none() || backup.status.data.is_some() {
        return deleted;
    }

    let project = validator.project();
    let forced = format!("{}?force=true", path::<Backup>(project, backup.name()));
    validator.api.delete(project, &forced).await
}

async fn delete<K: Kind>(validator: &Validator, name: &str) -> Result<()> {
    validator.api.delete(validator.project(), &path::<K>(validator.project(), name)).await
}

/// Frees the data of the deleted backups. A prune covers only the data under the key that was
/// generated for this project, and never under one that someone has imported.
async fn prune_repositories(validator: &Validator, report: &mut Report<'_>) -> Result<()> {
    for repository in backups::selected_repositories(validator).await? {
        if backups::is_immutable(&repository) {
            continue;
        }

        let name = repository.name();
        if let Some(fault) = backups::known_fault(&repository) {
            warn_of_test_data(report, name, fault);
            continue;
        }

        let job = format!("prune-{}", repository.meta.uid);
        let spec = json!({
            "repository": name,
            "operation": "prune",
            "keys": [key::DEFAULT],
            "grace": 0,
            "allow_empty": true,
        });
        let draft = validator.draft(&job, &spec);

        // An interrupted cleanup may have left its job.
        delete::<BackupJob>(validator, &job).await?;

        // A repository that refuses writes would otherwise keep the project for ever.
        if let Err(failure) = validator.api.create::<BackupJob>(validator.project(), &draft).await {
            warn_of_test_data(report, name, &failure.message);
        }

        // A job keeps its key from being deleted for a moment after it has ended.
        delete::<BackupJob>(validator, &job).await?;
    }
    Ok(())
}

fn warn_of_test_data(report: &mut Report<'_>, repository: &str, cause: &str) {
    let message = format!("repository \"{repository}\" may keep test data: {cause}");
    report.warn("cleanup", message, "correct the repository's fault");
}
