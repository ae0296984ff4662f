//! A VM's cutover and rollback. The copy starts only after the source is off, and the source only
//! after the copy is off.

use novacron_model::compute::bulk_import::ImportBoot;
use novacron_model::compute::bulk_import::status::{
    BulkImportAction as Action, BulkImportRequest, ImportStep as Step, ImportedVm,
};
use novacron_model::compute::hypervisor::inventory::PowerState;
use novacron_model::compute::vm::{Runtime, VmState};
use novacron_model::{Error, Level, Reason, Result, Seconds};
use novacron_store::ReadExt;

use super::reconciler::{VmReconciler, current_runtime};
use super::steps::CANCELLED;
use crate::compute::import::exclusive::find_source;
use crate::compute::vm;

/// How long a rollback lets the copy's guest shut down.
const STOP_TIMEOUT: Seconds = Seconds(60);
/// How long a rolled-back copy stays locked while the inventory still shows its source as off.
const INVENTORY_LAG: Seconds = Seconds(10);

/// Whether the last start of a guest was refused, and no guest has run since it was requested.
fn has_never_run(runtime: &Runtime) -> bool {
    runtime.restarts == 0 && runtime.exit.as_ref().is_some_and(|exit| exit.refused.is_some())
}

impl VmReconciler<'_, '_> {
    fn cutover_request(&self) -> Option<&BulkImportRequest> {
        self.entry.request(Action::Cutover)
    }

    fn earlier_vms(&self) -> impl Iterator<Item = &ImportedVm> {
        self.plan.status.vms.iter().filter(|other| other.order < self.entry.order)
    }

    /// Whether the cutover's time has come, and its task has finished with the earlier VMs.
    pub(super) fn is_cutover_due(&self) -> bool {
        let Some(request) = self.cutover_request() else { return false };
        let is_unfinished = |other: &ImportedVm| {
            other.request(Action::Cutover).is_some_and(|theirs| theirs.task == request.task)
        };
        request.start_at.is_none_or(|time| time <= self.now())
            && !self.earlier_vms().any(is_unfinished)
    }

    /// Why the requested cutover must not shut the source down any more.
    pub(super) fn reason_to_fail_requested_cutover(&self) -> Option<String> {
        let request = self.cutover_request()?;
        if request.deadline_at.is_some_and(|deadline| deadline <= self.now()) {
            return Some("its deadline passed before the source was shut down".to_owned());
        }

        let has_failed = |other: &&ImportedVm| {
            other
                .finished
                .iter()
                .any(|theirs| theirs.task == request.task && theirs.error.is_some())
        };
        let failed = self.earlier_vms().find(has_failed)?;
        Some(format!("the cutover of VM \"{}\", which comes first, has failed", failed.name))
    }

    pub(super) fn begin_cutover(&mut self) -> Result<()> {
        self.entry.source_stopped_at = None;
        self.entry.downtime_ms = None;
        self.enter_with_job(Step::Prepare).or_else(|error| self.fail_cutover(&error))
    }

    /// Advances the steps of a cutover that a node carries out. Any error fails the cutover.
    pub(super) fn cut_over(&mut self) -> Result<()> {
        self.next_cutover_step().or_else(|error| self.fail_cutover(&error))
    }

    /// Waits for the job of the cutover's current step, and then begins the next step. On an error,
    /// the caller fails the cutover, and has the source started again if its shutdown has begun.
    ///
    /// A cutover replaces the source VM with its local copy. It transfers the disks while the
    /// source runs (`Prepare`; not for a cold copy), shuts the source down, transfers what remains,
    /// converts the guest if requested, and starts the copy. It fails if the job's node is silent
    /// for too long; a shorter silence is only shown as the wait reason.
    fn next_cutover_step(&mut self) -> Result<()> {
        self.check_node_responds()?;

        // A shutdown cannot be taken back, so even a cancelled cutover waits for it. Starting the
        // source before it is off would do nothing, and it would then stay off.
        if self.entry.step == Step::ShutDown && self.result().is_none() {
            self.note_silent_node();
            return Ok(());
        }

        if self.is_cancelled(Action::Cutover) || self.entry.request(Action::Rollback).is_some() {
            return Err(Error::conflict(CANCELLED).with_reason(Reason::Cancelled));
        }
        // Fails if the local VM that is to replace the source has been deleted.
        self.copy()?;

        let step = self.entry.step;
        let transfers_disks = matches!(step, Step::Prepare | Step::FinalCopy);
        let is_done = if transfers_disks { self.await_pass()? } else { self.await_job()? };
        if !is_done {
            return Ok(());
        }

        match step {
            Step::Prepare => self.begin_shutdown(),
            Step::ShutDown => {
                self.entry.source_stopped_at = self.result().map(|result| result.finished_at);
                self.enter_with_job(Step::FinalCopy)
            }
            Step::FinalCopy => {
                self.warn_of_differences_from_source()?;
                if self.entry.convert {
                    self.enter_with_job(Step::Convert)
                } else {
                    self.begin_start()
                }
            }
            // `Convert` is the only other step for which this is called.
            _ => self.begin_start(),
        }
    }

