//! The reconciliation of one VM of a plan: what its steps read, and how they change it.

use novacron_model::cluster::node::NodeState;
use novacron_model::compute::bulk_import::job::{ImportJob, ImportReport, JobResult};
use novacron_model::compute::bulk_import::status::{BulkImportAction, ImportStep, ImportedVm};
use novacron_model::compute::bulk_import::{ImportBoot, ImportLock};
use novacron_model::compute::vm::{Run, Runtime};
use novacron_model::request::StopRequest;
use novacron_model::{
    BulkImport, Error, Level, Member, Name, Node, Object, Result, Seconds, Task, Time, Vm, Volume,
    key,
};
use novacron_store::{Key, Snapshot, Txn, object};
use uuid::Uuid;

use super::{check_no_unreadable_copy, find_copy};
use crate::admission::{ProjectRef, require_unchanged_record};
use crate::compute::vm;
use crate::controller::Controller;
use crate::storage::storage_placement::ready_nodes;

/// A step fails when its node has been silent for this long. A restart takes less.
const SILENCE_MAX: Seconds = Seconds(120);

/// The ready nodes that can decrypt a hypervisor's password.
pub(super) fn job_nodes(state: &Snapshot) -> Vec<Name> {
    let nodes = ready_nodes(state).into_iter().filter_map(|node| Name::new(node.name()).ok());
    nodes.filter(|node| !is_worker(state, node)).collect()
}

/// A member that cannot be decoded may be one.
fn is_worker(state: &Snapshot, node: &Name) -> bool {
    let member = object::get::<Member>(state, None, node.as_str());
    !member.is_ok_and(|member| member.is_none_or(|member| member.spec.replica))
}

/// Ends the VM's request of this action, if it has one.
pub(super) fn finish_request(
    state: &Snapshot,
    project: &ProjectRef,
    entry: &mut ImportedVm,
    action: BulkImportAction,
    error: Option<String>,
) {
    let Some(position) = entry.requests.iter().position(|request| request.action == action) else {
        return;
    };
    let mut request = entry.requests.remove(position);
    request.error = error;

    // An earlier failure stays while its task runs. It decides that task's outcome, and keeps the
    // task's later VMs from being cut over.
    entry.finished.retain(|finished| {
        finished.action != action
            || (finished.error.is_some() && !has_task_ended(state, project, finished.task))
    });
    entry.finished.push(request);
}

/// Whether the task has an outcome or is gone. One that cannot be read may still be running.
fn has_task_ended(state: &Snapshot, project: &ProjectRef, uid: Uuid) -> bool {
    object::get::<Task>(state, Some(project.uid), &uid.to_string())
        .is_ok_and(|task| task.is_none_or(|task| task.status.outcome.is_some()))
}

pub(super) struct VmReconciler<'a, 'b> {
    pub controller: &'b mut Controller<'a>,
    pub project: &'b ProjectRef,
    pub plan: &'a Object<BulkImport>,
    pub entry: ImportedVm,
    pub report: Option<&'b ImportReport>,
}

