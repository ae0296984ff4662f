//! The transactions in which a gateway records a VM's state and the results of its operations.

use novacron_model::compute::hypervisor::discovered::object_name;
use novacron_model::compute::hypervisor::inventory::{PowerState, VmInfo};
use novacron_model::compute::vm::remote::RemoteStatus;
use novacron_model::compute::vm::{
    Failure, Hardware, NicState, RefusedChange, Run, Runtime, VmSpec, VmState, layout,
};
use novacron_model::storage::snapshot::SnapshotData;
use novacron_model::task::Action;
use novacron_model::{Error, Level, Object, Result, key};
use novacron_store::{Key, Txn, object};
use uuid::Uuid;

use super::super::put_spec;
use super::RELOCATION;
use super::create::{copy_devices, place};
use super::decide::{ManagedVm, Operation, Step, run_state};
use crate::admission::{require_unchanged, require_unchanged_record};
use crate::compute::hypervisor::{self, COUNTERPART_INDEX, REMOTE};
use crate::events::{self, CONTROL, EventDraft};
use crate::index::row;
use crate::tenancy::quota;

const RUNTIME: &str = "runtime";

/// The records of a VM as they should be.
struct Update {
    spec: VmSpec,
    runtime: Runtime,
    remote: RemoteStatus,
    /// Starts a new generation even if the spec is the same.
    new_generation: bool,
    ends_relocation: bool,
    event: Option<(Level, &'static str, String)>,
}

impl ManagedVm<'_> {
    /// Records the result of an operation that was decided at `generation`. The transaction is
    /// empty if the VM's next observation shows the result.
    pub fn finish(
        &self,
        operation: &Operation,
        generation: u64,
        result: &Result<()>,
    ) -> Result<Txn> {
        let mut update = self.update();
        match (operation, result) {
            (Operation::CreateSnapshot(uid), _) => {
                return self.snapshot_taken(*uid, result.clone().err());
            }
            (Operation::DeleteSnapshot(uid), Ok(())) => return self.snapshot_deleted(*uid),
            (Operation::Shutdown, Ok(())) => update.runtime.state = VmState::Stopping,
            (Operation::Reset(order), Ok(())) => update.runtime.done.reset = *order,
            (Operation::RestoreSnapshot(_, order), Ok(())) => {
                update.runtime.done.restore = *order;
                if let Some(known) = &mut update.remote.vm {
                    known.power = PowerState::Stopped;
                }
            }
            // A deletion is retried, and a later request gets its own attempt.
            (_, Ok(())) | (Operation::DeleteSnapshot(_), _) => {}
            (_, Err(_)) if generation != self.vm.meta.generation => return Ok(Txn::new()),
            (_, Err(error)) if self.vm.meta.deleting.is_some() => {
                let error = error.clone();
                update.runtime.failure =
                    Some(Failure { action: Action::Delete, generation, order: 0, error });
            }
            (Operation::Resize { live: true, .. }, Err(error)) => {
                let (device, error) = (layout::SIZE.to_owned(), error.clone());
                update.runtime.refused = vec![RefusedChange { device, generation, error }];
            }
            (_, Err(error)) => {
                return self.fail(error.clone(), matches!(operation, Operation::Resize { .. }));
            }
        }
        self.write(update)
    }

    /// Fails the open requests, and sets the spec's run state or size back to the last known one.
    pub(super) fn fail(&self, error: Error, revert_size: bool) -> Result<Txn> {
        let mut update = self.update();
        let text = format!("a request for VM \"{}\" failed: {error}", self.vm.name());
        update.event = Some((Level::Warning, "vm.request_failed", text));
        if let Some(known) = &self.remote.vm {
            if revert_size {
                (update.spec.cpus, update.spec.memory) = (known.cpus, known.memory);
            } else {
                update.spec.run = run_state(known).unwrap_or(update.spec.run);
            }
            describe(&mut update, known);
            // Later tasks get a generation that this failure does not apply to.
            update.new_generation = true;
        } else {
            (update.runtime.state, update.runtime.reason) =
                (VmState::Failed, Some(error.with_hint()));
        }
        self.close_requests(&mut update, Some(error));
        self.write(update)
    }

