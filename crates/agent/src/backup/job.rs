//! Runs backup jobs. Every operation can be repeated, and skips the data that it had processed
//! before a crash.

use std::path::PathBuf;

use novacron_backup::Namespace;
use novacron_model::backup::job::{BackupJobResult, BackupOperation, LISTED};
use novacron_model::task::step;
use novacron_model::{Backup, BackupJob, Error, Name, Object, Result};
use novacron_store::{Key, Snapshot, object};
use tracing::{info, warn};
use uuid::Uuid;

use super::{
    commit, current, engine_error, repository, run_while, transfer, with_transfer_progress,
};
use crate::node::{Node, project_of};
use crate::report;

const DAMAGED_FILES_MAX: usize = 100;
/// The most ids that fit in one transaction.
const LISTED_MAX: usize = 50_000;

pub(super) struct JobRun<'a> {
    pub node: &'a Node,
    pub key: &'a Key,
    pub job: &'a Object<BackupJob>,
    pub result: BackupJobResult,
    /// The ids of all backups, after a complete scan or scrub.
    listed: Option<Vec<Uuid>>,
}

/// Runs a job that has no result yet, and reports the result.
pub(super) async fn run(node: &Node, state: &Snapshot, key: &Key) -> Result<()> {
    let job = object::by_key::<BackupJob>(state, key.as_str())?;
    let Some(job) = job.filter(|job| job.status.result.is_none()) else { return Ok(()) };
    let uid = job.meta.uid;

    info!(
        operation = ?job.spec.operation,
        repository = %job.spec.repository,
        "starting a backup job"
    );
    node.progress.step(uid, step::OPEN_REPOSITORY);
    let mut run = JobRun { node, key, job: &job, result: BackupJobResult::default(), listed: None };
    let is_wanted = |state: &Snapshot| current::<BackupJob>(node, state, key, uid).is_some();
    let outcome = run_while(node, is_wanted, Box::pin(run.perform())).await;

    // There is no outcome if the job was deleted or reassigned, or the agent is shutting down.
    if let Some(outcome) = outcome {
        run.report_result(outcome).await?;
    }
    node.progress.clear(uid);

    // A scrub, which verifies all of a project's backups in a repository, records its progress in a
    // journal. It is removed unless the agent is shutting down: the next daemon resumes from it.
    if !node.shutdown.is_cancelled()
        && let Some(journal) = scrub_journal(node, uid)
    {
        // Other jobs write no journal, so the file is usually absent.
        let _ = std::fs::remove_file(journal);
    }
    Ok(())
}

/// The file with the progress of a job's scrub.
fn scrub_journal(node: &Node, job: Uuid) -> Option<PathBuf> {
    Some(node.config.backup_cache_dir.as_ref()?.join(format!("scrub-{job}")))
}