impl<'b> VmReconciler<'_, 'b> {
    pub fn now(&self) -> Time {
        self.controller.now
    }

    pub fn has_lasted(&self, duration: Seconds) -> bool {
        self.entry.step_started_at.plus(duration) <= self.now()
    }

    pub fn is_deleting(&self) -> bool {
        self.plan.meta.deleting.is_some()
    }

    /// The copy, also while it is being deleted.
    pub fn any_copy(&self) -> Option<Object<Vm>> {
        find_copy(self.controller.state, self.project, &self.entry)
    }

    pub fn copy(&self) -> Result<Object<Vm>> {
        let copy = self.any_copy().filter(|copy| copy.meta.deleting.is_none());
        copy.ok_or_else(|| Error::conflict("its copy was deleted"))
    }

    /// Begins a step. A job of the step before is withdrawn.
    pub fn enter(&mut self, step: ImportStep) {
        self.entry.step = step;
        self.entry.step_started_at = self.now();
        self.entry.job = None;
        self.entry.wait_reason = None;
    }

    /// Begins a step that the copy's node carries out.
    pub fn enter_with_job(&mut self, step: ImportStep) -> Result<()> {
        let copy = self.copy()?;
        let node = vm::node(&copy).ok_or_else(|| Error::conflict("its copy has no node"))?;
        // A worker cannot decrypt the hypervisor's password.
        if is_worker(self.controller.state, node) {
            return Err(Error::conflict(format!("its copy is on the worker \"{node}\"")));
        }

        self.enter(step);
        self.assign_job(node.clone());
        Ok(())
    }

    /// Keeps the job of a step that needs only the hypervisor on some node that responds.
    pub fn keep_job_assigned(&mut self) {
        if self.entry.job.is_some() && self.silent_since().is_none() {
            return;
        }

        let nodes = job_nodes(self.controller.state);
        let copy_node = self.any_copy().and_then(|copy| vm::node(&copy).cloned());
        let preferred = copy_node.filter(|node| nodes.contains(node));
        let Some(node) = preferred.or_else(|| nodes.into_iter().next()) else { return };

        let has_job = self.entry.job.as_ref().is_some_and(|job| job.node == node);
        if !has_job {
            self.assign_job(node);
        }
    }

    fn assign_job(&mut self, node: Name) {
        self.entry.job_count += 1;
        self.entry.job = Some(ImportJob { number: self.entry.job_count, node });
    }

    /// The result of the current job; `None` while it runs, or if there is none.
    pub fn result(&self) -> Option<&'b JobResult> {
        self.report?.result_of(self.entry.job.as_ref()?)
    }

    /// Since when the job's node has not responded.
    pub fn silent_since(&self) -> Option<Time> {
        let job = self.entry.job.as_ref()?;
        // A node that cannot be decoded may still be working.
        let Ok(node) = self.controller.get::<Node>(&job.node) else { return None };
        // A node that has been removed counts as silent for longer than any limit.
        let Some(node) = node else { return Some(Time(0)) };
        if matches!(
            node.status.state,
            NodeState::Ready | NodeState::Suspect | NodeState::Maintenance
        ) {
            return None;
        }

        Some(node.status.health.as_ref().map_or(self.entry.step_started_at, |health| health.since))
    }

    /// Fails if the job's node has been silent for too long.
    pub fn check_node_responds(&self) -> Result<()> {
        if self.silent_since().is_some_and(|since| since.plus(SILENCE_MAX) <= self.now()) {
            return Err(Error::unavailable("the node of its copy does not respond"));
        }
        Ok(())
    }

    /// Records that the step waits for its node, while it does.
    pub fn note_silent_node(&mut self) {
        self.entry.wait_reason = match &self.entry.job {
            Some(job) if self.silent_since().is_some() => {
                Some(format!("node \"{}\" does not respond", job.node))
            }
            _ => None,
        };
    }

    pub fn is_cancelled(&self, action: BulkImportAction) -> bool {
        let Some(request) = self.entry.request(action) else { return false };
        self.is_deleting() || self.controller.is_cancelled(request.task)
    }

    pub fn finish(&mut self, action: BulkImportAction, error: Option<String>) {
        finish_request(self.controller.state, self.project, &mut self.entry, action, error);
    }

    /// Records an event about this VM.
    pub fn note(&mut self, level: Level, kind: &str, text: &str) -> Result<()> {
        let name = &self.entry.name;
        let plan = self.plan.name();
        let text = format!("VM \"{name}\" of import plan \"{plan}\": {text}");
        self.controller.record_event(level, &format!("bulk-import.{kind}"), text)
    }

    /// Sets or removes the lock of the copy with this name.
    pub fn set_lock(&mut self, copy: &str, boot: Option<ImportBoot>) -> Result<()> {
        let vm_key = key::object::<Vm>(Some(self.project.uid), copy);
        let state = self.controller.state;
        let txn = &mut self.controller.txn;
        require_unchanged_record(txn, state, &vm_key);

        let section = Key::from(key::section(&vm_key, ImportLock::SECTION));
        let Some(boot) = boot else {
            txn.deletes.push(section);
            return Ok(());
        };
        let lock = ImportLock { plan: Name::new(self.plan.name())?, boot };
        object::put_section(txn, state, &vm_key, ImportLock::SECTION, &lock, Vec::new())
    }

    /// Fails if the copy could not be started now.
    pub fn check_can_start(&mut self) -> Result<()> {
        let copy = unlocked(&self.copy()?);
        self.controller.dry_run(|request| Ok((vm::start(request, &copy)?.txn, ()))).map(drop)
    }

    pub fn start_copy(&mut self, boot: ImportBoot) -> Result<()> {
        let copy = unlocked(&self.copy()?);
        self.controller.submit(|request| Ok((vm::start(request, &copy)?.txn, ())))?;
        self.set_lock(copy.name(), Some(boot))
    }

    /// Stops the imported VM, and locks it so that it cannot start. Call it in each reconciliation
    /// until it returns `true`: its node has confirmed that no guest runs, or the VM is gone. A
    /// refused stop is shown as the wait reason, and retried by the next call.
    pub fn stop_copy(&mut self, timeout: Seconds) -> Result<bool> {
        let Some(copy) = self.any_copy() else {
            // A copy that cannot be read may still run, so a rollback must not start its source.
            let readable =
                check_no_unreadable_copy(self.controller.state, self.project, &self.entry);
            let is_gone = readable.is_ok();
            self.entry.wait_reason = readable.err().map(|error| error.message);
            return Ok(is_gone);
        };

        self.entry.wait_reason = self.controller.check_node(&copy).err().map(|error| error.message);
        // The guest of a VM that is being deleted may run until the VM is gone.
        if copy.meta.deleting.is_some() {
            return Ok(false);
        }

        let is_locked =
            copy.status.import.as_ref().is_some_and(|lock| lock.boot == ImportBoot::Never);
        if is_locked && copy.spec.run == Run::Stopped {
            // A report from before the stop proves nothing: the node may have started a guest
            // since.
            return Ok(current_runtime(&copy).is_some() && !vm::is_live(&copy));
        }

        let body = StopRequest { timeout: Some(timeout), force: true };
        // The import's lock is hidden from admission, which would refuse the request otherwise.
        let copy = unlocked(&copy);
        match self.controller.submit(|request| Ok((vm::stop(request, &copy, &body)?.txn, ()))) {
            Ok(()) => self.set_lock(copy.name(), Some(ImportBoot::Never))?,
            Err(error) => self.entry.wait_reason = Some(error.message),
        }
        Ok(false)
    }

    /// Enlarges the volume of one disk that has grown at the source. Returns whether there was one.
    /// Each call handles only one, because admission reads the snapshot and would not see an
    /// earlier change in the same transaction.
    pub fn grow_volume(&mut self, result: &JobResult) -> Result<bool> {
        let copy = self.copy()?;
        for grown in &result.grown {
            let Some(disk) = self.entry.disks.iter_mut().find(|disk| disk.name == grown.name)
            else {
                continue;
            };
            // An earlier reconciliation has handled this disk.
            if disk.size >= grown.size {
                continue;
            }

            let attached = copy.spec.disks.iter().find(|disk| disk.name == grown.name);
            let volume = match attached.and_then(|disk| disk.volume.as_ref()) {
                Some(name) => self.controller.get::<Volume>(name)?,
                None => None,
            };
            let old = volume.ok_or_else(|| Error::conflict("a volume of its copy was deleted"))?;

            // The size is rounded up to whole sectors. A volume that is larger already stays so.
            let mut new = old.clone();
            new.spec.size = old.spec.size.max(grown.size.round_up(512));
            self.controller.submit(|request| {
                let mut txn = Txn::new();
                request.put_changed(&mut txn, &old, &new, None)?;
                Ok((txn, ()))
            })?;

            disk.size = grown.size;
            return Ok(true);
        }
        Ok(false)
    }
}

/// The runtime status of a VM whose node has seen its latest spec.
pub(super) fn current_runtime(vm: &Object<Vm>) -> Option<&Runtime> {
    vm.status.runtime.as_ref().filter(|runtime| runtime.observed_generation >= vm.meta.generation)
}

/// The copy as admission must see it to let the controller's own request pass.
fn unlocked(copy: &Object<Vm>) -> Object<Vm> {
    let mut copy = copy.clone();
    copy.status.import = None;
    copy
}