    /// Changes the spec wherever the hypervisor differs from the last known state and no request
    /// explains the difference.
    pub(super) fn follow_outside_changes(
        &self,
        known: &VmInfo,
        info: &VmInfo,
        run: Run,
    ) -> Result<Option<Step>> {
        let (mut update, mut changes) = (self.update(), Vec::new());
        let spec = &mut update.spec;
        let before = run_state(known);
        let stopped_before_pause =
            spec.run == Run::Paused && run == Run::Stopped && before != Some(Run::Stopped);
        if spec.run != run
            && (before == Some(spec.run) || stopped_before_pause)
            && !self.must_stop()
        {
            spec.run = run;
            changes.push(format!("it is now {}", vm_state(run)));
        }
        if info.cpus != known.cpus && info.cpus != spec.cpus {
            spec.cpus = info.cpus;
            changes.push(format!("CPUs {} → {}", known.cpus, info.cpus));
        }
        if info.memory != known.memory && info.memory != spec.memory {
            spec.memory = info.memory;
            changes.push(format!("memory {} → {}", known.memory, info.memory));
        }
        let mut remote = spec.remote.take().unwrap_or_default();
        copy_devices(info, spec, &mut remote);
        spec.remote = Some(remote);
        if (&spec.remote, spec.firmware) != (&self.vm.spec.remote, self.vm.spec.firmware) {
            changes.push("its disks, NICs or firmware differ".to_owned());
        }
        if info.host != known.host && self.vm.status.relocation.is_none() {
            changes.push("it is on another host".to_owned());
        }
        if changes.is_empty() {
            return Ok(None);
        }
        let (name, changes) = (self.vm.name(), changes.join(", "));
        let text = format!("VM \"{name}\" was changed outside NovaCron: {changes}");
        update.event = Some((Level::Info, "vm.changed_outside", text));
        describe(&mut update, info);
        self.step(update).map(Some)
    }

    pub(super) fn report_unknown(&self, reason: String) -> Result<Step> {
        let mut update = self.update();
        (update.runtime.state, update.runtime.reason) = (VmState::Unknown, Some(reason));
        self.step(update)
    }

    /// Links the VM to the counterpart that was created for it.
    pub(super) fn report_created(&self, info: &VmInfo) -> Result<Step> {
        let mut update = self.update();
        // The hypervisor may have chosen details, such as the firmware of a VM generation.
        let mut remote = update.spec.remote.take().unwrap_or_default();
        copy_devices(info, &mut update.spec, &mut remote);
        update.spec.remote = Some(remote);
        describe(&mut update, info);
        update.runtime.state = VmState::Creating;
        self.step(update)
    }

    pub(super) fn report_stopped_for_restart(&self, info: &VmInfo) -> Result<Step> {
        let mut update = self.update();
        describe(&mut update, info);
        update.runtime.done.restart = self.vm.status.orders.restart;
        self.step(update)
    }

    /// Records that nothing is left to do.
    pub(super) fn report_settled(&self, info: &VmInfo) -> Result<Step> {
        let mut update = self.update();
        describe(&mut update, info);
        if (update.spec.cpus, update.spec.memory) == (info.cpus, info.memory) {
            update.runtime.refused.clear();
        }
        if let Some(relocation) = &self.vm.status.relocation {
            let text = format!("VM \"{}\" migrated to node \"{}\"", self.vm.name(), relocation.to);
            update.event = Some((Level::Info, "vm.migrated", text));
        }
        self.close_requests(&mut update, None);
        self.step(update)
    }

    pub(super) fn report_missing(&self, error: Error) -> Result<Step> {
        let mut update = self.update();
        if self.runtime.state != VmState::Failed && self.remote.vm.is_some() {
            update.event = Some((Level::Warning, "vm.missing", error.message.clone()));
        }
        (update.runtime.state, update.runtime.reason) = (VmState::Failed, Some(error.with_hint()));
        // If it returns, its state then counts as an outside change.
        update.spec.run = self.remote.vm.as_ref().and_then(run_state).unwrap_or(update.spec.run);
        let is_request = self.runtime.observed_generation < self.vm.meta.generation;
        self.close_requests(&mut update, is_request.then_some(error));
        self.step(update)
    }

    /// Lets the planner remove a deleted VM.
    pub(super) fn report_cleaned(&self) -> Result<Step> {
        let mut txn = Txn::new().freeing();
        require_unchanged(&mut txn, Some(self.project), &self.vm);
        object::put_section(&mut txn, self.state, self.key, key::CLEANED, &true, Vec::new())?;
        Ok(Step::Commit(txn))
    }

    pub(super) fn snapshot_taken(&self, uid: Uuid, error: Option<Error>) -> Result<Txn> {
        let data = SnapshotData {
            taken: error.is_none().then_some(self.now),
            volumes: Vec::new(),
            size: None,
            consistency: None,
            crash_reason: None,
            error,
            hardware: None,
            memory: None,
        };
        self.put_snapshot_section(uid, "data", &serde_json::json!(data))
    }

