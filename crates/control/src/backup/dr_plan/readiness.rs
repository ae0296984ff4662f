//! Scans a DR plan's repository at intervals, and derives the plan's recovery points.

use std::collections::BTreeMap;

use novacron_model::backup::dr_plan::{DrPlanState, DrReadiness, DrVm, RecoveryPoint};
use novacron_model::backup::job::{BackupJobSpec, BackupOperation};
use novacron_model::backup::order::is_future;
use novacron_model::backup::repository::RepositoryState;
use novacron_model::{Backup, BackupJob, DrPlan, Level, Name, Object, Repository, Result, Time};
use novacron_store::object;
use uuid::Uuid;

use crate::backup::usable::{newest_usable, usable_since};
use crate::controller::Controller;

/// Each VM's newest usable backup in the plan's repository, by the VM's name.
pub(super) fn newest_backups(
    controller: &Controller<'_>,
    plan: &Object<DrPlan>,
    before: Option<Time>,
) -> BTreeMap<Name, Object<Backup>> {
    let backups = object::list::<Backup>(controller.state, Some(controller.scope()));
    let mut by_uid: BTreeMap<Uuid, Vec<&Object<Backup>>> = BTreeMap::new();
    for backup in backups.iter().filter(|backup| backup.spec.repository == plan.spec.repository) {
        let data = backup.status.data.as_ref().filter(|data| !data.is_archive);
        if let Some(data) = data.filter(|data| before.is_none_or(|limit| data.taken <= limit)) {
            by_uid.entry(data.vm_uid).or_default().push(backup);
        }
    }

    // A name means the VM that was last backed up under it. Future times sort first.
    let now = controller.now;
    let mut usable = Vec::new();
    for (uid, backups) in &by_uid {
        usable
            .extend(backups.iter().filter_map(|backup| Some((usable_since(backup)?, uid, backup))));
    }
    usable.sort_by_key(|(taken, ..)| (!is_future(*taken, now), *taken));
    let owners: BTreeMap<&Name, &Uuid> =
        usable.into_iter().map(|(_, uid, backup)| (&backup.spec.vm, uid)).collect();

    // If that VM has been renamed since, neither it nor an earlier VM stands in for the name.
    let mut newest = BTreeMap::new();
    for (name, uid) in owners {
        let backup = newest_usable(&by_uid[uid], now).filter(|backup| backup.spec.vm == *name);
        newest.extend(backup.map(|backup| (name.clone(), backup.clone())));
    }
    newest
}

pub(super) fn update(
    controller: &mut Controller<'_>,
    plan: &Object<DrPlan>,
) -> Result<DrReadiness> {
    let old = plan.status.readiness.clone().unwrap_or_default();
    let mut new = old.clone();
    scan(controller, plan, &mut new);
    let backups = newest_backups(controller, plan, None);
    let point = |vm: &DrVm| {
        let backup = backups.get(&vm.name);
        RecoveryPoint {
            vm: vm.name.clone(),
            backup: backup.and_then(|backup| Name::new(backup.name()).ok()),
            taken: backup.and_then(usable_since),
        }
    };
    new.vms = plan.spec.vms.iter().map(point).collect();
    let known_age =
        |point: &RecoveryPoint| point.taken.filter(|time| !is_future(*time, controller.now));
    new.recovery_point = new.vms.iter().map(known_age).min().flatten();
    let deadline = new.recovery_point.zip(plan.spec.rpo_target).map(|(time, rpo)| time.plus(rpo));
    new.rpo_missed = deadline.is_some_and(|deadline| deadline < controller.now);
    let problem = |readiness: &DrReadiness| readiness.scanned.and(readiness.problem());
    // After a failover, the other cluster is not expected to send backups.
    if let (None, Some(problem)) = (problem(&old), problem(&new))
        && plan.status.state != DrPlanState::FailedOver
    {
        let text = format!("DR plan \"{}\" is at risk: {problem}", plan.name());
        controller.note(Level::Warning, "dr-plan.at-risk", text)?;
    }
    Ok(new)
}

/// Records the result of a scan, or starts one when it is due.
fn scan(controller: &mut Controller<'_>, plan: &Object<DrPlan>, readiness: &mut DrReadiness) {
    let (spec, now) = (&plan.spec, controller.now);
    if let Some(task) = readiness.scan_task {
        if let Some(result) = controller.outcome(task) {
            readiness.scanned = Some(controller.task(task).map_or(now, |task| task.meta.created));
            readiness.scan_error = result.err().map(|error| error.message);
            readiness.scan_task = None;
        }
        return;
    }
    // A run would take a scan from a clock that was ahead for its own.
    readiness.scanned.take_if(|scanned| is_future(*scanned, now));
    let run_started = plan.status.run.as_ref().map(|run| run.started);
    let is_current = readiness.generation == plan.meta.generation
        && readiness.scanned >= run_started
        && readiness.scanned.is_some_and(|scanned| now < scanned.plus(spec.scan_interval));
    let repository = controller.get::<Repository>(&spec.repository);
    let is_opening = repository.is_some_and(|it| it.status.state == RepositoryState::Pending);
    // A run starts with a scan, which must not appear older than the run on a slower clock.
    if is_current || is_opening || run_started.is_some_and(|started| now < started) {
        return;
    }
    readiness.generation = plan.meta.generation;
    let job = BackupJobSpec::new(BackupOperation::Scan, spec.repository.clone());
    match controller.create::<BackupJob>(plan.name(), BTreeMap::new(), job) {
        Ok((_, task)) => readiness.scan_task = Some(task),
        Err(error) => (readiness.scanned, readiness.scan_error) = (Some(now), Some(error.message)),
    }
}
