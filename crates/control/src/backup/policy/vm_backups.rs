//! The step of a policy's run that backs up its VMs, a few at a time and with retries.

use novacron_model::backup::BackupSpec;
use novacron_model::backup::policy::{PolicyRun, PolicyRunVm, PolicyVmState};
use novacron_model::{Backup, Code, Error, Level, Result, Seconds, Vm};
use novacron_store::ReadExt;

use super::run::add_error;
use super::{PolicyPass, bandwidth_share};
use crate::conflict::{Activity, Subject};

/// The delays before the second and third attempt of a scheduled run.
const RETRY_DELAYS: [Seconds; 2] = [Seconds(60), Seconds(600)];
const BUSY_DELAY: Seconds = Seconds(2);

impl PolicyPass<'_> {
    /// Records the backups that have ended, and starts at most one more.
    /// Returns whether every VM has succeeded or failed its last attempt.
    pub(super) fn back_up(&mut self, run: &mut PolicyRun) -> Result<bool> {
        for position in 0..run.vms.len() {
            if let Some(result) = self.backup_result(&run.vms[position]) {
                self.record_attempt(run, position, result)?;
            }
        }

        // A VM that the policy no longer selects leaves the run if its backup is still pending.
        let now = self.controller.now;
        let covered = &self.coverage.vms;
        run.vms.retain(|vm| {
            vm.state != PolicyVmState::Pending
                || covered.iter().any(|selected| selected.name == vm.name)
        });

        let is_due = |vm: &PolicyRunVm| {
            vm.state == PolicyVmState::Pending && vm.retry_at.is_none_or(|retry| retry <= now)
        };

        // A VM that is busy with a migration, a move or another backup is passed over without using
        // up an attempt. The end of that work does not wake the policy, so it polls.
        let next = run.vms.iter().position(|vm| is_due(vm) && !self.is_busy(vm));
        if next.is_none() && run.vms.iter().any(is_due) {
            self.wake_at(now.plus(BUSY_DELAY));
        }

        let running = run.vms.iter().filter(|vm| vm.state == PolicyVmState::Running).count();
        let parallel = self.policy.spec.parallel;
        if let Some(position) = next
            && running < parallel as usize
        {
            // The bandwidth is divided among as many backups as this run can have at once.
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
        let Some(vm) = self.controller.get::<Vm>(&entry.name).skip_undecodable() else {
            return false;
        };
        let awaited = [Activity::Backup, Activity::Migration, Activity::VolumeMove];
        let is_busy =
            Subject::vm(self.controller.state, &vm).is_ok_and(|subject| subject.has_any(&awaited));
        is_busy && self.controller.check_node(&vm).is_ok()
    }

    /// The result of a running backup. One whose node is down must not hold up the policy.
    fn backup_result(&self, entry: &PolicyRunVm) -> Option<Result<()>> {
        if let Some(result) = self.controller.outcome(entry.task?) {
            return Some(result);
        }

        let vm = self.controller.get::<Vm>(&entry.name).skip_undecodable()?;
        let node_error = self.controller.check_node(&vm).err()?;
        Some(Err(node_error))
    }

    /// Requests the backup of one VM, counts the attempt in `entry`, and marks it as running. Fails
    /// if the policy's quota is used up, the VM's node does not respond, or admission refuses the
    /// backup. `concurrent` backups share the policy's bandwidth.
    fn start_backup(&mut self, entry: &mut PolicyRunVm, concurrent: u32) -> Result<()> {
        let spec = &self.policy.spec;
        // A refused request counts as an attempt too. The caller records its error.
        entry.attempts += 1;
        if let Some(quota) = spec.quota.filter(|quota| self.maintenance.usage >= *quota) {
            let usage = self.maintenance.usage;
            let message = format!("the backups take {usage}, and the policy's quota is {quota}");
            return Err(Error::new(Code::Exhausted, message));
        }

        // The policy's list is for all of its VMs, but a backup refuses a disk that its VM lacks.
        // If the VM is gone, the backup's admission reports that below.
        let mut exclude_disks = spec.exclude_disks.clone();
        if let Some(vm) = self.controller.get::<Vm>(&entry.name)? {
            // The VM's node makes the backup, so the attempt fails if that node does not respond.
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

        entry.state = PolicyVmState::Running;
        entry.retry_at = None;
        entry.backup = Some(backup);
        entry.task = Some(task);
        Ok(())
    }

    /// Records the result of a VM's backup, and schedules a retry if a failure allows one.
    fn record_attempt(
        &mut self,
        run: &mut PolicyRun,
        position: usize,
        result: Result<()>,
    ) -> Result<()> {
        let entry = &mut run.vms[position];

        // The task is taken out of the entry, so that the next pass does not record its result
        // again.
        let was_cancelled =
            entry.task.take().is_some_and(|task| self.controller.is_cancelled(task));

        let Err(error) = result else {
            entry.state = PolicyVmState::Succeeded;
            entry.error = None;

            // The new data counts against the quota at once. The next prune measures the real
            // usage.
            let backup = entry
                .backup
                .as_ref()
                .and_then(|name| self.controller.get::<Backup>(name).skip_undecodable());
            let stored =
                backup.and_then(|backup| backup.status.data).map_or(0, |data| data.stored.0);
            self.maintenance.usage.0 += stored;
            return Ok(());
        };
        entry.error = Some(error.message.clone());

        // A user waits for the task of a manual run, so only scheduled runs retry.
        let is_scheduled = run.task.is_none();
        let is_permanent =
            matches!(error.code, Code::Exhausted | Code::Invalid | Code::Unsupported);
        let may_retry = is_scheduled && !was_cancelled && !is_permanent;
        // There is one delay for each retry, so the attempts end when the delays run out.
        let retries = entry.attempts.saturating_sub(1) as usize;
        if may_retry && let Some(delay) = RETRY_DELAYS.get(retries) {
            entry.retry_at = Some(self.controller.now.plus(*delay));
            entry.state = PolicyVmState::Pending;
            return Ok(());
        }

        entry.retry_at = None;
        entry.state = PolicyVmState::Failed;
        let text = format!("VM \"{}\" was not backed up: {error}", entry.name);
        add_error(run, text.clone());
        self.controller.record_event(Level::Error, "backup.failed", text)
    }
}
