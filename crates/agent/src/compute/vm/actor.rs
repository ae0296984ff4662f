//! The VM actor's loop around the pure decisions: observe, decide, report, act once, repeat.

use std::sync::Arc;
use std::time::Duration;

use novacron_base::Backoff;
use novacron_driver::{Handle, Phase};
use novacron_model::compute::vm::migration::SWITCH;
use novacron_model::compute::vm::{
    CloudInit, Cpu, Ha, LiveChange, Platform, Run, Runtime, VmState,
};
use novacron_model::task::step;
use novacron_model::{Code, Error, Name, Object, Result, Vm, key};
use novacron_store::{CommitError, Key, Precondition, Snapshot, Txn, object, version};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::claim;
use super::decide::decide;
use super::drain::DrainTimer;
use super::effect::{self, EffectContext, EffectOutput};
use super::effect_log;
use super::events;
use super::fencing::{self, GuardedGuest, Registration};
use super::firmware::Firmware;
use super::guest_agent::{GuestAgentPoll, GuestAgentProbe};
use super::machine;
use super::migration;
use super::observe::{self, ProcessState};
use super::outcome;
use super::start_order::{POLL_INTERVAL, StartOrder};
use super::suspend;
use super::view::{
    ActorState, Decision, Disks, Effect, Guest, GuestLease, Nic, SnapshotWork, Step, Unready, View,
};
use super::{bridges, cpu, initial_runtime, io_recovery, lease, platform, tuning, unresponsive};
use crate::actors::ActorSlot;
use crate::assignments;
use crate::cluster::lease::LeaseState;
use crate::cluster::lease_pause;
use crate::cluster::rejoin;
use crate::cluster::stop_guests;
use crate::compute::affinity::guest_node_count;
use crate::node::Node;
use crate::storage::image::replicate;
use crate::storage::pool::IoRecovery;
use crate::{report, site};

const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(15);

/// Owns one guest for as long as it needs attention.
struct Actor {
    node: Arc<Node>,
    slot: ActorSlot,
    /// The uid of the guest's VM; another VM may reuse the name later.
    uid: Option<Uuid>,
    /// The epoch of the VM's placement here; `None` while it is placed on another node.
    epoch: Option<u64>,
    /// The actor's current runtime status. The store may lag behind it while its disk is full.
    runtime: Runtime,
    local_state: ActorState,
    /// The handle of the most recently started process, until it is reported.
    started_handle: Option<Handle>,
    /// The last effect, if it failed. Its retries are logged only at debug level.
    failed_effect: Option<Effect>,
    /// What the guest's registration with the watchdogs was last chosen for.
    registration: Option<Registration>,
    /// The guest has migrated here, and its disks may still have the source's claims.
    is_claim_due: bool,
    probe: GuestAgentProbe,
    drain: DrainTimer,
    start_order: StartOrder,
    started_at: Instant,
    /// When the firmware state of a live guest is next compared with its copy.
    firmware_due: Instant,
    /// The retry back-off; grows with consecutive failures.
    backoff: Backoff,
}

/// The observations of one reconcile pass.
#[derive(Default)]
struct Observations {
    guest: Option<Guest>,
    unresponsive: Option<Handle>,
    exit_message: Option<String>,
    unready: Vec<Unready>,
    snapshots: Vec<SnapshotWork>,
    cpu: Option<Cpu>,
    platform: Option<Platform>,
    nics: Vec<Nic>,
    lease: GuestLease,
    lease_expired: bool,
    io_recovery: IoRecovery,
}

impl Observations {
    /// The live process, whether it answers or not.
    fn handle(&self) -> Option<&Handle> {
        self.guest.as_ref().map(|guest| &guest.handle).or(self.unresponsive.as_ref())
    }
}

/// Ways in which the next step can harm a guest or its disks if it rests on outdated state. Each
/// adds conditions to the report that precedes the step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StepRisk {
    Start,
    /// A hot-plug that may take disks or other resources into use.
    Attach,
    /// A guest under the lease may have been started on another node while it was paused.
    Resume,
    /// A halted guest may since have been migrated to another node.
    RollBack,
    Kill,
}

