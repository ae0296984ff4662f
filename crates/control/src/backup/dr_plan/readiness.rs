//! Scans a DR plan's repository at intervals, and derives the plan's recovery points.

use std::collections::BTreeMap;

use novacron_model::backup::dr_plan::{DrPlanState, DrReadiness, DrVm, RecoveryPoint};
use novacron_model::backup::job::{BackupJobSpec, BackupOperation};
use novacron_model::backup::order::is_future;
use novacron_model::backup::repository::RepositoryState;
use novacron_model::{Backup, BackupJob, DrPlan, Level, Name, Object, Repository, Result, Time};
use novacron_store::{ReadExt, object};
use uuid::Uuid;

use crate::backup::usable::{newest_usable, taken_at_if_usable};
use crate::controller::Controller;

/// Each VM's newest usable (complete and undamaged) backup in the plan's repository, by VM name.
///
/// With `before`, later backups are ignored. Archives hold a volume and no VM, so they never count.
pub(super) fn newest_backups(
    controller: &Controller<'_>,
    plan: &Object<DrPlan>,
    before: Option<Time>,
) -> BTreeMap<Name, Object<Backup>> {
    let backups = object::list::<Backup>(controller.state, Some(controller.scope()));
    let mut by_uid: BTreeMap<Uuid, Vec<&Object<Backup>>> = BTreeMap::new();
    let repository = plan.spec.repository.as_ref();
    for backup in backups.iter().filter(|backup| Some(&backup.spec.repository) == repository) {
        let Some(data) = &backup.status.data else { continue };
        if !data.is_archive && before.is_none_or(|limit| data.taken <= limit) {
            by_uid.entry(data.vm_uid).or_default().push(backup);
        }
    }

    // Several VMs may have had the same name. It resolves to the one that was last backed up under
    // it, because later entries replace earlier ones in `uid_by_name`. Times in the future cannot
    // be right, so they sort first.
    let now = controller.now;
    let mut usable = Vec::new();
    for (uid, backups) in &by_uid {
        for backup in backups {
            if let Some(taken) = taken_at_if_usable(backup) {
                usable.push((taken, uid, backup));
            }
        }
    }
    usable.sort_by_key(|(taken, ..)| (!is_future(*taken, now), *taken));
    let uid_by_name: BTreeMap<&Name, &Uuid> =
        usable.into_iter().map(|(_, uid, backup)| (&backup.spec.vm, uid)).collect();

    // If that VM's newest backup has another name, the VM has been renamed since. The old name then
    // gets no backup, rather than an outdated one or that of an earlier VM.
    let mut newest = BTreeMap::new();
    for (name, uid) in uid_by_name {
        if let Some(backup) = newest_usable(&by_uid[uid], now)
            && backup.spec.vm == *name
        {
            newest.insert(name.clone(), backup.clone());
        }
    }
    newest
}

/// Computes the plan's recovery points, starts a scan of its repository if one is due, and records
/// a warning when the plan becomes at risk: a failover could be incomplete or miss the RPO target.
///
/// A VM's recovery point is its newest usable backup, and the plan's is the oldest of those. The
/// caller stores the result.
pub(super) fn update(
    controller: &mut Controller<'_>,
    plan: &Object<DrPlan>,
) -> Result<DrReadiness> {
    let old = plan.status.readiness.clone().unwrap_or_default();
    let mut new = old.clone();
    advance_scan(controller, plan, &mut new);

    let taken_before = None;
    let backups = newest_backups(controller, plan, taken_before);
    let point = |vm: &DrVm| {
        let backup = backups.get(&vm.name);
        RecoveryPoint {
            vm: vm.name.clone(),
            backup: backup.and_then(|backup| Name::new(backup.name()).ok()),
            taken: backup.and_then(taken_at_if_usable),
        }
    };
    new.vms = plan.spec.vms.iter().map(point).collect();

    // `None` is the minimum, so one VM without a credible backup leaves the plan without a point.
    let credible_time =
        |point: &RecoveryPoint| point.taken.filter(|time| !is_future(*time, controller.now));
    new.recovery_point = new.vms.iter().map(credible_time).min().flatten();
    // A plan without a recovery point is not late; `problem` reports its missing backup instead.
    new.rpo_missed = match (new.recovery_point, plan.spec.rpo_target) {
        (Some(time), Some(target)) => time.plus(target) < controller.now,
        _ => false,
    };

    // There is no warning before the first scan, when the backups are not known yet, or after a
    // failover, when the VMs' original cluster is not expected to send any more.
    let was_at_risk = old.scanned.is_some() && old.problem().is_some();
    if !was_at_risk
        && new.scanned.is_some()
        && let Some(problem) = new.problem()
        && plan.status.state != DrPlanState::FailedOver
    {
        let text = format!("DR plan \"{}\" is at risk: {problem}", plan.name());
        controller.record_event(Level::Warning, "dr-plan.at-risk", text)?;
    }
    Ok(new)
}

/// Records the result of a scan of the plan's repository for new backups, or starts a scan when one
/// is due: after the interval, a change of the spec, or the start of a run (a test or failover).
fn advance_scan(
    controller: &mut Controller<'_>,
    plan: &Object<DrPlan>,
    readiness: &mut DrReadiness,
) {
    let spec = &plan.spec;
    let Some(repository_name) = &spec.repository else { return };
    let now = controller.now;
    if let Some(task) = readiness.scan_task {
        if let Some(result) = controller.outcome(task) {
            // A scan is dated by its start, because it may have missed the backups that came later.
            readiness.scanned = Some(
                controller.task(task).skip_undecodable().map_or(now, |task| task.meta.created),
            );
            readiness.scan_error = result.err().map(|error| error.message);
            readiness.scan_task = None;
        }
        return;
    }

    // A run waits for a scan that is no older than the run. A time in the future would satisfy it
    // without a new scan, so such a time is forgotten.
    readiness.scanned.take_if(|scanned| is_future(*scanned, now));

    // `None` is less than any time, so without a run the comparison with `run_started` holds.
    let run_started = plan.status.run.as_ref().map(|run| run.started);
    let is_current = readiness.generation == plan.meta.generation
        && readiness.scanned >= run_started
        && readiness.scanned.is_some_and(|scanned| now < scanned.plus(spec.scan_interval));

    // Until a node has checked the repository, a scan would be refused and count as failed.
    let repository = controller.get::<Repository>(repository_name).skip_undecodable();
    let is_repository_pending =
        repository.is_some_and(|repository| repository.status.state == RepositoryState::Pending);

    // The node that admitted the run may have a clock that is ahead of the leader's. A scan that
    // started now would then seem older than the run, and would not count for it.
    let is_clock_behind = run_started.is_some_and(|started| now < started);
    if is_current || is_repository_pending || is_clock_behind {
        return;
    }

    readiness.generation = plan.meta.generation;
    let job = BackupJobSpec::new(BackupOperation::Scan, repository_name.clone());
    match controller.create::<BackupJob>(plan.name(), BTreeMap::new(), job) {
        Ok((_, task)) => readiness.scan_task = Some(task),
        Err(error) => {
            // A refused scan counts as a failed one. It is repeated after the interval, and a run
            // goes on with the backups that are already known.
            readiness.scanned = Some(now);
            readiness.scan_error = Some(error.message);
        }
    }
}