    /// Whether the step's job has ended. Fails with the job's error.
    fn await_job(&mut self) -> Result<bool> {
        self.note_silent_node();
        let Some(result) = self.result() else { return Ok(false) };
        match &result.error {
            Some(error) => Err(error.clone()),
            None => Ok(true),
        }
    }

    fn keeps_stopped(&self) -> bool {
        self.cutover_request().is_some_and(|request| request.keep_stopped)
    }

    fn begin_shutdown(&mut self) -> Result<()> {
        if let Some(reason) = self.reason_to_fail_requested_cutover() {
            return Err(Error::conflict(reason));
        }

        // The source must not be stopped for a copy that could not replace it.
        if !self.keeps_stopped() {
            self.check_can_start()?;
        }
        self.enter_with_job(Step::ShutDown)
    }

    /// Warns about data that the comparison has corrected, and about settings that the copy lacks.
    fn warn_of_differences_from_source(&mut self) -> Result<()> {
        let Some(report) = self.report else { return Ok(()) };

        let corrected = report.last_pass.and_then(|pass| pass.corrected);
        if let Some(amount) = corrected.filter(|amount| amount.0 > 0) {
            let text =
                format!("the comparison corrected {amount} that the source had not reported");
            self.note(Level::Warning, "corrected", &text)?;
        }

        if report.settings_changed {
            let text = "the source's CPUs, memory, firmware or NICs have changed since the plan \
                        started; the copy has the earlier ones";
            self.note(Level::Warning, "source_changed", text)?;
        }
        Ok(())
    }

    fn begin_start(&mut self) -> Result<()> {
        if self.keeps_stopped() {
            return self.complete(None);
        }
        self.start_copy(ImportBoot::Normal)?;
        self.enter(Step::Start);
        Ok(())
    }

    /// The last step of a cutover: the source VM is off, and its local copy has been asked to
    /// start. Waits until the copy's node reports the result.
    ///
    /// The cutover is undone automatically only if no guest has run, because returning to the
    /// source would lose the guest's writes. In the other cases, `complete` hands the copy to its
    /// users and leaves the source off, also when it is given an error.
    pub(super) fn await_start(&mut self) -> Result<()> {
        let Ok(copy) = self.copy() else {
            return self.complete(Some("its copy was deleted while it started".to_owned()));
        };
        // A user has requested a rollback, but the guest may have written to the copy already.
        // Completing the cutover first keeps the import from overwriting those disks. The request
        // stays pending, and is carried out from the `Completed` step.
        if self.entry.request(Action::Rollback).is_some() {
            return self.complete(Some("it was rolled back".to_owned()));
        }

        // A silent node may have started the guest, so this waits without a time limit until the
        // node has reported on the copy's latest spec.
        self.entry.wait_reason = self.controller.check_node(&copy).err().map(|error| error.message);
        let Some(runtime) = current_runtime(&copy) else { return Ok(()) };

        let reason = runtime.reason.as_deref().unwrap_or("its node reported no reason");
        match runtime.state {
            VmState::Running => {
                let started = runtime.started.unwrap_or(runtime.since);
                self.entry.downtime_ms = self.entry.source_stopped_at.map(|off| started.since(off));
                self.complete(None)
            }
            VmState::Failed if has_never_run(runtime) => {
                self.entry.error = Some(format!("its copy could not be started: {reason}"));
                self.entry.start_failed = true;
                self.enter(Step::StopCopy);
                Ok(())
            }
            VmState::Failed | VmState::Paused => {
                self.complete(Some(format!("its copy was started, but does not run: {reason}")))
            }
            VmState::Stopped if vm::is_stopped(&copy) => {
                self.complete(Some("its copy was started, and has shut itself down".to_owned()))
            }
            _ => Ok(()),
        }
    }

    /// Hands the copy over to its users. From now on, only they can roll it back.
    fn complete(&mut self, error: Option<String>) -> Result<()> {
        self.hand_over()?;
        self.enter(Step::Completed);

        match &error {
            Some(reason) => self.note(Level::Error, "failed", reason)?,
            None => self.note(Level::Info, "completed", "it has been cut over")?,
        }
        self.entry.error.clone_from(&error);
        self.finish(Action::Cutover, error);
        Ok(())
    }

    /// Unlocks the copy, and marks it so that the plan never writes to its disks again.
    fn hand_over(&mut self) -> Result<()> {
        self.entry.may_have_run = true;
        for action in [Action::Start, Action::Test] {
            self.finish(action, Some("it was cut over first".to_owned()));
        }

        let Some(copy) = self.any_copy() else { return Ok(()) };
        self.set_lock(copy.name(), None)
    }

