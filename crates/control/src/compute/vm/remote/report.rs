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

/// The part of the spec that a failed request sets back to the VM's last known state.
#[derive(Clone, Copy)]
pub(super) enum Revert {
    RunState,
    Size,
}

impl ManagedVm<'_> {
    /// Records the result of an operation on the hypervisor. `generation` is that of the spec from
    /// which the operation was decided. Most successes need no record, because the next observation
    /// of the VM will show them.
    pub fn finish(
        &self,
        operation: &Operation,
        generation: u64,
        result: &Result<()>,
    ) -> Result<Txn> {
        let mut update = self.begin_update();
        match (operation, result) {
            (Operation::CreateSnapshot(uid), _) => {
                return self.snapshot_taken(*uid, result.clone().err());
            }
            (Operation::DeleteSnapshot(uid), Ok(())) => return self.snapshot_deleted(*uid),
            (Operation::Shutdown, Ok(())) => update.runtime.state = VmState::Stopping,
            (Operation::Reset(request_number), Ok(())) => {
                update.runtime.done.reset = *request_number;
            }
            (Operation::RestoreSnapshot(_, request_number), Ok(())) => {
                update.runtime.done.restore = *request_number;
                // The VM was stopped for the restore, which must not count as an outside change.
                if let Some(known) = &mut update.remote.vm {
                    known.power = PowerState::Stopped;
                }
            }
            // The next observation shows any other success. A snapshot whose deletion has failed
            // stays marked for deletion, so that is retried.
            (_, Ok(())) | (Operation::DeleteSnapshot(_), _) => {}

            // The spec has changed since, so the error is dropped. Recording it would also fail the
            // newer request, which gets its own attempt.
            (_, Err(_)) if generation != self.vm.meta.generation => return Ok(Txn::new()),
            // A deletion cannot be reverted. Its error is shown, and the deletion is tried again.
            (_, Err(error)) if self.vm.meta.deleting.is_some() => {
                let error = error.clone();
                let no_request_number = 0;
                update.runtime.failure = Some(Failure {
                    action: Action::Delete,
                    generation,
                    order: no_request_number,
                    error,
                });
            }
            (Operation::Resize { live: true, .. }, Err(error)) => {
                // The change stays pending until the VM stops. Refusals are recorded by device, and
                // `SIZE` stands for the CPUs and memory together.
                let device = layout::SIZE.to_owned();
                let error = error.clone();
                update.runtime.refused = vec![RefusedChange { device, generation, error }];
            }
            // Any other failure ends the open requests, and sets the spec back to the VM's last
            // known size or run state.
            (Operation::Resize { .. }, Err(error)) => {
                return self.fail(error.clone(), Revert::Size);
            }
            (_, Err(error)) => return self.fail(error.clone(), Revert::RunState),
        }
        self.write(update)
    }

    /// Fails the open requests, and sets the spec's run state or size back to the last known one.
    pub(super) fn fail(&self, error: Error, revert: Revert) -> Result<Txn> {
        let mut update = self.begin_update();
        let text = format!("a request for VM \"{}\" failed: {error}", self.vm.name());
        update.event = Some((Level::Warning, "vm.request_failed", text));

        if let Some(known) = &self.remote.vm {
            match revert {
                Revert::Size => {
                    update.spec.cpus = known.cpus;
                    update.spec.memory = known.memory;
                }
                Revert::RunState => update.spec.run = run_state(known).unwrap_or(update.spec.run),
            }
            set_known_state(&mut update, known);
            // Later tasks get a generation that this failure does not apply to.
            update.new_generation = true;
        } else {
            update.runtime.state = VmState::Failed;
            update.runtime.reason = Some(error.with_hint());
        }

        self.close_requests(&mut update, Some(error));
        self.write(update)
    }

    /// Changes the spec wherever the hypervisor differs from the last known state and no request
    /// explains the difference.
    ///
    /// `known` is the VM's state as last recorded, and `info` and `run` are its state now. Returns
    /// `None` if nothing was changed outside NovaCron.
    pub(super) fn follow_outside_changes(
        &self,
        known: &VmInfo,
        info: &VmInfo,
        run: Run,
    ) -> Result<Option<Step>> {
        let mut update = self.begin_update();
        let mut changes = Vec::new();
        let spec = &mut update.spec;

        // If the spec matches the last known run state, no start, stop or pause is pending, so a
        // new run state comes from outside.
        let known_run = run_state(known);
        let nothing_pending = known_run == Some(spec.run);
        // A pending request normally wins over an outside change. The exception is a pause of a VM
        // that has stopped meanwhile, because the VM would have to be started to be paused.
        let stopped_before_pause =
            spec.run == Run::Paused && run == Run::Stopped && known_run != Some(Run::Stopped);
        // During a restart or a restore (`must_stop`), NovaCron itself stops the VM and leaves the
        // spec as it is.
        if spec.run != run && (nothing_pending || stopped_before_pause) && !self.must_stop() {
            spec.run = run;
            changes.push(format!("it is now {}", vm_state(run)));
        }

        // A new size that equals the spec is the result of a requested resize.
        if info.cpus != known.cpus && info.cpus != spec.cpus {
            spec.cpus = info.cpus;
            changes.push(format!("CPUs {} → {}", known.cpus, info.cpus));
        }
        if info.memory != known.memory && info.memory != spec.memory {
            spec.memory = info.memory;
            changes.push(format!("memory {} → {}", known.memory, info.memory));
        }

        // No request can change the disks, NICs or firmware, so they always follow the hypervisor.
        let mut remote = spec.remote.take().unwrap_or_default();
        copy_devices(info, spec, &mut remote);
        spec.remote = Some(remote);
        if spec.remote != self.vm.spec.remote || spec.firmware != self.vm.spec.firmware {
            changes.push("its disks, NICs or firmware differ".to_owned());
        }
        // `relocation` is a requested migration. The host is not in the spec; `commit_step` updates
        // the placement.
        if info.host != known.host && self.vm.status.relocation.is_none() {
            changes.push("it is on another host".to_owned());
        }

        if changes.is_empty() {
            return Ok(None);
        }
        let name = self.vm.name();
        let changes = changes.join(", ");
        let text = format!("VM \"{name}\" was changed outside NovaCron: {changes}");
        update.event = Some((Level::Info, "vm.changed_outside", text));
        set_known_state(&mut update, info);
        self.commit_step(update).map(Some)
    }

    pub(super) fn report_unknown(&self, reason: String) -> Result<Step> {
        let mut update = self.begin_update();
        update.runtime.state = VmState::Unknown;
        update.runtime.reason = Some(reason);
        self.commit_step(update)
    }

    /// Links the VM to the counterpart that was created for it.
    pub(super) fn report_created(&self, info: &VmInfo) -> Result<Step> {
        let mut update = self.begin_update();
        // The hypervisor may have chosen details, such as the firmware of a VM generation.
        let mut remote = update.spec.remote.take().unwrap_or_default();
        copy_devices(info, &mut update.spec, &mut remote);
        update.spec.remote = Some(remote);

        set_known_state(&mut update, info);
        update.runtime.state = VmState::Creating;
        self.commit_step(update)
    }

    pub(super) fn report_stopped_for_restart(&self, info: &VmInfo) -> Result<Step> {
        let mut update = self.begin_update();
        set_known_state(&mut update, info);
        update.runtime.done.restart = self.vm.status.orders.restart;
        self.commit_step(update)
    }

    /// Records that nothing is left to do.
    pub(super) fn report_settled(&self, info: &VmInfo) -> Result<Step> {
        let mut update = self.begin_update();
        set_known_state(&mut update, info);
        if update.spec.cpus == info.cpus && update.spec.memory == info.memory {
            update.runtime.refused.clear();
        }

        if let Some(relocation) = &self.vm.status.relocation {
            let text = format!("VM \"{}\" migrated to node \"{}\"", self.vm.name(), relocation.to);
            update.event = Some((Level::Info, "vm.migrated", text));
        }

        self.close_requests(&mut update, None);
        self.commit_step(update)
    }

    /// Marks a VM that the hypervisor does not have as failed, and fails its open requests.
    pub(super) fn report_missing(&self, error: Error) -> Result<Step> {
        let mut update = self.begin_update();
        if self.runtime.state != VmState::Failed && self.remote.vm.is_some() {
            update.event = Some((Level::Warning, "vm.missing", error.message.clone()));
        }
        update.runtime.state = VmState::Failed;
        update.runtime.reason = Some(error.with_hint());

        // If it returns, its state then counts as an outside change.
        update.spec.run = self.remote.vm.as_ref().and_then(run_state).unwrap_or(update.spec.run);

        let is_request = self.runtime.observed_generation < self.vm.meta.generation;
        self.close_requests(&mut update, is_request.then_some(error));
        self.commit_step(update)
    }

    /// Lets the planner remove a deleted VM.
    pub(super) fn report_cleaned(&self) -> Result<Step> {
        let mut txn = Txn::new().allow_when_store_full();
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
            point: None,
        };
        self.put_snapshot_section(uid, "data", &serde_json::json!(data))
    }

    pub(super) fn snapshot_deleted(&self, uid: Uuid) -> Result<Txn> {
        self.put_snapshot_section(uid, key::CLEANED, &true.into()).map(Txn::allow_when_store_full)
    }

    fn put_snapshot_section(
        &self,
        uid: Uuid,
        section: &str,
        value: &serde_json::Value,
    ) -> Result<Txn> {
        let mut txn = Txn::new();
        if let Some(snapshot) = self.snapshots.iter().find(|snapshot| snapshot.meta.uid == uid) {
            require_unchanged(&mut txn, Some(self.project), snapshot);
            let snapshot_key = self.snapshot_key(snapshot);
            object::put_section(&mut txn, self.state, &snapshot_key, section, value, Vec::new())?;
        }
        Ok(txn)
    }

    /// Marks all open requests as handled. With an error, their tasks fail.
    fn close_requests(&self, update: &mut Update, error: Option<Error>) {
        let orders = &self.vm.status.orders;
        let generation = self.vm.meta.generation;
        update.runtime.done.restart = orders.restart;
        update.runtime.done.reset = orders.reset;
        update.runtime.done.restore = orders.restore;
        update.runtime.observed_generation = generation;
        update.ends_relocation = true;

        if let Some(error) = error {
            let action = if self.remote.vm.is_some() { Action::Run } else { Action::Create };
            update.runtime.failure = Some(Failure { action, generation, order: 0, error });
        }
    }

    fn begin_update(&self) -> Update {
        Update {
            spec: self.vm.spec.clone(),
            runtime: self.runtime.clone(),
            remote: self.remote.clone(),
            new_generation: false,
            ends_relocation: false,
            event: None,
        }
    }

    fn commit_step(&self, update: Update) -> Result<Step> {
        let txn = self.write(update)?;
        Ok(if txn.is_empty() { Step::Idle } else { Step::Commit(txn) })
    }

    /// Builds the transaction that stores `update`: the VM's spec, its runtime status, its last
    /// known state on the hypervisor (`remote`) and an event. Unchanged records are not written.
    ///
    /// `new_generation` raises the generation even if the spec is the same, so that a recorded
    /// failure does not apply to later tasks. `ends_relocation` removes a migration request.
    fn write(&self, update: Update) -> Result<Txn> {
        let Update { spec, mut runtime, remote, new_generation, ends_relocation, event } = update;
        let state = self.state;
        let old = &self.vm;
        let mut txn = Txn::new();

        let mut new = Object { spec, ..old.clone() };
        if new_generation || new.spec != old.spec {
            new = put_spec(&mut txn, state, old, new, None)?;
            // This change of the spec must not look like a user's new request. If a request is open
            // already, `observed_generation` stays behind, so that it is still carried out.
            if runtime.observed_generation == old.meta.generation {
                runtime.observed_generation = new.meta.generation;
            }
            // A new size here is one that the VM already has on the hypervisor. It cannot be
            // refused, so it is counted even if it exceeds the quota.
            quota::count_without_limits(state, &mut txn);
        }

        if runtime.state != self.runtime.state {
            runtime.since = self.now;
        }
        if runtime != self.runtime {
            object::put_section(&mut txn, state, self.key, RUNTIME, &runtime, Vec::new())?;
        }

        // `remote.vm` is absent until the VM has been created on the hypervisor.
        if let Some(info) = &remote.vm {
            if remote != self.remote {
                // This index row marks the hypervisor's VM as managed, so it cannot be adopted
                // again.
                let rows = vec![row(COUNTERPART_INDEX, &object_name(self.hypervisor(), &info.id))];
                object::put_section(&mut txn, state, self.key, REMOTE, &remote, rows)?;
            }
            // The placement follows the VM's host and size. It stays as it is while that host is
            // not in the stored inventory.
            let hosts = hypervisor::hosts(state, self.hypervisor());
            if let Some((host, _)) = hosts.iter().find(|(_, remote)| remote.host.id == info.host) {
                place(&mut txn, state, self.key, &new, host)?;
            }
        }
        if ends_relocation && old.status.relocation.is_some() {
            txn.deletes.push(Key::from(key::section(self.key, RELOCATION)));
        }

        if let Some((level, kind, text)) = event {
            let object = Some(old.reference());
            let event = EventDraft { actor: CONTROL, level, kind, object, text };
            events::note(&mut txn, self.now, event)?;
        }

        // The commit must fail rather than overwrite a spec or runtime status that has changed
        // since this update read it.
        require_unchanged(&mut txn, Some(self.project), old);
        require_unchanged_record(&mut txn, state, &key::section(self.key, RUNTIME));
        Ok(txn)
    }
}

/// Records `info` as the last known state.
fn set_known_state(update: &mut Update, info: &VmInfo) {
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
