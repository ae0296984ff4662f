//! Backup jobs: admission, and applying their results to the project's backups.

use novacron_model::backup::BackupVerification;
use novacron_model::backup::job::{
    BackupJobResult, BackupJobSpec, BackupJobStatus, BackupOperation,
};
use novacron_model::meta::check_labels;
use novacron_model::request::Draft;
use novacron_model::task::{Action, TaskState};
use novacron_model::{
    Backup, BackupJob, BackupKey, Error, Name, Object, Result, Seconds, Task, Time, Volume, key,
};
use novacron_store::{Snapshot, Txn, object};

use super::key::KEYS_MAX;
use super::{assign, check_bandwidth, find_by_id, guarded_txn, repository, scan, unassign};
use crate::admission::{Admitted, ProjectRef, Request, Resource, require_unchanged};
use crate::index::{self, row};
use crate::plan::Plan;
use crate::task::{Verdict, goal};
use crate::{reference, task};

const KEEP_FINISHED: Seconds = Seconds(24 * 3600);
/// The most backups whose verification one transaction records.
const BATCH: usize = 200;
/// The most damaged backups that an error message names.
const NAMED_MAX: usize = 20;

impl Resource for BackupJob {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let (state, project, mut spec) = (request.state, request.project_ref()?, draft.spec);
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        check_options(&spec)?;
        repository::resolve(state, &mut txn, &spec.repository, "spec.repository")?;
        if let Some(from) = &spec.from {
            repository::resolve(state, &mut txn, from, "spec.from")?;
        }
        resolve_keys(state, &mut txn, &project, &mut spec)?;
        let node = repository::maintenance_node(state, &spec.repository)
            .ok_or_else(|| Error::unavailable("no node is ready to run the job"))?;
        let action = match spec.operation {
            BackupOperation::Verify => Action::Verify,
            BackupOperation::Prune => Action::Prune,
            BackupOperation::Scan => Action::Scan,
            BackupOperation::Sync => Action::Sync,
        };
        let job = Object::<Self> { meta, spec, status: BackupJobStatus::default() };
        request.put_new(&mut txn, &job, Vec::new())?;
        let job_key = key::object::<Self>(Some(project.uid), job.name());
        assign(
            &mut txn,
            state,
            &job_key,
            &node,
            vec![row(index::REPOSITORY, &job.spec.repository)],
        )?;
        let task = task::start(request, &mut txn, action, &job, 0)?;
        Ok(Admitted::task(txn, task))
    }
}

fn check_options(spec: &BackupJobSpec) -> Result<()> {
    let is_sync = spec.operation == BackupOperation::Sync;
    if is_sync && spec.from.as_ref().is_none_or(|from| *from == spec.repository) {
        return Err(Error::invalid("spec.from", "a sync needs another repository to copy from"));
    }
    check_labels(&spec.selector).map_err(|error| error.at("spec.selector"))?;
    let options = [
        ("backup", spec.backup.is_some(), BackupOperation::Verify),
        ("bandwidth", spec.bandwidth.is_some() && !is_sync, BackupOperation::Verify),
        ("from", spec.from.is_some(), BackupOperation::Sync),
        ("selector", !spec.selector.is_empty(), BackupOperation::Sync),
        ("grace", spec.grace.is_some(), BackupOperation::Prune),
    ];
    for (field, is_given, operation) in options {
        if is_given && operation != spec.operation {
            let message = format!("this operation does not take spec.{field}");
            return Err(Error::invalid(format!("spec.{field}"), message));
        }
    }
    if spec.keys.len() > KEYS_MAX {
        return Err(Error::invalid("spec.keys", format!("a job has at most {KEYS_MAX} keys")));
    }
    check_bandwidth(spec.bandwidth)
}

fn resolve_keys(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    spec: &mut BackupJobSpec,
) -> Result<()> {
    let scope = Some(project.uid);
    if let Some(name) = &spec.backup {
        let backup = reference::find::<Backup>(state, txn, scope, name.as_str(), "spec.backup")?;
        if backup.spec.repository != spec.repository || backup.status.data.is_none() {
            let message =
                format!("backup \"{name}\" is not complete in repository \"{}\"", spec.repository);
            return Err(Error::conflict(message).at("spec.backup"));
        }
        spec.keys = vec![backup.spec.key];
    }
    if spec.keys.is_empty() {
        let keys = object::list::<BackupKey>(state, scope);
        spec.keys = keys.iter().map(|key| Name::new(key.name())).collect::<Result<_>>()?;
    }
    if spec.keys.is_empty() {
        return Err(Error::conflict(format!("project \"{}\" has no backup key", project.name))
            .hint("create a backup, or import a key with `novacron backup key import FILE`"));
    }
    spec.keys.sort();
    spec.keys.dedup();
    for name in &spec.keys {
        if object::get::<BackupKey>(state, scope, name.as_str())?.is_none() {
            return Err(Error::not_found("backup-key", name.as_str()).at("spec.keys"));
        }
    }
    Ok(())
}

