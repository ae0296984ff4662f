//! The node's part of replication to another site: one actor for each replicated VM, beside the one
//! that owns its guest.
//!
//! The actor runs the work of the VM's role until its [`Assignment`] changes. The work keeps a
//! [`Progress`] up to date, from which the actor derives the VM's report and metrics.

mod assignment;
mod bitmaps;
mod progress;
mod source;
mod standby;
pub(crate) mod streams;
pub(crate) mod takeovers;

use std::collections::HashMap;
use std::num::NonZeroU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use novacron_backup::Throttle;
use novacron_base::Backoff;
use novacron_driver::backup::CapturePurpose;
use novacron_model::monitoring::collect::Scrape;
use novacron_model::site::replicated_vm::{self, ReplicatedVmRole, VmReplication};
use novacron_model::site::replication::EPOCH_MAX;
use novacron_model::site::{ADMITTED, AdmittedBoots};
use novacron_model::{Error, Object, Result, Site, Time, Vm, key};
use novacron_replication::{Receiver, Sender, TakenOver};
use novacron_store::{Key, ReadExt, Snapshot, object, version};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::assignment::Assignment;
use self::progress::Progress;
use crate::actors::ActorSlot;
use crate::log_span::spawn_for_object;
use crate::node::{Node, project_of};
use crate::report;
use crate::storage::volume_lock::VolumeLockGuard;

/// Volumes, sites and the lease do not wake the actor.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const LOCK_INTERVAL: Duration = Duration::from_millis(100);
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(4);

type SharedThrottle = tokio::sync::Mutex<Throttle>;

/// What the replication actors of a node share with its other parts.
#[derive(Default)]
pub(crate) struct Registry {
    /// By the VM's UID.
    vms: Mutex<HashMap<Uuid, Weak<VmChannel>>>,
    /// By the replication's ID and its bandwidth.
    throttles: Mutex<HashMap<(Uuid, u64), Weak<SharedThrottle>>>,
}

/// One VM's progress, and the way to its standby.
struct VmChannel {
    /// The project, the replication and the VM.
    labels: [String; 3],
    progress: Mutex<Progress>,
    has_progressed: Notify,
    connections: mpsc::Sender<Receiver>,
}

impl Registry {
    fn register(&self, vm: Uuid, channel: &Arc<VmChannel>) {
        let mut vms = self.vms.lock();
        vms.retain(|_, channel| channel.strong_count() > 0);
        vms.insert(vm, Arc::downgrade(channel));
    }

    fn find(&self, vm: Uuid) -> Option<Arc<VmChannel>> {
        self.vms.lock().get(&vm)?.upgrade()
    }

    fn throttle(&self, section: &VmReplication) -> Arc<SharedThrottle> {
        let limit = section.bandwidth.map_or(0, |bandwidth| bandwidth.0);
        let mut throttles = self.throttles.lock();
        throttles.retain(|_, throttle| throttle.strong_count() > 0);

        let entry = throttles.entry((section.replication_id, limit)).or_default();
        let new = || Arc::new(SharedThrottle::new(Throttle::new(NonZeroU64::new(limit))));
        let throttle = entry.upgrade().unwrap_or_else(new);
        *entry = Arc::downgrade(&throttle);
        throttle
    }

    pub fn write_metrics(&self, now: Time, out: &mut Scrape) {
        for channel in self.vms.lock().values().filter_map(Weak::upgrade) {
            let [project, replication, vm] = &channel.labels;
            let labels = [("project", &**project), ("replication", replication), ("vm", vm)];
            channel.progress.lock().write_metrics(now, &labels, out);
        }
    }
}

/// Why a VM must not start on this node now, if it may be running at another site.
pub(crate) fn start_blocker(
    node: &Node,
    state: &Snapshot,
    vm_key: &Key,
    vm: &Object<Vm>,
) -> Result<Option<String>> {
    let Some(section) = &vm.status.replication else { return Ok(None) };
    let site = &section.site;
    if !section.role.may_start() {
        return Ok(Some(format!("runs at site \"{site}\"")));
    }
    if node.takeovers.is_pending(vm.meta.uid, section) {
        return Ok(Some(format!(
            "site \"{site}\" has taken it over; if that site is lost, take the VM out of its replication"
        )));
    }
    let Some(site_key) = site_key(state, vm_key, section)? else { return Ok(None) };

    let admitted = object::section::<AdmittedBoots>(state, &site_key, ADMITTED)?;
    if admitted.is_some_and(|boots| boots.contains(&node.config.host.boot_id)) {
        return Ok(None);
    }
    Ok(Some(format!(
        "waiting for site \"{site}\", which may have taken it over; if it has not, run `novacron \
         site allow-starts {site}`"
    )))
}