    /// Ends a cutover whose copy has not started. If the shutdown has begun, the request stays open
    /// until the source has been started again.
    fn fail_cutover(&mut self, error: &Error) -> Result<()> {
        let reason = error.with_hint();
        // A pass or a conversion may have left the disks half written. A shutdown does not touch
        // them.
        if self.entry.step != Step::ShutDown {
            self.entry.synced_at = None;
        }
        if error.reason != Some(Reason::Cancelled) {
            self.entry.error = Some(reason.clone());
            self.note(Level::Error, "failed", &format!("its cutover failed: {reason}"))?;
        }

        if matches!(self.entry.step, Step::Idle | Step::Prepare) {
            self.enter(Step::Idle);
            self.finish(Action::Cutover, Some(reason));
        } else {
            self.enter(Step::StartSource);
            self.keep_job_assigned();
        }
        Ok(())
    }

    /// Rolls back a VM whose copy has never run.
    pub(super) fn roll_back_unstarted(&mut self) {
        if self.report.is_some_and(|report| report.stopped_source) {
            self.entry.error = None;
            self.enter(Step::StartSource);
            self.keep_job_assigned();
        } else {
            self.finish(Action::Rollback, None);
        }
    }

    pub(super) fn await_rollback(&mut self) {
        if self.entry.request(Action::Rollback).is_none() {
            return;
        }

        if self.is_deleting() {
            self.finish(Action::Rollback, Some(CANCELLED.to_owned()));
        } else {
            self.entry.error = None;
            self.enter(Step::StopCopy);
        }
    }

    /// Stops the copy, and turns to the source once the copy is known to be off.
    pub(super) fn stop_for_rollback(&mut self) -> Result<()> {
        let is_graceful =
            self.entry.request(Action::Rollback).is_some_and(|request| !request.force);
        let timeout = if is_graceful { STOP_TIMEOUT } else { Seconds(0) };
        if !self.stop_copy(timeout)? {
            return Ok(());
        }

        // After a refused start, the node may have tried again and succeeded before the stop
        // reached it.
        let runtime = self.any_copy().and_then(|copy| copy.status.runtime);
        let exit = runtime.and_then(|runtime| runtime.exit);
        self.entry.may_have_run |= exit.is_none_or(|exit| exit.refused.is_none());

        self.enter(Step::StartSource);
        self.keep_job_assigned();
        Ok(())
    }

    /// Waits for the job that starts the source, and then ends the rollback.
    pub(super) fn start_source(&mut self) -> Result<()> {
        let Some(result) = self.result() else {
            self.keep_job_assigned();
            return Ok(());
        };
        let failure = result.error.as_ref();
        let failure = failure.map(|error| format!("the source could not be started: {error}"));

        // Admission trusts the inventory, so it would let an unlocked copy start next to a source
        // that is still shown as off.
        let will_unlock_copy = self.entry.may_have_run;
        let has_just_started =
            failure.is_none() && self.now() < result.finished_at.plus(INVENTORY_LAG);
        if will_unlock_copy && has_just_started && self.is_source_shown_as_off() {
            return Ok(());
        }

        self.end_rollback(failure)
    }

    /// Ends a rollback, which returns from the imported VM (the copy) to its source. It runs after
    /// a failed cutover or at a user's request, so both requests are ended; `finish` ignores one
    /// that does not exist. `failure` says why the source could not be started.
    fn end_rollback(&mut self, failure: Option<String>) -> Result<()> {
        // A cutover that was cancelled has stored no error.
        let cause = self.entry.error.clone().unwrap_or_else(|| CANCELLED.to_owned());
        // The rollback's job cannot start a source that is still shutting down. It then leaves
        // `stopped_source` set, so that a user can request another rollback to start it.
        let source_may_stop = self.report.is_some_and(|report| report.stopped_source);
        let outcome = match &failure {
            Some(failure) => failure,
            None if source_may_stop => "if the source goes off, a rollback starts it",
            None => "the source is as it was before the cutover",
        };
        self.finish(Action::Cutover, Some(format!("{cause}; {outcome}")));

        // `start_failed` told the rollback's job to forget which data has been transferred, since a
        // failed start may have changed the copy's disks. That job has ended.
        self.entry.start_failed = false;
        self.finish(Action::Rollback, failure.clone());

        if self.entry.may_have_run {
            // The copy may hold a guest's writes, so it is unlocked and never overwritten.
            self.hand_over()?;
            // From `Completed`, a failed rollback can be requested again.
            self.enter(if failure.is_some() { Step::Completed } else { Step::RolledBack });
        } else {
            // No guest has written to the copy, so the cutover can be repeated.
            self.enter(Step::Idle);
        }

        let Some(failure) = failure else {
            return self.note(Level::Info, "rolled_back", "it has been rolled back");
        };
        self.note(Level::Error, "failed", &failure)?;
        self.entry.error = Some(failure);
        Ok(())
    }

    fn is_source_shown_as_off(&self) -> bool {
        let source = self.any_copy().and_then(|copy| copy.spec.import_source);
        let source = source
            .and_then(|source| find_source(self.controller.state, &source).skip_undecodable());
        source.is_some_and(|source| source.power == PowerState::Stopped)
    }
}