impl StepRisk {
    fn of_step(step: &Step, runtime: &Runtime) -> Option<Self> {
        let Step::Do(effect) = step else { return None };
        match effect {
            _ if effect.starts_guest() => Some(Self::Start),
            Effect::Hotplug(
                LiveChange::Attach(_)
                | LiveChange::Cpus(_)
                | LiveChange::Size { .. }
                | LiveChange::Memory(_)
                | LiveChange::Nics(_)
                | LiveChange::HostDevices(_),
            ) => Some(Self::Attach),
            Effect::Resume if runtime.leased => Some(Self::Resume),
            Effect::RollBack => Some(Self::RollBack),
            Effect::Destroy => Some(Self::Kill),
            _ => None,
        }
    }
}

/// The loop's next action after one pass.
enum Next {
    Again,
    /// Sleep until a wake-up or the timeout.
    Wait(Option<Duration>),
    /// Back off after a failure.
    BackOff,
    Exit,
}

/// Reconciles one VM until it needs no more attention, or the agent shuts down.
pub(crate) async fn run(node: Arc<Node>, slot: ActorSlot) {
    let mut actor = Actor {
        node,
        slot,
        uid: None,
        epoch: None,
        runtime: Runtime::default(),
        local_state: ActorState::default(),
        started_handle: None,
        failed_effect: None,
        registration: None,
        is_claim_due: false,
        probe: GuestAgentProbe::default(),
        drain: DrainTimer::default(),
        start_order: StartOrder::default(),
        started_at: Instant::now(),
        firmware_due: Instant::now(),
        backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX),
    };

    while !actor.node.shutdown.is_cancelled() {
        actor.slot.clear_wakeup();
        let next = Box::pin(actor.reconcile()).await.unwrap_or_else(|error| {
            tracing::warn!(vm = %actor.slot.object_key(), %error, "cannot reconcile VM; retrying");
            Next::BackOff
        });

        if !matches!(next, Next::BackOff) {
            actor.backoff.reset();
        }
        match next {
            Next::Wait(time) => actor.wait(time).await,
            Next::BackOff => {
                let delay = actor.backoff.next_delay();
                actor.wait(Some(delay)).await;
            }
            // The release fails if a wake-up has arrived during this pass.
            Next::Exit if actor.slot.try_release() => return,
            Next::Exit | Next::Again => {}
        }
    }
}

impl Actor {
    /// Makes one pass: observes the guest, decides what to do, commits the VM's status, and
    /// performs at most one effect (an action on the host, such as a start or a hot-plug).
    async fn reconcile(&mut self) -> Result<Next> {
        let node = self.node.clone();
        // The lease is read before the state. A guest that this pass starts runs only under this
        // lease, so it cannot run if the lease expires and the VM fails over during the pass.
        let lease_state = node.leases.now();
        let state = node.store.snapshot();

        let key = self.slot.object_key().clone();
        let vm = object::by_key::<Vm>(&state, key.as_str())?;
        let Some(vm) = vm.filter(|vm| has_work(&node, &state, &key, vm)) else {
            self.clear_progress();
            if let Some(uid) = self.uid {
                forget_log_unless_renamed(&node, &state, uid);
            }
            return Ok(Next::Exit);
        };
        self.load_runtime(&vm);

        // A frozen process answers nothing. Its thaw or its end wakes this actor.
        if node.frozen_guests.contains(vm.meta.uid) {
            return Ok(Next::Wait(None));
        }

        // A guest that was paused for its freeze may be resumed once more, though not just before
        // that freeze. Afterwards, the resume waits for a new lease.
        if node.lease_pauses.contains(vm.meta.uid) {
            if lease_pause::is_lease_ending(&node) {
                return Ok(Next::Wait(Some(lease_pause::POLL_INTERVAL)));
            }
            node.lease_pauses.remove(vm.meta.uid);
            self.local_state.pause_or_resume_generation = None;
        }

        // Read this before observing the guest, so that a transfer that completes in between is not
        // mistaken for a broken one.
        self.local_state.migration.transferring = node.transfers.is_active(vm.meta.uid);
        let observations = self.observe(&state, &vm, lease_state).await?;
        self.record_migration(&state, &vm, observations.guest.as_ref());

        let before = self.runtime.clone();
        let local_state = self.local_state.clone();
        // A hold is a request to keep the node's guests shut down.
        let hold = stop_guests::hold_on_vm(&node, &state, &vm);
        let mut view =
            Self::view(&node, self.started_at.elapsed(), &vm, &observations, &before, &local_state);
        view.hold = hold.as_ref();
        // While the node starts or stops all its guests in order, this VM may wait for another.
        let predecessor = self.start_order.predecessor(&state, &key, &view);
        view.predecessor = predecessor.as_deref();
        let may_start = observations.handle().is_none() && vm.spec.run != Run::Stopped;
        let site_blocker = site::start_blocker(&node, &state, &key, &vm)?.filter(|_| may_start);
        view.site_blocker = site_blocker.as_deref();

        // A step that disrupts the guest waits until its load balancers have drained it.
        if let Some(time) = self.drain.remaining(&state, &key, &view) {
            return Ok(Next::Wait(Some(time)));
        }
        let Decision { runtime, then } = decide(&view);

        // A stop's timeout runs from the press of the power button. `stop_timer` keeps the recorded
        // press, but counts a stop request as one if the process is too unresponsive to receive it.
        self.local_state.power_button_press = unresponsive::stop_timer(&view);

        // The status is reported only while this node is responsible for the VM, and the VM is not
        // being deleted. The report precedes the effect, so that a daemon that dies in between has
        // announced what it may have done.
        let is_last_pass = matches!(then, Step::Leave | Step::Do(Effect::CleanUp));
        if view.is_placed_here() && !is_last_pass && vm.meta.deleting.is_none() {
            if let Err(error) = self.report(&state, &vm, &runtime, &then).await {
                report::warn(&key, &error);
                return Ok(Next::BackOff);
            }
            self.runtime = runtime.clone();
        }
        self.publish_progress(&state, &vm, observations.guest.as_ref());

        let Step::Do(effect) = then else {
            let has_guest = observations.guest.is_some();
            // A disk's claim keeps earlier placements of the VM from opening it. A migration's
            // switchover usually updates it; this covers one that did not. It waits for a pass
            // without an effect, so that it does not delay the guest's resume.
            if has_guest && self.is_claim_due {
                self.is_claim_due = false;
                claim::record_after_migration(&node, &state, &key, &vm).await;
            }
            let must_poll = predecessor.is_some() || site_blocker.is_some();
            return Ok(self.next_without_effect(&then, must_poll, has_guest));
        };
        let context = EffectContext {
            node: &node,
            state: &state,
            key: &key,
            vm: &vm,
            runtime: &runtime,
            handle: observations.handle(),
            lease: observations.lease,
        };
        Ok(self.act(context, &view, &effect).await)
    }

