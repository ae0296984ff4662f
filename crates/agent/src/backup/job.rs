//! Runs backup jobs. Every operation can be repeated, so a job starts over after a crash.

use std::time::Duration;

use novacron_backup::{Manifest, Namespace, PruneOptions};
use novacron_model::backup::BackupSpec;
use novacron_model::backup::job::{BackupJobResult, BackupOperation, FOUND, FoundBackup, LISTED};
use novacron_model::task::step;
use novacron_model::{Backup, BackupJob, Error, Name, Object, Result, key};
use novacron_store::{Key, Snapshot, object};
use uuid::Uuid;

use super::metadata::{self, Metadata};
use super::{
    POLL_INTERVAL, commit, current, engine_error, repository, run_while, transfer, with_progress,
};
use crate::node::{Node, project_of};
use crate::report;

const DAMAGED_FILES_MAX: usize = 100;
/// The most runs of a prune without a grace period. A nearly full repository needs several.
const PRUNE_RUNS_MAX: usize = 16;
/// The most ids that fit in one transaction.
const LISTED_MAX: usize = 50_000;
/// A scan reports its backups in lists of about this size.
const FOUND_BYTES: usize = 64 << 10;

struct JobRun<'a> {
    node: &'a Node,
    key: &'a Key,
    job: &'a Object<BackupJob>,
    result: BackupJobResult,
    /// The ids of all backups, after a complete scan or scrub.
    listed: Option<Vec<Uuid>>,
}

pub(super) async fn run(node: &Node, state: &Snapshot, key: &Key) -> Result<()> {
    let job = object::by_key::<BackupJob>(state, key.as_str())?;
    let Some(job) = job.filter(|job| job.status.result.is_none()) else { return Ok(()) };
    let uid = job.meta.uid;
    node.progress.step(uid, step::OPEN_REPOSITORY);
    let mut run = JobRun { node, key, job: &job, result: BackupJobResult::default(), listed: None };
    let is_wanted = |state: &Snapshot| current::<BackupJob>(node, state, key, uid).is_some();
    if let Some(outcome) = run_while(node, is_wanted, Box::pin(run.perform())).await {
        let error = outcome.err().or(run.result.error.take());
        let result = BackupJobResult { finished: node.now(), error, ..run.result };
        let state = node.store.snapshot();
        let mut txn = report::section(&state, key, "result", &result)?;
        if let Some(listed) = &run.listed {
            object::put_section(&mut txn, &state, key.as_str(), LISTED, listed, Vec::new())?;
        }
        report::add_log(&mut txn, node, &state, key, uid)?;
        commit(node, &state, key, txn).await?;
    }
    node.progress.clear(uid);
    Ok(())
}

