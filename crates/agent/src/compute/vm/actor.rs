//! The VM actor's loop around the pure decisions: observe, decide, report, act once, repeat.

use std::sync::Arc;
use std::time::Duration;

use novacron_driver::Handle;
use novacron_model::compute::vm::migration::SWITCH;
use novacron_model::compute::vm::{Cpu, LiveChange, Runtime, VmState};
use novacron_model::task::step;
use novacron_model::{Error, Name, Object, Result, Vm, key};
use novacron_store::{CommitError, Precondition, Snapshot, object};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::decide::decide;
use super::effect::{self, EffectContext};
use super::events;
use super::guest_agent::GuestAgentProbe;
use super::machine;
use super::migration;
use super::observe::{self, ProcessState};
use super::outcome;
use super::view::{
    ActorState, Decision, Disks, Effect, Guest, GuestLease, Nic, SnapshotWork, Step, Unready, View,
};
use super::{bridges, cpu, initial_runtime, lease};
use crate::actors::ActorSlot;
use crate::assignments;
use crate::cluster::hold;
use crate::cluster::lease::LeaseState;
use crate::cluster::rejoin;
use crate::node::Node;
use crate::report;
use crate::storage::image::replicate;

const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// Owns one guest for as long as it needs attention.
struct Actor {
    node: Arc<Node>,
    seat: ActorSlot,
    /// The uid of the guest's VM; another VM may reuse the name later.
    uid: Option<Uuid>,
    /// The epoch of the VM's placement here; `None` while it is placed on another node.
    epoch: Option<u64>,
    /// The actor's current runtime status. The store may lag behind it while its disk is full.
    runtime: Runtime,
    memory: ActorState,
    /// The handle of the most recently started process, until it is reported.
    fresh: Option<Handle>,
    probe: GuestAgentProbe,
    born: Instant,
    /// The retry back-off; grows with consecutive failures.
    pause: Duration,
}

/// The observations of one reconcile pass.
struct Seen {
    guest: Option<Guest>,
    last_words: Option<String>,
    unready: Vec<Unready>,
    snapshots: Vec<SnapshotWork>,
    cpu: Option<Cpu>,
    nics: Vec<Nic>,
    lease: GuestLease,
    lapsed: bool,
}

/// What the loop does after one pass.
enum Next {
    Again,
    /// Sleep until a wake-up or the timeout.
    Wait(Option<Duration>),
    /// Back off after a failure.
    Pause,
    Leave,
}

pub(crate) async fn run(node: Arc<Node>, seat: ActorSlot) {
    let mut actor = Actor {
        node,
        seat,
        uid: None,
        epoch: None,
        runtime: Runtime::default(),
        memory: ActorState::default(),
        fresh: None,
        probe: GuestAgentProbe::default(),
        born: Instant::now(),
        pause: PAUSE_MIN,
    };
    while !actor.node.ending.is_cancelled() {
        actor.seat.look();
        let next = actor.turn().await.unwrap_or_else(|error| {
            tracing::warn!(vm = %actor.seat.object_key(), %error, "cannot reconcile VM; retrying");
            Next::Pause
        });
        if !matches!(next, Next::Pause) {
            actor.pause = PAUSE_MIN;
        }
        match next {
            Next::Wait(time) => actor.wait(time).await,
            Next::Pause => {
                let pause = actor.pause;
                actor.pause = (pause * 2).min(PAUSE_MAX);
                actor.wait(Some(pause)).await;
            }
            Next::Leave if actor.seat.leave() => return,
            Next::Leave | Next::Again => {}
        }
    }
}

