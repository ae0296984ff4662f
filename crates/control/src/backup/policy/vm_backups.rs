//! The step of a policy's run that backs up its VMs, a few at a time and with retries.

use novacron_model::backup::BackupSpec;
use novacron_model::backup::policy::{PolicyRun, PolicyRunVm, PolicyVmState};
use novacron_model::{Backup, Code, Error, Level, Result, Seconds, Vm};

use super::run::add_error;
use super::{PolicyPass, bandwidth_share};
use crate::conflict::{Activity, Subject};

/// The delays before the second and third attempt of a scheduled run.
const RETRY_DELAYS: [Seconds; 2] = [Seconds(60), Seconds(600)];
const BUSY_DELAY: Seconds = Seconds(2);

impl PolicyPass<'_> {
    /// Returns whether every VM has succeeded or failed its last attempt.
    pub(super) fn back_up(&mut self, run: &mut PolicyRun) -> Result<bool> {
        for position in 0..run.vms.len() {
            if let Some(result) = self.backup_result(&run.vms[position]) {
                self.record_attempt(run, position, result)?;
            }
        }
        let (now, covered) = (self.controller.now, &self.coverage.vms);
        run.vms.retain(|vm| {
            vm.state != PolicyVmState::Pending || covered.iter().any(|it| it.name == vm.name)
        });
        let running = run.vms.iter().filter(|vm| vm.state == PolicyVmState::Running).count();
        let parallel = self.policy.spec.parallel;
        let is_due = |vm: &PolicyRunVm| {
            vm.state == PolicyVmState::Pending && vm.retry_at.is_none_or(|retry| retry <= now)
        };
        let next = run.vms.iter().position(|vm| is_due(vm) && !self.is_busy(vm));
        if next.is_none() && run.vms.iter().any(is_due) {
            self.wake_at(now.plus(BUSY_DELAY));
        }
        if let Some(position) = next.filter(|_| running < parallel as usize) {
            let concurrent = parallel.min(u32::try_from(run.vms.len()).unwrap_or(parallel));
            if let Err(error) = self.start_backup(&mut run.vms[position], concurrent) {
                self.record_attempt(run, position, Err(error))?;
            }
        }
        for retry in run.vms.iter().filter_map(|vm| vm.retry_at) {
            self.wake_at(retry);
        }
        let is_finished =
            |vm: &PolicyRunVm| matches!(vm.state, PolicyVmState::Succeeded | PolicyVmState::Failed);
        Ok(run.vms.iter().all(is_finished))
    }

    /// Whether the VM must wait for a migration, a move or another policy's backup.
    fn is_busy(&self, entry: &PolicyRunVm) -> bool {
        let Some(vm) = self.controller.get::<Vm>(&entry.name) else { return false };
        let awaited = [Activity::Backup, Activity::Migration, Activity::VolumeMove];
        let is_busy =
            Subject::vm(self.controller.state, &vm).is_ok_and(|subject| subject.has_any(&awaited));
        is_busy && self.controller.check_node(&vm).is_ok()
    }

    /// The result of a running backup. One whose node is down must not hold up the policy.
    fn backup_result(&self, entry: &PolicyRunVm) -> Option<Result<()>> {
        self.controller.outcome(entry.task?).or_else(|| {
            let vm = self.controller.get::<Vm>(&entry.name)?;
            self.controller.check_node(&vm).err().map(Err)
        })
    }

    fn start_backup(&mut self, entry: &mut PolicyRunVm, concurrent: u32) -> Result<()> {
        let spec = &self.policy.spec;
        entry.attempts += 1;
        if let Some(quota) = spec.quota.filter(|quota| self.maintenance.usage >= *quota) {
            let usage = self.maintenance.usage;
            let message = format!("the backups take {usage}, and the policy's quota is {quota}");
            return Err(Error::new(Code::Exhausted, message));
        }
        let mut exclude_disks = spec.exclude_disks.clone();
        if let Some(vm) = self.controller.get::<Vm>(&entry.name) {
            self.controller.check_node(&vm)?;
            exclude_disks.retain(|name| vm.spec.disks.iter().any(|disk| disk.name == *name));
        }
        let backup = BackupSpec {
            bandwidth: bandwidth_share(spec, concurrent),
            exclude_disks,
            ..BackupSpec::new(entry.name.clone(), spec.repository.clone(), spec.key.clone())
        };
        let labels = self.labels();
        let (backup, task) =
            self.controller.create::<Backup>(entry.name.as_str(), labels, backup)?;
        (entry.state, entry.retry_at) = (PolicyVmState::Running, None);
        (entry.backup, entry.task) = (Some(backup), Some(task));
        Ok(())
    }

    fn record_attempt(
        &mut self,
        run: &mut PolicyRun,
        position: usize,
        result: Result<()>,
    ) -> Result<()> {
        let entry = &mut run.vms[position];
        let was_cancelled = entry.task.take().is_some_and(|it| self.controller.is_cancelled(it));
        let Err(error) = result else {
            (entry.state, entry.error) = (PolicyVmState::Succeeded, None);
            let backup = entry.backup.as_ref().and_then(|it| self.controller.get::<Backup>(it));
            let stored = backup.and_then(|it| it.status.data).map_or(0, |data| data.stored.0);
            self.maintenance.usage.0 += stored;
            return Ok(());
        };
        let is_final = run.task.is_some()
            || was_cancelled
            || matches!(error.code, Code::Exhausted | Code::Invalid | Code::Unsupported);
        let delay = RETRY_DELAYS.get(entry.attempts.saturating_sub(1) as usize);
        entry.retry_at = delay.filter(|_| !is_final).map(|delay| self.controller.now.plus(*delay));
        entry.error = Some(error.message.clone());
        if entry.retry_at.is_some() {
            entry.state = PolicyVmState::Pending;
            return Ok(());
        }
        entry.state = PolicyVmState::Failed;
        let text = format!("VM \"{}\" was not backed up: {error}", entry.name);
        add_error(run, text.clone());
        self.controller.note(Level::Error, "backup.failed", text)
    }
}