impl JobRun<'_> {
    async fn perform(&mut self) -> Result<()> {
        if let Some(from) = &self.job.spec.from {
            Box::pin(super::sync::run(self.node, self.key, self.job, from, &mut self.result))
                .await?;
        }
        let namespaces = self.open_namespaces().await?;
        match self.job.spec.operation {
            BackupOperation::Scan | BackupOperation::Sync => self.scan(&namespaces).await?,
            BackupOperation::Verify => {
                for (_, namespace) in &namespaces {
                    self.verify(namespace).await?;
                }
            }
            BackupOperation::Prune => {
                for (_, namespace) in &namespaces {
                    self.prune(namespace).await?;
                }
                return Ok(());
            }
        }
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

    /// Skips the keys that have never been used in this repository, unless that is all of them.
    async fn open_namespaces(&self) -> Result<Vec<(Name, Namespace)>> {
        let (mut namespaces, repository) = (Vec::new(), &self.job.spec.repository);
        for name in &self.job.spec.keys {
            let (opened, key) = repository::open(self.node, self.key, repository, name).await?;
            match opened.namespace(&key).await {
                Err(novacron_backup::Error::WrongKey(_)) => {}
                other => namespaces.push((name.clone(), other.map_err(engine_error)?)),
            }
        }
        if namespaces.is_empty() {
            let message = format!("repository \"{repository}\" has no data for the project's keys");
            return Err(Error::conflict(message)
                .hint("check its location, and import the key that its backups were made with"));
        }
        Ok(namespaces)
    }

    async fn verify(&mut self, namespace: &Namespace) -> Result<()> {
        let (node, spec) = (self.node, &self.job.spec);
        let transfer = transfer(spec.bandwidth);
        let only = spec.backup.as_ref().map(|name| self.id_of(name)).transpose()?;
        let work = async {
            match only {
                Some(id) => namespace.verify(&id.to_string(), &transfer).await,
                None => namespace.scrub(&transfer).await,
            }
        };
        let measure = || (transfer.progress.done(), transfer.progress.total());
        let report = with_progress(node, (self.job.meta.uid, step::VERIFY), measure, work).await;
        let result = &mut self.result;
        let report = match (report, only) {
            (Err(novacron_backup::Error::NotFound(_)), Some(id)) => {
                result.damaged_backups.push(id);
                return Ok(());
            }
            (report, _) => report.map_err(engine_error)?,
        };
        result.backups += report.checked_backups;
        result.verified.0 += report.checked_bytes;
        let ids = report.affected_backups.iter().filter_map(|id| Uuid::parse_str(id).ok());
        result.damaged_backups.extend(ids);
        // One backup can be intact although another copy of its data is not.
        if only.is_none() || !report.affected_backups.is_empty() {
            result.damaged_files.extend(report.damaged_objects);
        }
        result.damaged_files.truncate(DAMAGED_FILES_MAX);
        Ok(())
    }

    fn id_of(&self, name: &Name) -> Result<Uuid> {
        let (state, project) = (self.node.store.snapshot(), project_of(self.key)?);
        let backup = object::expect::<Backup>(&state, Some(project), name.as_str())?;
        Ok(backup.status.data.map_or(backup.meta.uid, |data| data.id))
    }

    async fn prune(&mut self, namespace: &Namespace) -> Result<()> {
        self.node.progress.step(self.job.meta.uid, step::PRUNE);
        let mut options = PruneOptions::default();
        options.grace = self.job.spec.grace.map_or(options.grace, |it| Duration::from_secs(it.0));
        let mut report = namespace.prune(&options).await.map_err(engine_error)?;
        // One run only marks; the next one deletes.
        for _ in 1..PRUNE_RUNS_MAX {
            if !options.grace.is_zero() || report.marked_packs == 0 {
                break;
            }
            self.result.freed.0 += report.deleted_bytes;
            report = namespace.prune(&options).await.map_err(engine_error)?;
        }
        self.result.freed.0 += report.deleted_bytes;
        self.result.pending.0 += report.pending_bytes;
        let usage = namespace.usage().await.map_err(engine_error)?;
        self.result.usage.0 += usage.saturating_sub(report.pending_bytes);
        Ok(())
    }

    async fn scan(&mut self, namespaces: &[(Name, Namespace)]) -> Result<()> {
        self.node.progress.step(self.job.meta.uid, step::SCAN);
        let mut all = Vec::new();
        for (key, namespace) in namespaces {
            let listing = namespace.list().await.map_err(engine_error)?;
            let damaged = listing.damaged.iter().filter_map(|id| Uuid::parse_str(id).ok());
            self.result.damaged_backups.extend(damaged);
            all.extend(listing.backups.into_iter().map(|manifest| (manifest, key, namespace)));
        }
        all.retain(|(manifest, ..)| !super::archive::is_archive(manifest));
        all.sort_by(|a, b| a.0.id.cmp(&b.0.id));
        let (mut found, mut bytes) = (Vec::new(), 0);
        for (manifest, key, namespace) in all {
            self.result.backups += 1;
            match self.read_backup(namespace, key, &manifest).await {
                Ok(backup) => {
                    bytes += serde_json::to_vec(&backup).map_or(0, |json| json.len());
                    found.push(backup);
                }
                Err(error) if error.code == novacron_model::Code::Unavailable => return Err(error),
                // One unreadable backup must not hide the others.
                Err(_) => self.result.damaged_backups.extend(Uuid::parse_str(&manifest.id).ok()),
            }
            if bytes >= FOUND_BYTES {
                self.report_found(std::mem::take(&mut found)).await?;
                bytes = 0;
            }
        }
        self.report_found(found).await?;
        self.wait_for_import().await;
        Ok(())
    }

    async fn read_backup(
        &self,
        namespace: &Namespace,
        key: &Name,
        manifest: &Manifest,
    ) -> Result<FoundBackup> {
        let Metadata { name, vm, labels, data, .. } = Metadata::of(manifest)?;
        let (repository, key) = (self.job.spec.repository.clone(), key.clone());
        let spec =
            BackupSpec { vm, repository, key, bandwidth: None, rescan: false, scratch_limit: None };
        let definition = metadata::definition(namespace, &manifest.id).await?;
        Ok(FoundBackup { name, labels, spec, data, definition })
    }

    async fn report_found(&self, found: Vec<FoundBackup>) -> Result<()> {
        self.wait_for_import().await;
        let state = self.node.store.snapshot();
        commit(self.node, &state, self.key, report::section(&state, self.key, FOUND, &found)?).await
    }

    async fn wait_for_import(&self) {
        let section = key::section(self.key.as_str(), FOUND);
        while self.node.store.snapshot().get(&section).is_some() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