impl Actor {
    async fn turn(&mut self) -> Result<Next> {
        let node = self.node.clone();
        // Read the lease before the state; the `lease` module explains why.
        let standing = node.standings.now();
        let at = node.store.snapshot();
        let family = self.seat.object_key().clone();
        let vm = object::by_key::<Vm>(&at, family.as_str())?;
        let left =
            |vm: &Object<Vm>| vm.status.left.iter().any(|left| left.node == node.config.node);
        let Some(vm) = vm.filter(|vm| left(vm) || !report::is_cleaned(&at, &family)) else {
            self.clear_progress();
            self.uid.inspect(|uid| node.vm_logs.forget(*uid));
            return Ok(Next::Leave);
        };
        self.take_on(&vm);
        // Read this before observing the guest, so that a transfer that completes in between is not
        // mistaken for a broken one.
        self.memory.moving.carrying = node.carriers.is_under_way(vm.meta.uid);
        let seen = self.see(&at, &vm, standing).await?;
        self.record_migration(&at, &vm, seen.guest.as_ref());
        let (before, memory) = (self.runtime.clone(), self.memory.clone());
        let hold = hold::of(&node, &at);
        let mut view = Self::view(&node, self.born.elapsed(), &vm, &seen, &before, &memory);
        view.hold = hold.as_ref();
        let Decision { runtime, then } = decide(&view);
        // Only the node that owns the VM reports its status.
        let silent = matches!(then, Step::Leave | Step::Do(Effect::CleanUp)) || !view.is_ours();
        if !silent && vm.meta.deleting.is_none() {
            if let Err(error) = self.report(&at, &vm, &runtime, &then).await {
                report::warn(&family, &error);
                return Ok(Next::Pause);
            }
            self.runtime = runtime.clone();
        }
        self.show(&vm, seen.guest.as_ref());
        let effect = match then {
            Step::Leave => {
                self.clear_progress();
                return Ok(Next::Leave);
            }
            // Keep the progress entry: a later actor continues from it.
            Step::Wait(None) if seen.guest.is_none() => return Ok(Next::Leave),
            Step::Wait(time) => return Ok(Next::Wait(time)),
            Step::Do(effect) => effect,
        };
        let handle = seen.guest.as_ref().map(|guest| &guest.handle);
        let (vm, lease) = (&vm, seen.lease);
        let scene = EffectContext {
            node: &node,
            at: &at,
            family: &family,
            vm,
            runtime: &runtime,
            handle,
            lease,
        };
        node.vm_logs.write(vm.meta.uid, &format!("{effect}"));
        let done = effect::perform(scene, &effect).await;
        let error = done.as_ref().err();
        if let Ok(Some(handle)) = &done {
            self.fresh = Some(handle.clone());
        }
        (view.runtime, view.now) = (&runtime, node.now());
        let (runtime, memory) = outcome::after(&view, &effect, error);
        (self.runtime, self.memory) = (runtime, memory);
        Ok(self.after(&effect, error))
    }

    async fn see(&mut self, at: &Snapshot, vm: &Object<Vm>, standing: LeaseState) -> Result<Seen> {
        // The stored handle may name another node's process, from before the guest came here.
        let placement = vm.status.placement.as_ref().filter(|_| self.epoch.is_some());
        let ours = |handle: &Handle| placement.is_some_and(|now| now.is_of(handle.epoch));
        let stored = observe::handle(&self.runtime);
        let known = self.fresh.take().or_else(|| stored.clone().filter(ours));
        let sight = observe::guest(&self.node, vm.meta.uid, known.clone()).await?;
        let (guest, last_words) = match sight {
            ProcessState::Live(guest) => (Some(*guest), None),
            ProcessState::Gone { last_words } => (None, last_words),
        };
        let standings = &self.node.standings;
        let gone = known.or(stored).filter(|_| guest.is_none());
        if let Some(gone) = gone.as_ref().filter(|gone| standings.guards(gone)) {
            standings.release(gone).await?;
        }
        let lapsed = gone.is_some_and(|gone| standings.has_ended(&gone));
        let guarded = guest.as_ref().is_some_and(|guest| standings.guards(&guest.handle));
        let lease = lease::of(standing, vm.spec.ha, guarded);
        self.note_guest(guest.as_ref());
        let family = self.seat.object_key();
        let ours = self.epoch.is_some();
        let mut unready = Vec::new();
        if ours {
            unready = machine::unready(&self.node, at, family, vm);
        }
        let wanted = ours || migration::is_awaited(&self.node.config.node, vm);
        let missing = if wanted { replicate::missing(&self.node, at, family, vm)? } else { vec![] };
        for missing in missing {
            // The image's actor wakes this one when the image arrives.
            assignments::wake(&self.node, &missing.image);
            unready.push(machine::without_image(vm, missing)?);
        }
        if guest.is_none()
            && let Some(reason) = rejoin::barred(self.node.name(), at)
        {
            let (disk, state) = (Name::new(vm.name())?, Disks::Waiting(reason));
            unready.insert(0, Unready { disk, state });
        }
        let snapshots = observe::snapshots(at, family, vm)?;
        let nics = match &guest {
            Some(guest) => bridges::nics(&self.node, at, family, vm, &guest.handle).await,
            None => Vec::new(),
        };
        let starts = ours && guest.is_none();
        let cpu = if starts { cpu::of(&self.node, at, vm) } else { None };
        Ok(Seen { guest, last_words, unready, snapshots, cpu, nics, lease, lapsed })
    }