/// The key of the VM's site; `None` after its pairing was revoked.
fn site_key(state: &Snapshot, vm_key: &Key, section: &VmReplication) -> Result<Option<String>> {
    let site_key = key::object::<Site>(Some(project_of(vm_key)?), section.site.as_str());
    let site = object::get_spec::<Site>(state, &site_key)?;
    Ok(site.filter(|site| site.meta.uid == section.site_uid).map(|_| site_key))
}

/// Wakes the replication actor of a VM, or starts it.
pub(crate) fn wake(node: &Arc<Node>, vm_key: &Key) {
    let slot_key = Key::from(key::section(vm_key.as_str(), replicated_vm::SECTION));
    if node.actors.wake(&slot_key) || node.shutdown.is_cancelled() {
        return;
    }
    match node.actors.acquire_slot(&slot_key) {
        Some(slot) => spawn_for_object(node, vm_key, run(node.clone(), slot, vm_key.clone())),
        None => drop(node.actors.wake(&slot_key)),
    }
}

async fn run(node: Arc<Node>, mut slot: ActorSlot, vm_key: Key) {
    let mut previous: Option<Arc<VmChannel>> = None;
    while !node.shutdown.is_cancelled() {
        slot.clear_wakeup();
        let Some(assignment) = Assignment::read(&node, &vm_key) else {
            if slot.try_release() {
                return;
            }
            continue;
        };

        let vm = &assignment.vm;
        let earlier = previous.take().map(|channel| channel.progress.lock().clone());
        let project = vm.meta.project.as_ref().map_or_default(ToString::to_string);
        let (connections, incoming) = mpsc::channel(1);
        let channel = Arc::new(VmChannel {
            labels: [project, assignment.section.replication.to_string(), vm.name().to_owned()],
            progress: Mutex::new(Progress::new(&assignment, earlier)),
            has_progressed: Notify::new(),
            connections,
        });
        node.site_replication.register(vm.meta.uid, &channel);

        let stop = node.shutdown.child_token();
        let work =
            Work { node: &node, key: &vm_key, assignment: &assignment, channel: &channel, stop };
        tokio::join!(Box::pin(work.run(incoming)), work.supervise(&slot));
        previous = Some(channel);
    }
}

/// The work of one VM in one assignment.
struct Work<'a> {
    node: &'a Node,
    key: &'a Key,
    assignment: &'a Assignment,
    channel: &'a VmChannel,
    /// Cancelled when the assignment changes. The work then closes what it has opened.
    stop: CancellationToken,
}

