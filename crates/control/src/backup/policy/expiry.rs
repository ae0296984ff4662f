//! The step of a policy's run that deletes the backups beyond its retention.

use std::collections::{BTreeMap, BTreeSet};

use novacron_model::backup::boot_test::BootTestState;
use novacron_model::backup::policy::PolicyRun;
use novacron_model::{Backup, Level, Name, Object, Result, Seconds, Time};
use novacron_store::Txn;
use uuid::Uuid;

use super::PolicyPass;
use crate::backup::controller::usable_since;
use crate::storage::{storage_placement, volume_copy};

/// How long a run waits for its deletions before it prunes without them.
const DELETION_TIMEOUT: Seconds = Seconds(600);

impl PolicyPass<'_> {
    /// Deletes one expired backup. Returns `true` once none is left and the deletions have ended.
    pub(super) fn expire(&mut self, run: &mut PolicyRun) -> Result<bool> {
        for backup in self.expired_backups(run.started)? {
            let deleted = self.controller.submit(|request| {
                let mut txn = Txn::new();
                volume_copy::require_no_copies(request.state, &mut txn, &backup)?;
                storage_placement::mark_for_deletion(request, &mut txn, &backup)?;
                Ok((txn, ()))
            });
            // A backup that is being restored expires in a later run.
            if deleted.is_ok() {
                let (name, policy) = (backup.name(), self.policy.name());
                let text = format!("backup \"{name}\" expired under policy \"{policy}\"");
                self.controller.note(Level::Info, "backup.expired", text)?;
                return Ok(false);
            }
        }
        let now = self.controller.now;
        let deleting = || self.backups.iter().filter(|backup| backup.meta.deleting.is_some());
        let is_waiting = deleting().any(|backup| backup.status.delete_error.is_none());
        let error = deleting().find_map(|backup| backup.status.delete_error.clone());
        if is_waiting && now < run.step_started.plus(DELETION_TIMEOUT) {
            self.wake_at(now.plus(Seconds(1)));
            return Ok(false);
        }
        if let Some(error) = error {
            self.fail_step(run, &error.message)?;
        }
        Ok(true)
    }

    fn expired_backups(&self, run_started: Time) -> Result<Vec<Object<Backup>>> {
        let spec = &self.policy.spec;
        let present = || self.backups.iter().filter(|backup| backup.meta.deleting.is_none());
        // Another cluster with a policy of the same name may use the same repository.
        let own_vms: BTreeSet<Uuid> =
            self.backups.iter().filter_map(|it| Some(it.status.source?.vm_uid)).collect();
        let mut groups: BTreeMap<(&Name, Uuid), Vec<&Object<Backup>>> = BTreeMap::new();
        for backup in present() {
            let repository = &backup.spec.repository;
            let is_managed =
                *repository == spec.repository || Some(repository) == spec.replicate_to.as_ref();
            let data = backup.status.data.as_ref().filter(|it| own_vms.contains(&it.vm_uid));
            if let Some(data) = data.filter(|_| is_managed) {
                groups.entry((repository, data.vm_uid)).or_default().push(backup);
            }
        }
        let originals: BTreeSet<Uuid> =
            present().filter(|it| it.spec.repository == spec.repository).filter_map(id).collect();
        let is_old_failure =
            |it: &&Object<Backup>| it.status.error.is_some() && it.meta.created < run_started;
        let mut expired: Vec<&Object<Backup>> =
            present().filter(|it| it.status.data.is_none()).filter(is_old_failure).collect();
        for ((repository, _), backups) in groups {
            let kept = self.kept_times(&backups)?;
            expired.extend(backups.into_iter().filter(|backup| {
                // The next replication would copy it again.
                let has_original = *repository != spec.repository
                    && id(backup).is_some_and(|id| originals.contains(&id));
                !has_original && taken(backup).is_some_and(|taken| !kept.contains(&taken))
            }));
        }
        Ok(expired.into_iter().cloned().collect())
    }

    /// Damaged backups do not displace intact ones, and the newest backup that has booted stays.
    fn kept_times(&self, backups: &[&Object<Backup>]) -> Result<BTreeSet<Time>> {
        let (spec, now) = (&self.policy.spec, self.controller.now);
        let all = backups.iter().copied().filter_map(taken).collect();
        let intact = backups.iter().copied().filter_map(usable_since).collect();
        let mut kept = spec.keep.select(&spec.schedule, &all, now)?;
        kept.extend(spec.keep.select(&spec.schedule, &intact, now)?);
        let has_booted = |backup: &&Object<Backup>| {
            backup.status.boot_test.as_ref().is_some_and(|it| it.state == BootTestState::Passed)
        };
        kept.extend(backups.iter().copied().filter(has_booted).filter_map(usable_since).max());
        Ok(kept)
    }
}

fn taken(backup: &Object<Backup>) -> Option<Time> {
    backup.status.data.as_ref().map(|data| data.taken)
}

fn id(backup: &Object<Backup>) -> Option<Uuid> {
    backup.status.data.as_ref().map(|data| data.id)
}