impl JobRun<'_> {
    /// Carries out the job's operation on each namespace: the project's backups under one
    /// encryption key. Collects the findings in `self.result`, and the IDs of the repository's
    /// backups in `self.listed`.
    async fn perform(&mut self) -> Result<()> {
        let job = self.job;

        // A sync copies missing backups from another repository, and a repair replaces damaged data
        // from one. A sync then scans, which makes the copied backups known to the cluster.
        if let Some(from) = &job.spec.from {
            Box::pin(self.copy_from(from)).await?;
        }

        let namespaces = self.open_namespaces().await?;
        match job.spec.operation {
            BackupOperation::Scan | BackupOperation::Sync => self.scan(&namespaces).await?,
            BackupOperation::Verify => {
                for (_, namespace) in &namespaces {
                    self.verify(namespace).await?;
                }
            }
            // `copy_from` has done the repair.
            BackupOperation::Repair => {}
            BackupOperation::Prune => {
                for (key, namespace) in &namespaces {
                    self.prune(key, namespace).await?;
                }
                // A prune does not set `self.listed`. It refuses to run if a known backup is
                // missing, and leaves it to a scan to mark that backup as lost.
                return Ok(());
            }
        }

        // Any other job on the whole repository also lists its backups. The controller considers an
        // unlisted backup lost, so a list that is too long to store is omitted, not truncated.
        if self.job.spec.backup.is_none() {
            let mut ids = Vec::new();
            for (_, namespace) in &namespaces {
                let names = namespace.backup_ids().await.map_err(engine_error)?;
                ids.extend(names.iter().filter_map(|id| Uuid::parse_str(id).ok()));
            }
            self.listed = Some(ids).filter(|ids| ids.len() <= LISTED_MAX);
        }
        Ok(())
    }

    /// Stores the job's result. An error that has ended the job replaces any earlier one.
    async fn report_result(self, outcome: Result<()>) -> Result<()> {
        let Self { node, key, job, mut result, listed } = self;
        result.finished = node.now();
        if let Err(error) = outcome {
            result.error = Some(error);
        }

        if let Some(error) = &result.error {
            warn!(%error, "the backup job has failed");
        } else {
            info!(damaged_backups = result.damaged_backups.len(), "the backup job has finished");
        }

        let state = node.store.snapshot();
        let mut txn = report::section(&state, key, "result", &result)?;
        if let Some(listed) = &listed {
            object::put_section(&mut txn, &state, key.as_str(), LISTED, listed, Vec::new())?;
        }
        report::add_log(&mut txn, node, &state, key, job.meta.uid)?;
        commit(node, &state, key, txn).await
    }

    /// Opens the namespace of each key that has been used in this repository. Fails if none has.
    async fn open_namespaces(&mut self) -> Result<Vec<(Name, Namespace)>> {
        let repository = &self.job.spec.repository;
        let mut namespaces = Vec::new();
        for name in &self.job.spec.keys {
            let (opened, key) = repository::open(self.node, self.key, repository, name).await?;
            match opened.namespace(&key).await {
                Err(novacron_backup::Error::WrongKey(_)) => {}
                other => namespaces.push((name.clone(), other.map_err(engine_error)?)),
            }
        }

        if namespaces.is_empty() {
            // The repository has proved its identity, so the project's backups in it are gone.
            let is_listing = self.job.spec.operation != BackupOperation::Prune;
            if is_listing && self.job.spec.backup.is_none() {
                self.listed = Some(Vec::new());
            }

            let message = format!("repository \"{repository}\" has no data for the project's keys");
            return Err(Error::conflict(message)
                .hint("check its location, and import the key that its backups were made with"));
        }
        Ok(namespaces)
    }

    /// Reads back the backup that the job names, or else all of `namespace`, which holds the
    /// project's backups in the repository. Damage is added to `self.result`, and is not an error.
    pub(super) async fn verify(&mut self, namespace: &Namespace) -> Result<()> {
        let node = self.node;
        let spec = &self.job.spec;
        let uid = self.job.meta.uid;
        let single_backup = spec.backup.as_ref().map(|name| self.id_of(name)).transpose()?;

        // The journal lets a restarted job skip what it has already read. A repair job also calls
        // this, but gets no journal, because it may have rewritten that data before the restart.
        let can_resume = spec.operation == BackupOperation::Verify;
        let journal = if can_resume { scrub_journal(node, uid) } else { None };
        let transfer = transfer(spec.bandwidth);
        let work = async {
            match single_backup {
                Some(id) => namespace.verify(&id.to_string(), &transfer).await,
                None => namespace.resume_scrub(journal, &transfer).await,
            }
        };
        let report = with_transfer_progress(node, uid, step::VERIFY, &transfer, work).await;

        let result = &mut self.result;
        let report = match (report, single_backup) {
            (Err(novacron_backup::Error::NotFound(_)), Some(id)) => {
                warn!(backup = %id, "the backup is missing from its repository");
                result.damaged_backups.push(id);
                return Ok(());
            }
            (report, _) => report.map_err(engine_error)?,
        };
        info!(
            backups = report.checked_backups,
            bytes = report.checked_bytes,
            damaged_backups = report.affected_backups.len(),
            "verified backups"
        );

        result.backups += report.checked_backups;
        result.verified.0 += report.checked_bytes;
        let ids = report.affected_backups.iter().filter_map(|id| Uuid::parse_str(id).ok());
        result.damaged_backups.extend(ids);

        // The repository may hold the same data in several files, so a backup can be intact
        // although one of them is damaged. A job for a single intact backup omits such files.
        if single_backup.is_none() || !report.affected_backups.is_empty() {
            result.damaged_files.extend(report.damaged_objects);
        }
        result.damaged_files.truncate(DAMAGED_FILES_MAX);
        Ok(())
    }

    /// The id that a backup has in its repository.
    pub(super) fn id_of(&self, name: &Name) -> Result<Uuid> {
        let state = self.node.store.snapshot();
        let project = project_of(self.key)?;
        let backup = object::expect::<Backup>(&state, Some(project), name.as_str())?;
        Ok(backup.status.stored_id().unwrap_or(backup.meta.uid))
    }
}