pub(crate) fn plan(state: &Snapshot, job_key: &str, now: Time) -> Result<Plan> {
    let Some(job) = object::by_key::<BackupJob>(state, job_key)? else {
        return Ok(Plan::default());
    };
    let project = ProjectRef::of(state, &job)?;
    let expiry = job.status.result.as_ref().map(|result| result.finished.plus(KEEP_FINISHED));
    if job.meta.deleting.is_some() || expiry.is_some_and(|expiry| expiry <= now) {
        let mut txn = Txn::new().freeing();
        object::remove(&mut txn, state, Some(project.uid), &job);
        return Ok(Plan::commit(txn));
    }
    if let Some(txn) = scan::import_found(state, job_key, &project, &job, now)? {
        return Ok(Plan::commit(txn));
    }
    let location = job.status.location.as_ref();
    match (&job.status.result, location) {
        (None, _) => repository::keep_assigned(state, job_key, &job.spec.repository, location, now),
        (Some(result), Some(_)) => {
            if let Some(txn) = super::listing::apply(state, job_key, &project, &job, result)? {
                return Ok(Plan::commit(txn));
            }
            let txn = record_verification(state, job_key, &project, &job, result)?;
            Ok(Plan::commit(txn.unwrap_or_else(|| unassign(state, job_key))))
        }
        (Some(result), None) => Ok(Plan::wake(result.finished.plus(KEEP_FINISHED))),
    }
}

/// Records a verification in a batch of the backups that it covered; `None` when all have it.
fn record_verification(
    state: &Snapshot,
    job_key: &str,
    project: &ProjectRef,
    job: &Object<BackupJob>,
    result: &BackupJobResult,
) -> Result<Option<Txn>> {
    if job.spec.operation != BackupOperation::Verify || result.error.is_some() {
        return Ok(None);
    }
    let outcome = |backup: &Object<Backup>| {
        let data = backup.status.data.as_ref()?;
        let intact = !result.damaged_backups.contains(&data.id);
        let is_covered = match &job.spec.backup {
            Some(name) => name.as_str() == backup.name(),
            // A backup that was still running when the job began may not have been read.
            None => {
                job.spec.keys.contains(&backup.spec.key)
                    && job.meta.created.since(data.taken) > data.duration_ms
            }
        };
        let is_newer = backup.status.verification.is_none_or(|old| old.time < result.finished);
        (backup.spec.repository == job.spec.repository && is_newer && (is_covered || !intact))
            .then_some(BackupVerification { time: result.finished, intact })
    };
    let backups = object::list::<Backup>(state, Some(project.uid));
    let outcomes = backups.iter().filter_map(|backup| Some((backup, outcome(backup)?)));
    let mut txn = guarded_txn(state, job_key);
    for (backup, verification) in outcomes.take(BATCH) {
        require_unchanged(&mut txn, Some(project.uid), backup);
        let backup_key = key::object::<Backup>(Some(project.uid), backup.name());
        object::put_section(&mut txn, state, &backup_key, "verification", &verification, vec![])?;
    }
    Ok((!txn.puts.is_empty()).then_some(txn))
}

pub(crate) fn goal(state: &Snapshot, project: &ProjectRef, task: &Object<Task>) -> Result<Verdict> {
    goal::evaluate_target::<BackupJob>(state, project, task, |_, job| {
        match (job.status.state, &job.status.result) {
            (TaskState::Succeeded, _) => Verdict::Done,
            (TaskState::Failed, Some(result)) => Verdict::Failed(
                result.error.clone().unwrap_or_else(|| damage_error(state, project, job, result)),
            ),
            _ => Verdict::Wait,
        }
    })
}

fn damage_error(
    state: &Snapshot,
    project: &ProjectRef,
    job: &Object<BackupJob>,
    result: &BackupJobResult,
) -> Error {
    let repository = &job.spec.repository;
    let count = result.damaged_backups.len();
    if count == 0 {
        let message = format!("repository \"{repository}\" has damaged files that no backup needs");
        return Error::conflict(message).hint("remove them with `novacron backup prune`");
    }
    let volumes = object::list::<Volume>(state, Some(project.uid));
    let archived = |id: &uuid::Uuid| {
        volumes.iter().find(|it| it.status.archive.as_ref().is_some_and(|it| it.id == *id))
    };
    let name =
        |id: &uuid::Uuid| match (find_by_id(state, project.uid, repository, *id), archived(id)) {
            (Some(backup), _) => format!("\"{}\"", backup.name()),
            (None, Some(volume)) => format!("the archive of volume \"{}\"", volume.name()),
            (None, None) => id.to_string(),
        };
    let mut names: Vec<String> = result.damaged_backups.iter().take(NAMED_MAX).map(name).collect();
    if count > NAMED_MAX {
        names.push(format!("and {} more", count - NAMED_MAX));
    }
    let names = names.join(", ");
    let hint = if result.damaged_backups.iter().any(|id| archived(id).is_some()) {
        "an archive is its volume's only copy; recover the repository's files before a prune"
    } else {
        "back up their VMs again, and check the repository's storage"
    };
    Error::conflict(format!("repository \"{repository}\" has damaged backups: {names}")).hint(hint)
}