    /// Performs an effect, and updates the actor's state with its result.
    async fn act(&mut self, context: EffectContext<'_>, view: &View<'_>, effect: &Effect) -> Next {
        let is_retry = self.failed_effect.take().as_ref() == Some(effect);
        effect_log::log(context, view, effect, is_retry);

        let result = effect::perform_traced(context, effect).await;
        match &result {
            Ok(EffectOutput::Started(handle)) => {
                tracing::info!(pid = handle.pid, epoch = handle.epoch, "started a guest process");
                self.started_handle = Some(handle.clone());
            }
            Ok(EffectOutput::None | EffectOutput::Saved(_)) => {}
            Err(_) => self.failed_effect = Some(effect.clone()),
        }

        let error = result.as_ref().err();
        if error.is_some() && effect.starts_guest() {
            context.node.start_failed.notify_one();
        }

        let view = View { runtime: context.runtime, now: context.node.now(), ..*view };
        (self.runtime, self.local_state) = outcome::after(&view, effect, error);
        self.runtime.awaits_lock &= context.node.has_version(version::NODE_CONDITIONS);

        // The leader moves a VM that has failed to start, so its process must be gone by then.
        if error.is_some() && effect.starts_guest() && self.runtime.state == VmState::Failed {
            let process = context.node.driver(view.vm).find(view.vm.meta.uid).await;
            if matches!(process, Ok(Some(_))) {
                self.runtime.state = VmState::Starting;
            }
        }

        if let Ok(EffectOutput::Saved(saved)) = &result {
            suspend::record_saved(&mut self.runtime, &view, saved.clone());
        }
        self.next_after_effect(effect, error)
    }

    fn next_without_effect(&self, step: &Step, must_poll: bool, has_guest: bool) -> Next {
        // Guests and transfers wake a running actor. Only a change in the store starts a new one.
        let awaits_local_event = has_guest || self.local_state.migration.transferring;

        match step {
            Step::Wait(_) if must_poll => Next::Wait(Some(POLL_INTERVAL)),
            // Keep the progress entry: a later actor continues from it.
            Step::Wait(None) if !awaits_local_event => Next::Exit,
            Step::Wait(time) => Next::Wait(*time),
            Step::Leave | Step::Do(_) => {
                self.clear_progress();
                Next::Exit
            }
        }
    }