    pub(super) fn snapshot_deleted(&self, uid: Uuid) -> Result<Txn> {
        self.put_snapshot_section(uid, key::CLEANED, &true.into()).map(Txn::freeing)
    }

    fn put_snapshot_section(
        &self,
        uid: Uuid,
        section: &str,
        value: &serde_json::Value,
    ) -> Result<Txn> {
        let mut txn = Txn::new();
        if let Some(snapshot) = self.snapshots.iter().find(|it| it.meta.uid == uid) {
            require_unchanged(&mut txn, Some(self.project), snapshot);
            let snapshot_key = self.snapshot_key(snapshot);
            object::put_section(&mut txn, self.state, &snapshot_key, section, value, Vec::new())?;
        }
        Ok(txn)
    }

    fn close_requests(&self, update: &mut Update, error: Option<Error>) {
        let (orders, generation) = (&self.vm.status.orders, self.vm.meta.generation);
        let done = &mut update.runtime.done;
        (done.restart, done.reset, done.restore) = (orders.restart, orders.reset, orders.restore);
        update.runtime.observed_generation = generation;
        update.ends_relocation = true;
        if let Some(error) = error {
            let action = if self.remote.vm.is_some() { Action::Run } else { Action::Create };
            update.runtime.failure = Some(Failure { action, generation, order: 0, error });
        }
    }

    fn update(&self) -> Update {
        Update {
            spec: self.vm.spec.clone(),
            runtime: self.runtime.clone(),
            remote: self.remote.clone(),
            new_generation: false,
            ends_relocation: false,
            event: None,
        }
    }

    fn step(&self, update: Update) -> Result<Step> {
        let txn = self.write(update)?;
        Ok(if txn.is_empty() { Step::Idle } else { Step::Commit(txn) })
    }

    /// Writes the records that differ.
    fn write(&self, update: Update) -> Result<Txn> {
        let Update { spec, mut runtime, remote, new_generation, ends_relocation, event } = update;
        let (mut txn, state, old) = (Txn::new(), self.state, &self.vm);
        let mut new = Object { spec, ..old.clone() };
        if new_generation || new.spec != old.spec {
            new = put_spec(&mut txn, state, old, new, None)?;
            if runtime.observed_generation == old.meta.generation {
                runtime.observed_generation = new.meta.generation;
            }
            // The resources are in use already, so they count even beyond the quota.
            quota::count_without_limits(state, &mut txn);
        }
        if runtime.state != self.runtime.state {
            runtime.since = self.now;
        }
        if runtime != self.runtime {
            object::put_section(&mut txn, state, self.key, RUNTIME, &runtime, Vec::new())?;
        }
        if let Some(info) = &remote.vm {
            if remote != self.remote {
                let rows = vec![row(COUNTERPART_INDEX, &object_name(self.hypervisor(), &info.id))];
                object::put_section(&mut txn, state, self.key, REMOTE, &remote, rows)?;
            }
            let hosts = hypervisor::hosts(state, self.hypervisor());
            if let Some((host, _)) = hosts.iter().find(|(_, it)| it.host.id == info.host) {
                place(&mut txn, state, self.key, &new, host)?;
            }
        }
        if ends_relocation && old.status.relocation.is_some() {
            txn.deletes.push(Key::from(key::section(self.key, RELOCATION)));
        }
        if let Some((level, kind, text)) = event {
            let object = Some(old.reference());
            events::note(
                &mut txn,
                self.now,
                EventDraft { actor: CONTROL, level, kind, object, text },
            )?;
        }
        require_unchanged(&mut txn, Some(self.project), old);
        require_unchanged_record(&mut txn, state, &key::section(self.key, RUNTIME));
        Ok(txn)
    }
}

/// Records `info` as the last known state.
fn describe(update: &mut Update, info: &VmInfo) {
    let runtime = &mut update.runtime;
    runtime.state = run_state(info).map_or(VmState::Unknown, vm_state);
    runtime.reason = None;
    let hardware = Hardware { cpus: info.cpus, memory: info.memory, ..update.spec.hardware() };
    runtime.hardware = (runtime.state != VmState::Stopped).then_some(hardware);
    let macs = info.nics.iter().map(|nic| nic.mac.clone());
    runtime.nics = macs.map(|mac| NicState { mac, ..NicState::default() }).collect();
    update.remote.vm = Some(info.clone());
}

fn vm_state(run: Run) -> VmState {
    match run {
        Run::Running => VmState::Running,
        Run::Paused => VmState::Paused,
        Run::Stopped => VmState::Stopped,
    }
}