impl Work<'_> {
    /// Reports the progress until the assignment changes.
    async fn supervise(&self, slot: &ActorSlot) {
        while self.is_assigned() {
            self.report().await;
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = slot.wait_for_wakeup() => {}
                () = self.channel.has_progressed.notified() => {}
                () = sleep(POLL_INTERVAL) => {}
            }
        }
        self.stop.cancel();
    }

    fn is_assigned(&self) -> bool {
        Assignment::read(self.node, self.key).is_some_and(|now| now.is_same_as(self.assignment))
    }

    async fn report(&self) {
        let state = self.node.store.snapshot();
        let key = self.key.as_str();
        let stored = object::section(&state, key, replicated_vm::REPORT).skip_undecodable();
        let may_be_unknown = version::active(state.state()) >= version::SITE_READINESS;
        let now = self.node.now();
        let changed =
            self.channel.progress.lock().changed_report(stored.as_ref(), may_be_unknown, now);
        let Some(new) = changed else { return };
        let Ok(mut txn) = report::section(&state, self.key, replicated_vm::REPORT, &new) else {
            return;
        };

        for section in ["placement", replicated_vm::SECTION] {
            txn.preconditions.push(report::unchanged(&state, &key::section(key, section)));
        }
        // The preconditions hold for a state in which the VM is still assigned as before.
        if !self.is_assigned() {
            return;
        }

        // Without a leader the commit waits, while a lost lease must stop the work at once.
        match tokio::time::timeout(POLL_INTERVAL, self.node.commit(txn)).await {
            Ok(Ok(())) => {
                tracing::info!(state = ?new.state, error = new.error, "reported replication");
            }
            Ok(Err(error)) => report::warn(self.key, &error),
            Err(_) => {}
        }
    }

    /// Does the work of the role, and repeats it after a failure.
    async fn run(&self, mut incoming: mpsc::Receiver<Receiver>) {
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        let mut source = source::SourceState::default();
        let mut connection = None;
        let Assignment { vm, section, .. } = self.assignment;
        self.node.takeovers.forget_if_settled(vm.meta.uid, section).await;

        while !self.stop.is_cancelled() {
            let result = match (&self.assignment.blocker, self.assignment.section.role) {
                _ if self.is_taken_over() => self.stop_guest().await,
                (Some(blocker), _) => {
                    self.release_leftover_capture(&mut source).await.and(Err(blocker.clone()))
                }
                (None, ReplicatedVmRole::Source | ReplicatedVmRole::Finishing) => {
                    Box::pin(self.send_changes(&mut source)).await
                }
                (None, ReplicatedVmRole::Standby) => {
                    Box::pin(self.receive_changes(&mut incoming, &mut connection)).await
                }
                (None, ReplicatedVmRole::Promoting) => Box::pin(self.promote()).await,
                (None, ReplicatedVmRole::Diverged) => self.idle().await,
                (None, ReplicatedVmRole::Ending) => Box::pin(self.end()).await,
            };

            match result {
                Ok(()) if self.channel.progress.lock().is_done => return,
                Ok(()) => backoff.reset(),
                Err(error) => {
                    tracing::debug!(%error, "replication has failed; retrying");
                    self.update(|progress| progress.fail(&error));
                    self.note_takeover(&error).await;
                    Box::pin(self.ask_while_blocked()).await;
                    self.stop.run_until_cancelled(sleep(backoff.next_delay())).await;
                }
            }
        }
    }

    fn is_taken_over(&self) -> bool {
        let Assignment { vm, section, .. } = self.assignment;
        self.node.takeovers.is_pending(vm.meta.uid, section)
    }

    /// Records the takeover, if that is why the other site has refused a cycle.
    async fn note_takeover(&self, error: &Error) {
        let Assignment { vm, section, .. } = self.assignment;
        let Some(&TakenOver { epoch }) = error.source_as() else { return };
        if epoch > section.epoch && epoch <= EPOCH_MAX {
            self.node.takeovers.record(vm.meta.uid, section, epoch).await;
        }
    }

    /// A source that cannot send, as during a migration, must still hear of a takeover.
    async fn ask_while_blocked(&self) {
        let Assignment { section, blocker, is_stopped, .. } = self.assignment;
        if blocker.is_none() || *is_stopped || section.role != ReplicatedVmRole::Source {
            return;
        }

        // No standby accepts this epoch, so the connection never replaces one that sends changes.
        let outdated = VmReplication { epoch: 0, ..section.clone() };
        let ask = async { Sender::new(streams::connect(self.node, &outdated).await?).poll().await };
        if let Some(Err(error)) = self.stop.run_until_cancelled(ask).await {
            self.note_takeover(&error).await;
        }
    }

    /// Kills the guest of a VM that was taken over. It always fails, so that it is repeated: the
    /// VM's own actor may have been starting a guest just now.
    async fn stop_guest(&self) -> Result<()> {
        let Assignment { vm, section, .. } = self.assignment;
        let hypervisor = &self.node.config.hypervisor;
        if let Some(handle) = hypervisor.find(vm.meta.uid).await? {
            tracing::warn!(site = %section.site, "stopping a guest that another site has taken over");
            hypervisor.destroy(&handle).await?;
        }
        Err(Error::conflict(format!("site \"{}\" has taken it over", section.site)))
    }

    async fn idle(&self) -> Result<()> {
        self.release_capture().await?;
        self.stop.cancelled().await;
        Ok(())
    }

    fn update(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.channel.progress.lock());
        self.channel.has_progressed.notify_one();
    }

    /// Removes what a cycle has added to the guest, also under an earlier daemon.
    async fn release_capture(&self) -> Result<()> {
        let driver = crate::backup::driver(self.node)?;
        driver.release(self.assignment.vm.meta.uid, CapturePurpose::Replication).await
    }

    /// Waits for the volumes. Returns `None` if the assignment changes first.
    async fn lock(&self, volumes: &[Uuid]) -> Option<VolumeLockGuard> {
        loop {
            if let Some(guard) = self.node.volume_locks.try_lock_for_replication(volumes) {
                // A migration relies on this check being made under the lock.
                if self.is_assigned() {
                    return Some(guard);
                }
                self.channel.has_progressed.notify_one();
            }
            self.stop.run_until_cancelled(sleep(LOCK_INTERVAL)).await?;
        }
    }

    /// Runs work that can be dropped. Returns `None` if the assignment changes, or something else
    /// wants the volumes.
    async fn while_locked<T>(
        &self,
        lock: &VolumeLockGuard,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            () = self.stop.cancelled() => None,
            () = lock.preempted() => None,
            result = work => Some(result),
        }
    }
}