    /// Gathers the inputs of a decision. As side effects, it unregisters an exited process from the
    /// watchdogs, synchronizes the firmware state, and records the guest's hardware.
    async fn observe(
        &mut self,
        state: &Snapshot,
        vm: &Object<Vm>,
        lease_state: LeaseState,
    ) -> Result<Observations> {
        // The actor has an epoch only while the VM is placed on this node.
        let is_placed_here = self.epoch.is_some();
        let has_just_started = self.started_handle.is_some();

        // Look for the process that this actor has just started, or else for the one in the status.
        // The latter counts only for the current placement, as it may name another node's process.
        let placement = vm.status.placement.as_ref();
        let is_current = |handle: &Handle| {
            is_placed_here && placement.is_some_and(|placement| placement.owns_epoch(handle.epoch))
        };
        let stored = observe::handle(&self.runtime);
        let known = self.started_handle.take().or_else(|| stored.clone().filter(is_current));
        let process = observe::guest(&self.node, vm, known.clone()).await?;
        let (guest, exit_message) = match process {
            ProcessState::Live(guest) => (Some(*guest), None),
            ProcessState::Unresponsive(handle) => {
                // The decision about an unresponsive process uses no other observation.
                return Ok(Observations { unresponsive: Some(handle), ..Observations::default() });
            }
            ProcessState::Gone { exit_message } => (None, exit_message),
        };

        // The watchdogs may still list a process of an earlier placement, so without a guest, even
        // an outdated stored handle is unregistered.
        let exited = if guest.is_none() { known.or(stored) } else { None };

        // A kill reason exists only if the guest was fenced after the node's lease expired; an
        // empty one means that there are no details. The driver does not know of the fencing, so
        // its exit message is dropped in both cases.
        let kill_reason = self.unregister(exited).await?;
        let lease_expired = kill_reason.is_some();
        let exit_message = match kill_reason {
            Some(reason) if reason.is_empty() => None,
            Some(reason) => Some(reason),
            None => exit_message,
        };
        let lease = self.observe_lease(state, vm, guest.as_ref(), lease_state).await;

        self.track_guest(guest.as_ref(), has_just_started);
        self.runtime.outdated_hypervisor = guest.as_ref().is_some_and(|guest| {
            self.node.driver(vm).is_outdated(&guest.handle)
                && self.node.has_version(version::HOST_OPERATIONS)
        });
        self.track_agent_installation(state, vm);

        let key = self.slot.object_key();
        let unready = self.unready_disks(state, vm, guest.is_some())?;
        if is_placed_here && vm.spec.driver.is_qemu() {
            let firmware = Firmware { node: &self.node, state, key, vm };
            firmware.sync(guest.as_ref(), &mut self.firmware_due).await?;
        }
        let snapshots = observe::snapshots(state, key, vm)?;
        let nics = match &guest {
            Some(guest) => bridges::nics(&self.node, state, key, vm, &guest.handle).await,
            None => Vec::new(),
        };

        let may_start = is_placed_here && guest.is_none();
        let (cpu, platform) =
            if may_start { self.cpu_and_platform(state, vm) } else { (None, None) };
        if is_placed_here && let Some(guest) = &guest {
            self.record_hardware(state, vm, guest).await;
        }

        let is_paused_on_io_error = |guest: &Guest| guest.observed.phase == Phase::PausedOnIoError;
        let io_recovery = if is_placed_here && guest.as_ref().is_some_and(is_paused_on_io_error) {
            io_recovery::observe(&self.node, state, self.slot.object_key(), vm).await?
        } else {
            IoRecovery::Manual
        };

        Ok(Observations {
            guest,
            unresponsive: None,
            exit_message,
            unready,
            snapshots,
            cpu,
            platform,
            nics,
            lease,
            lease_expired,
            io_recovery,
        })
    }

    /// Unregisters a process that has exited, and returns why it was fenced, if it was.
    async fn unregister(&self, exited: Option<Handle>) -> Result<Option<String>> {
        let leases = &self.node.leases;
        let Some(exited) = exited else { return Ok(None) };
        if leases.guards(&exited) {
            leases.release(&exited).await?;
        }
        Ok(leases.kill_reason(&exited))
    }

