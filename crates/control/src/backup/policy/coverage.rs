//! Which VMs a policy selects, when its next run is due, and which VMs are overdue.

use std::collections::BTreeMap;

use novacron_model::backup::boot_test;
use novacron_model::backup::policy::{BackupPolicySpec, CoveredVm};
use novacron_model::{Backup, Level, Name, Object, Result, Seconds, Time, Vm};
use novacron_store::object;
use uuid::Uuid;

use super::PolicyPass;
use crate::backup::usable::{newest_usable, taken_at_if_usable};

/// How far the clock of a node may differ from that of the leader.
const CLOCK_SKEW: Seconds = Seconds(30);

/// Whether the policy backs the VM up.
pub(crate) fn selects(spec: &BackupPolicySpec, vm: &Object<Vm>) -> bool {
    spec.matches(&vm.meta)
        && !vm.meta.labels.contains_key(boot_test::LABEL)
        && vm.spec.disks.iter().any(|disk| !spec.exclude_disks.contains(&disk.name))
        && vm.meta.deleting.is_none()
        && vm.status.import.is_none()
        && !vm.status.is_site_copy()
}

/// The first scheduled run after both `since` and a VM's last backup.
pub(crate) fn next_due(spec: &BackupPolicySpec, since: Time, last: Option<Time>) -> Result<Time> {
    spec.schedule.after(since.max(last.unwrap_or_default().plus(CLOCK_SKEW)))
}

impl PolicyPass<'_> {
    pub(super) fn selects(&self, vm: &Object<Vm>) -> bool {
        selects(&self.policy.spec, vm)
    }

    /// The VMs that the policy selects, with the times of their newest backups and replicas. The
    /// other fields carry over from the stored status; `update_overdue` later recomputes `overdue`.
    pub(super) fn covered_vms(&self) -> Result<Vec<CoveredVm>> {
        let controller = &self.controller;
        let spec = &self.policy.spec;
        let known: BTreeMap<Uuid, &CoveredVm> =
            self.coverage.vms.iter().map(|vm| (vm.uid, vm)).collect();
        let backups = self.newest_backups(Some(&spec.repository));
        let replicas = self.newest_backups(spec.replicate_to.as_ref());

        // A time that was stored while the clock was ahead is capped or dropped.
        let is_plausible = |time: &Time| *time <= controller.now.plus(CLOCK_SKEW);
        let covered = |vm: &Object<Vm>| -> Result<CoveredVm> {
            let uid = vm.meta.uid;
            let old = known.get(&vm.meta.uid);
            Ok(CoveredVm {
                name: Name::new(vm.name())?,
                uid,
                // Runs that were due before this time do not make the VM overdue.
                since: old.map_or(controller.now, |old| old.since.min(controller.now)),
                last_backup: backups.get(&uid).copied(),
                last_replica: replicas.get(&uid).copied(),
                last_boot_test: old.and_then(|old| old.last_boot_test).filter(is_plausible),
                overdue: old.is_some_and(|old| old.overdue),
            })
        };

        let vms = object::list::<Vm>(controller.state, Some(controller.scope()));
        vms.iter().filter(|vm| self.selects(vm)).map(covered).collect()
    }

    /// The instant of each VM's newest usable backup in a repository.
    fn newest_backups(&self, repository: Option<&Name>) -> BTreeMap<Uuid, Time> {
        let mut by_vm: BTreeMap<Uuid, Vec<&Object<Backup>>> = BTreeMap::new();
        for backup in &self.backups {
            let is_wanted = Some(&backup.spec.repository) == repository;
            if is_wanted && let Some(data) = &backup.status.data {
                by_vm.entry(data.vm_uid).or_default().push(backup);
            }
        }

        let newest = |(uid, backups): (Uuid, Vec<&Object<Backup>>)| {
            let backup = newest_usable(&backups, self.controller.now)?;
            Some((uid, taken_at_if_usable(backup)?))
        };
        by_vm.into_iter().filter_map(newest).collect()
    }

    /// Updates the time of the next run, the selected VMs, and which of them are overdue.
    pub(super) fn update_coverage(&mut self) -> Result<()> {
        let policy = self.policy;
        let now = self.controller.now;
        let schedule = &policy.spec.schedule;
        let is_spec_changed = self.coverage.generation != policy.meta.generation;

        let upcoming = schedule.after(now)?;
        let next = match self.coverage.next {
            _ if policy.spec.paused => None,
            // A run that is due stays due until it starts, even if the spec has changed.
            Some(next) if next <= now => Some(next),
            // A stored time beyond the next two scheduled times was computed while the clock was
            // ahead, and is replaced. The limit is the second time and not the first: if the clock
            // steps back just after a run starts, `upcoming` is that run, which must not repeat.
            Some(next) if !is_spec_changed && next <= schedule.after(upcoming)? => Some(next),
            _ => Some(upcoming),
        };

        let mut vms = self.covered_vms()?;
        for vm in &mut vms {
            // A new schedule must not make a VM overdue for runs that it would have had earlier.
            if is_spec_changed && !vm.overdue {
                vm.since = now;
            }
            self.update_overdue(vm)?;
        }

        // A paused policy has no next run, and `wake_at` ignores a time that is not in the future.
        self.wake_at(next.unwrap_or(now));
        self.coverage.generation = policy.meta.generation;
        self.coverage.next = next;
        self.coverage.vms = vms;
        Ok(())
    }

    /// Decides whether a VM is overdue, and warns when it becomes so.
    fn update_overdue(&mut self, vm: &mut CoveredVm) -> Result<()> {
        let policy = self.policy;
        let now = self.controller.now;

        // A backup from a clock that was ahead must not hide that later ones are missing.
        let last = vm.last_backup.filter(|last| *last <= now.plus(policy.spec.overdue_after));
        let due = next_due(&policy.spec, vm.since, last)?;
        let deadline = due.plus(policy.spec.overdue_after);
        self.wake_at(deadline);

        let was_overdue = vm.overdue;
        vm.overdue = !policy.spec.paused && deadline <= now;
        if was_overdue || !vm.overdue {
            return Ok(());
        }

        let name = &vm.name;
        let policy = policy.name();
        let text =
            format!("VM \"{name}\" is overdue: policy \"{policy}\" had a backup due at {due}");
        self.controller.record_event(Level::Warning, "backup.overdue", text)
    }
}