    fn view<'a>(
        node: &'a Node,
        uptime: Duration,
        vm: &'a Object<Vm>,
        seen: &'a Seen,
        runtime: &'a Runtime,
        memory: &'a ActorState,
    ) -> View<'a> {
        View {
            node: node.name(),
            boot_id: &node.config.host.boot_id,
            vm,
            runtime,
            guest: seen.guest.as_ref(),
            last_words: seen.last_words.as_deref(),
            unready: &seen.unready,
            snapshots: &seen.snapshots,
            cpu: seen.cpu.as_ref(),
            nics: &seen.nics,
            hold: None,
            lease: seen.lease,
            lapsed: seen.lapsed,
            memory,
            now: node.now(),
            uptime,
        }
    }

    /// Initialises the runtime from the last report, once per VM and each time the VM is placed
    /// here. While another node owns the VM, it tracks that node's reports.
    fn take_on(&mut self, vm: &Object<Vm>) {
        let ours = vm.status.placement.as_ref();
        let ours = ours.filter(|now| now.node.as_ref() == Some(&self.node.config.node));
        let epoch = ours.map(|placement| placement.epoch);
        let same = (self.uid, self.epoch) == (Some(vm.meta.uid), epoch);
        if same && epoch.is_some() {
            return;
        }
        self.runtime = initial_runtime::begin(vm);
        if same {
            return;
        }
        (self.uid, self.epoch) = (Some(vm.meta.uid), epoch);
        self.memory = ActorState::default();
        self.seat.register_guest(vm.meta.uid);
    }

    fn record_migration(&mut self, at: &Snapshot, vm: &Object<Vm>, guest: Option<&Guest>) {
        let (moving, carriers) = (&mut self.memory.moving, &self.node.carriers);
        moving.heard = carriers.heard(vm.meta.uid);
        moving.ended = carriers.ended(vm.meta.uid);
        moving.gone = carriers.gone(vm.meta.uid);
        moving.prepared = at.get(&key::section(self.seat.object_key().as_str(), SWITCH)).is_some();
        let fed = moving.carrying && (moving.heard.is_some() || !vm.status.is_handed_over());
        let early = vm.status.migration.as_ref().is_some_and(|migration| !migration.split);
        let starves = !early && !fed && guest.is_some_and(|guest| guest.observed.partial);
        moving.starving = starves.then(|| moving.starving.unwrap_or(self.born.elapsed()));
    }

    fn note_guest(&mut self, guest: Option<&Guest>) {
        let handle = guest.map(|guest| &guest.handle);
        if let (true, Some(handle), Some(uid)) = (self.probe.follow(handle), handle, self.uid) {
            let text = format!("the guest is process {}", handle.pid);
            self.node.vm_logs.write(uid, &text);
        }
        if let Some(uid) = self.uid {
            self.node.meter.follow(uid, handle);
        }
        let Some(guest) = guest else { return };
        if guest.observed.agent.is_some() && self.runtime.started.is_some() {
            self.runtime.agent.clone_from(&guest.observed.agent);
        }
    }

    /// Commits a changed runtime status, with the resulting events.
    async fn report(
        &self,
        at: &Snapshot,
        vm: &Object<Vm>,
        runtime: &Runtime,
        then: &Step,
    ) -> Result<(), CommitError> {
        let stored = vm.status.runtime.as_ref();
        let starts = matches!(then, Step::Do(Effect::Start { .. }));
        let attaches = matches!(then, Step::Do(Effect::Change(LiveChange::Attach(_))));
        // A halted guest may since have been started on, or migrated to, another node.
        let takes_back = matches!(then, Step::Do(Effect::TakeBack));
        let wakes = takes_back || matches!(then, Step::Do(Effect::Resume)) && runtime.leased;
        if stored == Some(runtime) && !starts && !attaches && !wakes {
            return Ok(());
        }
        let node = &self.node;
        let unwritable = |error: Error| CommitError::Unknown(error.message);
        let family = self.seat.object_key();
        let mut txn = report::section(at, family, "runtime", runtime).map_err(unwritable)?;
        // A node that no longer owns the VM must not report on it.
        let placement = key::section(family.as_str(), "placement");
        txn.preconditions.push(report::unchanged(at, &placement));
        if takes_back {
            let migration = key::section(family.as_str(), "migration");
            txn.preconditions.push(report::unchanged(at, &migration));
        }
        if starts || attaches {
            // From this commit on, the guest counts as using its disks, which protects them. A
            // concurrent edit may have removed one.
            txn.preconditions.push(Precondition::At(family.clone(), vm.meta.revision));
        }
        if starts {
            // A concurrent hold on the node's guests, or a fence of the node, must also prevent the
            // start.
            txn.preconditions.push(hold::unchanged(node, at));
            txn.preconditions.push(rejoin::unfenced(node.name(), at));
        }
        let old = stored.cloned().unwrap_or_default();
        let happenings = events::between(vm.name(), &old, runtime);
        for events::RuntimeEvent { level, kind, text } in &happenings {
            report::add_event(&mut txn, node, vm, *level, kind, text.clone())
                .map_err(unwritable)?;
        }
        if step_of(runtime.state).is_none() {
            report::add_log(&mut txn, node, at, family, vm.meta.uid).map_err(unwritable)?;
        }
        node.commit(txn).await?;
        self.note(&old, runtime, &happenings);
        Ok(())
    }

    /// Writes the reported changes to the VM's log.
    fn note(&self, old: &Runtime, new: &Runtime, happenings: &[events::RuntimeEvent]) {
        let Some(uid) = self.uid else { return };
        for happening in happenings {
            self.node.vm_logs.write(uid, &happening.text);
        }
        if (old.state, &old.reason) != (new.state, &new.reason) {
            let reason = new.reason.as_ref().map(|reason| format!(": {reason}"));
            let text = format!("{}{}", new.state, reason.unwrap_or_default());
            self.node.vm_logs.write(uid, &text);
        }
    }

    /// Publishes the VM's current step to the progress tracker.
    fn show(&self, vm: &Object<Vm>, guest: Option<&Guest>) {
        let (board, uid) = (&self.node.board, vm.meta.uid);
        if let Some(migration) = &vm.status.migration {
            return board.set(uid, migration::live(migration, guest, self.memory.moving.gone));
        }
        let going_on = match vm.meta.deleting {
            Some(_) => Some(step::CLEAN_UP),
            None => step_of(self.runtime.state),
        };
        match going_on {
            Some(step) => board.step(uid, step),
            None => board.clear(uid),
        }
    }

    /// Clears the VM's progress entry, because this node has no more work for it.
    fn clear_progress(&self) {
        if let Some(uid) = self.uid {
            self.node.board.clear(uid);
        }
    }

    fn after(&self, effect: &Effect, error: Option<&Error>) -> Next {
        let Some(error) = error else {
            return if *effect == Effect::CleanUp { Next::Leave } else { Next::Again };
        };
        tracing::warn!(vm = %self.seat.object_key(), ?effect, %error, "VM operation failed");
        if let Some(uid) = self.uid {
            self.node.board.write(uid, error.to_string());
            self.node.vm_logs.write(uid, &format!("{effect} failed: {error}"));
        }
        match effect {
            Effect::Destroy
            | Effect::GiveUp(_)
            | Effect::CleanUp
            | Effect::Snapshot(_)
            | Effect::Guard
            | Effect::Release
            | Effect::Plug
            | Effect::TakeBack
            | Effect::LetGo
            | Effect::Measure
            | Effect::Tell(..)
            | Effect::Change(_) => Next::Pause,
            _ => Next::Again,
        }
    }

    /// Waits for a wake-up, the guest agent's response, or the next observation.
    async fn wait(&mut self, time: Option<Duration>) {
        let node = self.node.clone();
        let observe = node.config.timing.observe;
        let time = time.map_or(observe, |time| time.min(observe));
        tokio::select! {
            () = node.ending.cancelled() => {}
            () = self.seat.wait_for_wakeup() => {}
            () = sleep(time) => {}
            agent = self.probe.answer(&node) => {
                if self.runtime.started.is_some() {
                    self.runtime.agent = Some(agent);
                }
            }
        }
    }
}

/// The progress step of a VM in this state; `None` if the state is stable.
fn step_of(state: VmState) -> Option<&'static str> {
    match state {
        VmState::Creating => Some(step::WAIT_FOR_DISKS),
        VmState::Starting => Some(step::START),
        VmState::Stopping => Some(step::STOP),
        _ => None,
    }
}