    /// Also keeps the registration of a guarded guest up to date with its disks.
    async fn observe_lease(
        &mut self,
        state: &Snapshot,
        vm: &Object<Vm>,
        guest: Option<&Guest>,
        lease_state: LeaseState,
    ) -> GuestLease {
        let node = &*self.node;
        let key = self.slot.object_key();
        let guarded = guest.map(|guest| &guest.handle).filter(|handle| node.leases.guards(handle));
        let fails_over =
            vm.spec.ha == Ha::Restart && !fencing::needs_power_fencing(node, state, key, vm);
        let lease = lease::for_guest(lease_state, fails_over, guarded.is_some());

        // A migration must not wait for a pool, least of all while its guest is paused.
        let is_settled = self.epoch.is_some() && vm.status.migration.is_none();
        if let Some(handle) = guarded.filter(|_| lease.needed && is_settled) {
            let guest = GuardedGuest { node, state, key, vm, runtime: &self.runtime, handle };
            if let Err(error) = guest.refresh(&mut self.registration).await {
                tracing::warn!(vm = %key, %error, "cannot prepare the guest for a freeze; retrying");
            }
        }
        lease
    }

    /// The disks and images that the guest has to wait for on this node, if the VM is placed here
    /// or migrates here. It also starts fetching the missing images.
    fn unready_disks(
        &self,
        state: &Snapshot,
        vm: &Object<Vm>,
        has_guest: bool,
    ) -> Result<Vec<Unready>> {
        let key = self.slot.object_key();
        let is_placed_here = self.epoch.is_some();
        let is_incoming = migration::is_incoming(&self.node.config.node, vm);

        let mut unready = if is_placed_here {
            machine::unready(&self.node, state, key, vm)
        } else if is_incoming {
            machine::unready_copies(&self.node, state, key, vm)
        } else {
            Vec::new()
        };

        if is_placed_here || is_incoming {
            for missing in replicate::missing(&self.node, state, key, vm)? {
                // The image's actor wakes this one when the image arrives.
                assignments::wake(&self.node, &missing.image);
                unready.push(machine::without_image(vm, missing)?);
            }
        }

        // A fence, a cluster recovery or an eviction blocks a start in the same way, so it is listed
        // under the VM's name. It goes first, because the first entry decides whether the VM waits
        // or fails.
        let eviction = vm.status.evictions.first().map(|eviction| {
            format!("waiting for node \"{}\" to stop the VM's earlier guest", eviction.node)
        });
        if !has_guest
            && let Some(reason) = rejoin::start_blocker(self.node.name(), state).or(eviction)
        {
            let disk = Name::new(vm.name())?;
            unready.insert(0, Unready { disk, state: Disks::Waiting(reason) });
        }
        Ok(unready)
    }

    /// The CPU and the machine type of a guest that starts now.
    fn cpu_and_platform(
        &self,
        state: &Snapshot,
        vm: &Object<Vm>,
    ) -> (Option<Cpu>, Option<Platform>) {
        if !vm.spec.driver.is_qemu() {
            return (None, None);
        }
        let baseline = self.node.baseline.get(self.node.config.hypervisor.capabilities(), state);
        (
            cpu::for_new_guest(&baseline, vm),
            super::platform::for_new_guest(&self.node, &baseline, vm),
        )
    }

    /// Reads the platform and the tuning of this node's guest, once per process and cluster version,
    /// and after a change of its NICs. An exposed guest is read each time, because the removal or
    /// the move of a disk can end that.
    async fn record_hardware(&mut self, state: &Snapshot, vm: &Object<Vm>, guest: &Guest) {
        let node = &self.node;
        let runtime = &mut self.runtime;
        let cluster_version = version::active(state.state());
        let is_due = self.local_state.platform_read_in != Some(cluster_version)
            || platform::lacks_mtus(node, runtime)
            || !runtime.qemu_defects.is_empty();
        if !is_due || vm.status.migration.is_some() {
            return;
        }

        let is_read = platform::record(node, guest, runtime).await
            && platform::record_exposures(node, guest, runtime).await
            && tuning::record(node, vm, guest, runtime).await;
        self.local_state.platform_read_in = is_read.then_some(cluster_version);
    }

