//! The step of a policy's run that deletes the backups beyond its retention.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use novacron_model::backup::boot_test::BootTestState;
use novacron_model::backup::policy::{PolicyRun, PolicyStep, RetentionDecision};
use novacron_model::backup::{BackupState, order};
use novacron_model::{Backup, Code, Error, Level, Name, Object, Result, Seconds, Time};
use novacron_store::{ReadExt, Txn};
use uuid::Uuid;

use super::PolicyPass;
use super::prune_schedule::Cause;
use crate::backup::usable::{newest_usable, taken_at_if_usable};
use crate::backup::{find_by_id, pin, repository};
use crate::storage::{storage_placement, volume_copy};

/// How long a run waits for its deletions before it goes on.
const DELETION_TIMEOUT: Seconds = Seconds(600);
/// How long another cluster's restore may hold up a deletion before that counts as a failure.
const CONFLICT_TIMEOUT: Seconds = Seconds(24 * 3600);
const NEWEST_BOOTED: &str = "newest that booted";
const ORIGINAL_KEPT: &str = "original is kept";

impl PolicyPass<'_> {
    /// Deletes one expired backup. Returns `true` once none is left and the deletions have ended.
    pub(super) fn expire(&mut self, run: &mut PolicyRun) -> Result<bool> {
        if self.delete_next_expired(run.started)? {
            return Ok(false);
        }

        // A deletion that fails is an error of the run, but waiting must not delay the next run.
        let now = self.controller.now;
        let deleting = || self.backups.iter().filter(|backup| backup.meta.deleting.is_some());
        let is_waiting = deleting().any(|backup| backup.status.delete_error.is_none());
        let error = deleting().find_map(|backup| deletion_failure(backup, now));
        if is_waiting && !self.is_due() && now < run.step_started.plus(DELETION_TIMEOUT) {
            self.wake_at(now.plus(Seconds(1)));
            return Ok(false);
        }

        if let Some(error) = error {
            self.fail_step(run, &error.message)?;
        }
        Ok(true)
    }

    /// Requests the deletion of one backup that no retention rule or exemption keeps, and returns
    /// whether it has. It stops at one, because a reconciliation submits at most one request.
    fn delete_next_expired(&mut self, run_started: Time) -> Result<bool> {
        for decision in self.decide_retention(run_started)? {
            if !decision.kept_by.is_empty() {
                continue;
            }
            let Some(backup) = self.controller.get::<Backup>(&decision.backup)? else { continue };

            let deleted = self.controller.submit(|request| {
                let mut txn = Txn::new();

                // If this repository points to the same storage as another one, the deletion would
                // destroy that repository's backup.
                repository::check_distinct(request.state, &backup.spec.repository)?;
                volume_copy::require_not_being_copied(request.state, &mut txn, &backup)?;

                // This requires that the backup's spec is unchanged at commit, so a backup that a
                // user pins meanwhile is not deleted.
                storage_placement::mark_for_deletion(request, &mut txn, &backup)?;
                Ok((txn, ()))
            });

            // A refusal does not fail this step. A backup that is attached or being restored
            // expires in a later run, and the next prune reports a duplicate repository.
            if deleted.is_ok() {
                let is_replica = backup.spec.repository != self.policy.spec.repository;
                let step = if is_replica { PolicyStep::PruneReplica } else { PolicyStep::Prune };
                self.schedule_prune(step, Cause::UnusedData);

                let name = backup.name();
                let policy = self.policy.name();
                let text = format!("backup \"{name}\" expired under policy \"{policy}\"");
                self.controller.record_event(Level::Info, "backup.expired", text)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// What a prune would keep. A replica expires after its original, in the same run.
    pub(super) fn preview_retention(&self) -> Result<Vec<RetentionDecision>> {
        let mut decisions = self.decide_retention(self.controller.now)?;
        let id_of = |decision: &RetentionDecision| {
            self.controller.get::<Backup>(&decision.backup).for_display()?.status.stored_id()
        };
        let expired = decisions.iter().filter(|decision| decision.kept_by.is_empty());
        let expired: BTreeSet<Uuid> = expired.filter_map(id_of).collect();

        for decision in &mut decisions {
            if id_of(decision).is_some_and(|id| expired.contains(&id)) {
                decision.kept_by.retain(|reason| reason != ORIGINAL_KEPT);
            }
        }
        Ok(decisions)
    }

    /// Lists the reasons to keep each of the policy's backups; one without any has expired. Backups
    /// that are already being deleted are left out. A failed one stays until the next run.
    fn decide_retention(&self, run_started: Time) -> Result<Vec<RetentionDecision>> {
        // The rules count the backups of each VM in each repository separately. Unfinished and
        // failed backups have no `data`, and so no VM and no time. Only an exemption keeps them.
        let mut groups: BTreeMap<(&Name, Option<Uuid>), Vec<&Object<Backup>>> = BTreeMap::new();
        for backup in self.backups.iter().filter(|backup| backup.meta.deleting.is_none()) {
            let vm_uid = backup.status.data.as_ref().map(|data| data.vm_uid);
            groups.entry((&backup.spec.repository, vm_uid)).or_default().push(backup);
        }

        // `exemption` needs the VMs that this cluster has backed up, so that another cluster's
        // replicas do not expire. Only a backup that was created here has a `source`.
        let sources = self.backups.iter().filter_map(|backup| backup.status.source.as_ref());
        let own_vms: BTreeSet<Uuid> = sources.map(|source| source.vm_uid).collect();

        let mut decisions = Vec::new();
        for backups in groups.values() {
            let rules = self.apply_rules(backups)?;
            for backup in backups {
                let by_rule = taken(backup).and_then(|time| rules.get(&time));
                let mut kept_by = by_rule.cloned().unwrap_or_default();
                kept_by.extend(self.exemption(backup, &own_vms, run_started));
                decisions.push(RetentionDecision {
                    backup: Name::new(backup.name())?,
                    vm: backup.spec.vm.clone(),
                    repository: backup.spec.repository.clone(),
                    taken_at: taken(backup),
                    kept_by: kept_by.into_iter().map(str::to_owned).collect(),
                });
            }
        }

        decisions
            .sort_by_key(|row| (row.repository.clone(), row.vm.clone(), Reverse(row.taken_at)));
        Ok(decisions)
    }

    /// The reason to keep a backup whatever the retention rules say, or `None` if they alone
    /// decide. `own_vms` are the VMs that this policy has backed up in this cluster.
    fn exemption(
        &self,
        backup: &Object<Backup>,
        own_vms: &BTreeSet<Uuid>,
        run_started: Time,
    ) -> Option<&'static str> {
        let spec = &self.policy.spec;
        let repository = &backup.spec.repository;

        // A backup without `data` is unfinished or has failed. A failed one stays until the next
        // run.
        let Some(data) = &backup.status.data else {
            let failed_earlier = backup.status.error.is_some() && backup.meta.created < run_started;
            return if failed_earlier { None } else { Some("part of the current run") };
        };

        if pin::is_pinned(backup) {
            return Some("pinned");
        }
        if backup.status.active_lock(self.controller.now).is_some() {
            return Some("immutable");
        }

        let state = self.controller.state;
        let project = self.controller.scope();
        if *repository == spec.repository {
            // A replication that continues in the background may have yet to copy this backup.
            let lacks_backup = |replica| find_by_id(state, project, replica, data.id).is_none();
            if self.is_in_background(PolicyStep::Replicate)
                && spec.replicate_to.as_ref().is_some_and(lacks_backup)
            {
                return Some("not replicated yet");
            }

            // Labels tie a backup to its policy. A backup that a repository scan has imported has
            // its original labels, which a user may have changed since, so the policy keeps it.
            let is_from_scan = backup.status.source.is_none();
            return if is_from_scan { Some("found by a scan") } else { None };
        }

        // The policy expires completed backups only in the repositories that its spec now names.
        if Some(repository) != spec.replicate_to.as_ref() {
            return Some("in another repository");
        }

        // The backup is in the replica repository. If its VM was not backed up here, it may belong
        // to another cluster's policy of the same name.
        if !own_vms.contains(&data.vm_uid) {
            return Some("found by a scan");
        }

        // A replica stays while its original exists and is not being deleted, because the next
        // replication would copy it again.
        let original = find_by_id(state, project, &spec.repository, data.id)?;
        if original.meta.deleting.is_some() { None } else { Some(ORIGINAL_KEPT) }
    }

    /// Applies the retention rules to the backups of one VM in one repository. Returns the times of
    /// the backups to keep, each with the names of the rules that keep it.
    fn apply_rules(
        &self,
        backups: &[&Object<Backup>],
    ) -> Result<BTreeMap<Time, Vec<&'static str>>> {
        let spec = &self.policy.spec;
        let now = self.controller.now;
        let all = backups.iter().copied().filter_map(taken).collect();
        let intact = backups.iter().copied().filter_map(taken_at_if_usable).collect();
        // The rules run a second time on only the intact backups, so that a damaged backup cannot
        // take the place of an intact one and make it expire.
        let mut kept = spec.keep.select(&spec.schedule, &all, now)?;
        kept.extend(spec.keep.select(&spec.schedule, &intact, now)?);

        // A wrong clock can make a recent backup look older than its predecessor. Each backup
        // records its predecessors, so the rule `last` (keep the last N) also follows that order.
        let usable = backups.iter().filter(|backup| taken_at_if_usable(backup).is_some());
        let usable = usable.filter_map(|backup| backup.status.data.as_ref()).collect();
        for data in order::last_with_earlier_time(usable, spec.keep.last, now) {
            kept.entry(data.taken).or_insert_with(|| vec!["last"]);
        }

        // The newest usable backup always stays, as does the newest that has passed a boot test.
        let mut booted = backups.to_vec();
        booted.retain(|backup| {
            backup.status.boot_test.as_ref().is_some_and(|test| test.state == BootTestState::Passed)
        });
        for (backups, reason) in [(backups, "newest"), (&booted[..], NEWEST_BOOTED)] {
            if let Some(time) = newest_usable(backups, now).and_then(taken) {
                kept.entry(time).or_insert_with(|| vec![reason]);
            }
        }

        // Damage does not end that protection. A verification or a repair may clear the mark, and
        // no later backup is known to boot.
        booted.retain(|backup| backup.status.state != BackupState::Missing);
        let booted = booted.iter().filter_map(|backup| backup.status.data.as_ref());
        if let Some(data) = order::newest(booted, now) {
            kept.entry(data.taken).or_insert_with(|| vec![NEWEST_BOOTED]);
        }
        Ok(kept)
    }
}

/// Why a backup cannot be deleted, unless that is likely to end by itself.
fn deletion_failure(backup: &Object<Backup>, now: Time) -> Option<Error> {
    let error = backup.status.delete_error.clone()?;
    let is_recent = now < backup.meta.deleting?.plus(CONFLICT_TIMEOUT);
    if error.code == Code::Conflict && is_recent { None } else { Some(error) }
}

fn taken(backup: &Object<Backup>) -> Option<Time> {
    backup.status.data.as_ref().map(|data| data.taken)
}