    /// The inputs of a decision, without `hold`, `predecessor` and `site_blocker`, which the caller sets.
    fn view<'a>(
        node: &'a Node,
        uptime: Duration,
        vm: &'a Object<Vm>,
        observations: &'a Observations,
        runtime: &'a Runtime,
        local_state: &'a ActorState,
    ) -> View<'a> {
        View {
            node: node.name(),
            boot_id: &node.config.host.boot_id,
            vm,
            runtime,
            guest: observations.guest.as_ref(),
            unresponsive: observations.unresponsive.as_ref(),
            exit_message: observations.exit_message.as_deref(),
            unready: &observations.unready,
            snapshots: &observations.snapshots,
            cpu: observations.cpu.as_ref(),
            platform: observations.platform.as_ref(),
            numa_nodes: guest_node_count(&node.config.host.cells, vm),
            nics: &observations.nics,
            hold: None,
            predecessor: None,
            site_blocker: None,
            lease: observations.lease,
            lease_expired: observations.lease_expired,
            io_recovery: observations.io_recovery,
            local_state,
            now: node.now(),
            uptime,
        }
    }

    /// Initialises the runtime from the last report, once per VM and each time the VM is placed
    /// here. While another node owns the VM, it tracks that node's reports.
    fn load_runtime(&mut self, vm: &Object<Vm>) {
        let placement = vm.status.placement.as_ref();
        let placement =
            placement.filter(|placement| placement.node.as_ref() == Some(&self.node.config.node));
        let epoch = placement.map(|placement| placement.epoch);
        let is_unchanged = self.uid == Some(vm.meta.uid) && self.epoch == epoch;
        if is_unchanged && epoch.is_some() {
            return;
        }

        self.runtime = initial_runtime::for_vm(vm);
        if is_unchanged {
            return;
        }

        self.uid = Some(vm.meta.uid);
        self.epoch = epoch;
        self.is_claim_due = epoch.is_some() && vm.status.is_switched_over();
        self.failed_effect = None;
        self.local_state = ActorState::default();
        self.slot.register_guest(vm.meta.uid);
    }

    /// Copies the state of the VM's transfer to where the decisions can read it.
    fn record_migration(&mut self, state: &Snapshot, vm: &Object<Vm>, guest: Option<&Guest>) {
        let migration_state = &mut self.local_state.migration;
        let transfers = &self.node.transfers;
        migration_state.halt_notice = transfers.halt_notice(vm.meta.uid);
        migration_state.outcome = transfers.outcome(vm.meta.uid);
        migration_state.file_progress = transfers.file_progress(vm.meta.uid);
        migration_state.prepared =
            state.get(&key::section(self.slot.object_key().as_str(), SWITCH)).is_some();

        // A post-copy guest starves while it lacks memory and no stream brings any.
        let has_stream = migration_state.transferring
            && (migration_state.halt_notice.is_some() || !vm.status.is_switched_over());
        let pre_copy = vm.status.migration.as_ref().is_some_and(|migration| !migration.split);
        let is_starved =
            !pre_copy && !has_stream && guest.is_some_and(|guest| guest.observed.partial);
        if !is_starved {
            migration_state.starved_since = None;
        } else if migration_state.starved_since.is_none() {
            migration_state.starved_since = Some(self.started_at.elapsed());
        }
    }

    /// Points the guest agent's probe and the metrics at the guest's current process, logs a new
    /// process, and copies what the guest agent has reported into the runtime status.
    fn track_guest(&mut self, guest: Option<&Guest>, has_just_started: bool) {
        let handle = guest.map(|guest| &guest.handle);
        let has_changed = self.probe.set_process(handle);
        if has_changed
            && let Some(handle) = handle
            && let Some(uid) = self.uid
        {
            let is_placed_here = self.epoch.is_some();
            if !has_just_started && is_placed_here {
                tracing::info!(pid = handle.pid, epoch = handle.epoch, "adopted a guest process");
            }
            let text = match handle.process() {
                Some(pid) => format!("the guest is process {pid}"),
                None => format!("the guest is {} in {}", handle.id, handle.driver),
            };
            self.node.vm_logs.write(uid, &text);
        }

        if let Some(uid) = self.uid {
            self.node.metrics.set_process(uid, handle);
        }

        // The last report stays while the guest agent is silent. The end of a run clears it along
        // with `started`, and a process that lingers must not bring it back.
        let Some(guest) = guest else { return };
        if guest.observed.agent.is_some() && self.runtime.started.is_some() {
            self.runtime.agent.clone_from(&guest.observed.agent);
        }
    }

    fn track_agent_installation(&mut self, state: &Snapshot, vm: &Object<Vm>) {
        self.probe.watches_installation = self.runtime.agent.is_none()
            && self.runtime.started.is_some()
            && vm.spec.cloud_init.as_ref().is_some_and(CloudInit::installs_guest_agent)
            && version::active(state.state()) >= version::GUEST_AGENT_INSTALLATION;
        if !self.probe.watches_installation {
            self.runtime.agent_installation = None;
        }
    }

    /// Commits the runtime status and the resulting events, if the status has changed or the next
    /// step, `then`, needs confirmation. The caller takes that step only if this succeeds.
    async fn report(
        &self,
        state: &Snapshot,
        vm: &Object<Vm>,
        runtime: &Runtime,
        then: &Step,
    ) -> Result<(), CommitError> {
        // A step has a risk if it could harm the guest or its disks when decided from outdated
        // state, as a start could. Before such a step, even an unchanged status is committed, so
        // that its preconditions are checked. A kill does not force a commit, so that once its
        // status is stored, it works even while the cluster cannot commit.
        let risk = StepRisk::of_step(then, runtime);
        let must_commit = risk.is_some_and(|risk| risk != StepRisk::Kill);
        let stored = vm.status.runtime.as_ref();
        if stored == Some(runtime) && !must_commit {
            return Ok(());
        }

        let node = &self.node;
        let unwritable = |error: Error| CommitError::Unknown(error.message);
        let key = self.slot.object_key();
        let mut txn = report::section(state, key, "runtime", runtime).map_err(unwritable)?;
        self.add_preconditions(&mut txn, state, vm, risk);

        let old = stored.cloned().unwrap_or_default();
        let new_events = events::between(vm.name(), &old, runtime);
        for events::RuntimeEvent { level, kind, text } in &new_events {
            report::add_event(&mut txn, node, vm, *level, kind, text.clone())
                .map_err(unwritable)?;
        }
        // Once the VM is no longer being created, started or stopped, its progress log is copied to
        // the tasks that wait for it.
        if progress_label(runtime.state).is_none() {
            report::add_log(&mut txn, node, state, key, vm.meta.uid).map_err(unwritable)?;
        }

        let span = crate::trace::span(state, key, "report status");
        span.scope(async { node.commit(txn).await }).await?;
        self.log_changes(&old, runtime, &new_events);
        Ok(())
    }

    /// Makes a report fail, and so prevents its step, if the state behind the step has changed.
    fn add_preconditions(
        &self,
        txn: &mut Txn,
        state: &Snapshot,
        vm: &Object<Vm>,
        risk: Option<StepRisk>,
    ) {
        let key = self.slot.object_key();
        let same_section = |name: &str| report::unchanged(state, &key::section(key.as_str(), name));
        let same_spec = || Precondition::At(key.clone(), vm.meta.revision);

        // A node that no longer owns the VM must not report on it.
        txn.preconditions.push(same_section("placement"));

        match risk {
            // For a resume, the unchanged placement proves that no other node has started the VM.
            None | Some(StepRisk::Resume) => {}
            // A halted guest must not resume here if its migration has advanced meanwhile.
            Some(StepRisk::RollBack) => txn.preconditions.push(same_section("migration")),
            // The stop may have been withdrawn while a slow hypervisor was queried.
            Some(StepRisk::Kill) => {
                txn.preconditions.push(same_spec());
                txn.preconditions.push(stop_guests::unchanged(&self.node, state));
            }
            // This commit records that the guest uses the disks in its spec. It must fail if a
            // concurrent edit has removed one of them.
            Some(StepRisk::Attach) => txn.preconditions.push(same_spec()),
            // A start also takes the spec's disks into use. A concurrent `node stop-guests`, or a
            // fence of the node, must prevent it too.
            Some(StepRisk::Start) => {
                txn.preconditions.push(same_spec());
                txn.preconditions.push(stop_guests::unchanged(&self.node, state));
                txn.preconditions.push(rejoin::unfenced(self.node.name(), state));
                // Once the order is gone, a guest may have run on the disks.
                if vm.status.orders.suspend.is_some() {
                    txn.preconditions.push(same_section("orders"));
                }
            }
        }
    }

    /// Writes the reported changes to the VM's log.
    fn log_changes(&self, old: &Runtime, new: &Runtime, new_events: &[events::RuntimeEvent]) {
        let Some(uid) = self.uid else { return };
        for event in new_events {
            self.node.vm_logs.write(uid, &event.text);
        }

        if old.state != new.state || old.reason != new.reason {
            // The reason of a failure may quote the guest's output.
            let reason = if new.state == VmState::Failed { None } else { new.reason.as_deref() };
            tracing::info!(state = %new.state, reason, "reported the guest's state");

            let reason = new.reason.as_ref().map(|reason| format!(": {reason}"));
            let text = format!("{}{}", new.state, reason.unwrap_or_default());
            self.node.vm_logs.write(uid, &text);
        }
    }

    /// Publishes the VM's current step to the progress tracker.
    fn publish_progress(&self, state: &Snapshot, vm: &Object<Vm>, guest: Option<&Guest>) {
        let progress = &self.node.progress;
        let uid = vm.meta.uid;
        if machine::awaits_copy(state, self.slot.object_key(), vm) {
            return progress.step(uid, step::FILL_REPLICA);
        }
        if let Some(migration) = &vm.status.migration {
            return progress.set(
                uid,
                migration::progress(migration, guest, self.local_state.migration.file_progress),
            );
        }

        let current_step = match vm.meta.deleting {
            Some(_) => Some(step::CLEAN_UP),
            None => progress_label(self.runtime.state),
        };
        match current_step {
            Some(step) => progress.step(uid, step),
            None => progress.clear(uid),
        }
    }

    /// Clears the VM's progress entry, because this node has no more work for it.
    fn clear_progress(&self) {
        if let Some(uid) = self.uid {
            self.node.progress.clear(uid);
        }
    }

    /// Logs the failure of an effect, if any, and chooses whether the next pass waits.
    fn next_after_effect(&self, effect: &Effect, error: Option<&Error>) -> Next {
        let Some(error) = error else {
            return if *effect == Effect::CleanUp { Next::Exit } else { Next::Again };
        };
        // A migration can end before its source or target has reported. That conflict is expected,
        // so it is not logged.
        if matches!((effect, error.code), (Effect::ReportMigration(..), Code::Conflict)) {
            return Next::BackOff;
        }

        tracing::warn!(vm = %self.slot.object_key(), ?effect, %error, "VM operation failed");
        if let Some(uid) = self.uid {
            self.node.progress.write(uid, error.to_string());
            self.node.vm_logs.write(uid, &format!("{effect} failed: {error}"));
        }

        match effect {
            // The next pass may choose the same effect again.
            Effect::Destroy
            | Effect::AbortPostCopy(_)
            | Effect::CleanUp
            | Effect::Snapshot(_)
            | Effect::RegisterWithWatchdog
            | Effect::UnregisterFromWatchdog
            | Effect::AttachNics
            | Effect::RollBack
            | Effect::CleanUpSource
            | Effect::MeasureMigration
            | Effect::ReportMigration(..)
            | Effect::Hotplug(_) => Next::BackOff,
            // `outcome::after` has recorded the attempt, so the next decision can react at once.
            _ => Next::Again,
        }
    }

    /// Waits for a wake-up, the guest agent's response, or the next observation.
    async fn wait(&mut self, time: Option<Duration>) {
        let node = self.node.clone();
        let observe = node.config.timing.observe;
        let time = time.map_or(observe, |time| time.min(observe));
        tokio::select! {
            () = node.shutdown.cancelled() => {}
            () = self.slot.wait_for_wakeup() => {}
            () = sleep(time) => {}
            poll = self.probe.next_response(&node) => match poll {
                _ if self.runtime.started.is_none() => {}
                GuestAgentPoll::Responded(agent) => self.runtime.agent = Some(agent),
                GuestAgentPoll::Silent(installation) => {
                    self.runtime.agent_installation = installation;
                }
            },
        }
    }
}

/// Whether the VM still exists on its node, or this node has to clean up after its migration.
fn has_work(node: &Node, state: &Snapshot, key: &Key, vm: &Object<Vm>) -> bool {
    vm.status.left.iter().any(|left| left.node == node.config.node)
        || !report::is_cleaned(state, key)
}

/// Drops the log of a VM that is gone from its actor's key, unless it is here under another name.
fn forget_log_unless_renamed(node: &Node, state: &Snapshot, uid: Uuid) {
    let assigned = object::indexed::<Vm>(state, key::NODE_INDEX, node.name());
    if !assigned.iter().any(|vm| vm.meta.uid == uid && vm.meta.deleting.is_none()) {
        node.vm_logs.forget(uid);
    }
}

/// The progress step of a VM in this state; `None` if the state is stable.
fn progress_label(state: VmState) -> Option<&'static str> {
    match state {
        VmState::Creating => Some(step::WAIT_FOR_DISKS),
        VmState::Starting => Some(step::START),
        VmState::Stopping => Some(step::STOP),
        _ => None,
    }
}
