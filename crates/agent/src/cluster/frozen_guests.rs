//! Thaws or kills the guests that the watchdogs have frozen.
//!
//! ```text
//!  frozen ─┬─ its VM was given to another node ─▶ killed
//!          ├─ no lease ─────────────────────────▶ stays frozen
//!          └─ a commit proves that the VM is still here ─▶ thawed, if that lease is still valid
//! ```
//!
//! This runs apart from the VM's actor, which may be waiting for the frozen process to respond.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use novacron_base::task::spawn;
use novacron_driver::Handle;
use novacron_host::watchdog::{FencingWatchdog, GuestProcess};
use novacron_model::cluster::ha::{FROZEN, THAWED};
use novacron_model::compute::vm::failover::FREEZE;
use novacron_model::compute::vm::{Freeze, Run};
use novacron_model::storage::replication::SET;
use novacron_model::{Error, Level, Name, Object, Result, Vm, Volume, key};
use novacron_store::{Key, Snapshot, Txn, object, version};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, debug, warn};
use uuid::Uuid;

use super::lease::LeaseState;
use super::{rejoin, stop_guests};
use crate::compute::vm::{is_part_of_migration, machine};
use crate::node::{Node, object_key_of};
use crate::{AgentHandle, log_span, report};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long after a change of the lease a watchdog may still be freezing guests.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// The interval at other times.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a thaw may be held up before an event says why.
const FIRST_REPORT_DELAY: Duration = Duration::from_secs(10);
/// The event is repeated before its alert ends.
const REPORT_INTERVAL: Duration = Duration::from_mins(10);

/// The VMs whose guests were frozen at the last check.
#[derive(Default)]
pub(crate) struct FrozenGuests {
    seen: Mutex<BTreeSet<Uuid>>,
    /// Those that have a task, which ends once they are no longer frozen.
    resolving: Mutex<BTreeSet<GuestProcess>>,
}

impl AgentHandle {
    /// The UIDs of the VMs whose guests are frozen on this node.
    pub fn frozen_guests(&self) -> BTreeSet<Uuid> {
        self.node.frozen_guests.seen.lock().clone()
    }
}

impl FrozenGuests {
    pub fn contains(&self, vm: Uuid) -> bool {
        self.seen.lock().contains(&vm)
    }
}

/// Looks for frozen guests until the agent shuts down.
pub(crate) async fn run(node: Arc<Node>) {
    let Some(leasing) = node.config.leasing.clone() else { return };
    let mut settled_at = Instant::now() + SETTLE_TIME;
    let mut is_first_check = true;
    loop {
        if let Err(error) = detect_frozen_guests(&node, &leasing.watchdog, is_first_check).await {
            warn!(%error, "cannot look for frozen guests");
        }
        is_first_check = false;

        let polls_fast = Instant::now() < settled_at || !node.frozen_guests.seen.lock().is_empty();
        tokio::select! {
            () = node.shutdown.cancelled() => return,
            () = node.leases.changed.notified() => settled_at = Instant::now() + SETTLE_TIME,
            () = sleep(if polls_fast { POLL_INTERVAL } else { IDLE_POLL_INTERVAL }) => {}
        }
    }
}

/// Starts a task for each newly frozen guest, and wakes the actors of those no longer frozen.
async fn detect_frozen_guests(
    node: &Arc<Node>,
    watchdog: &Arc<dyn FencingWatchdog>,
    is_first: bool,
) -> Result<()> {
    let frozen = if watchdog.is_needed() { watchdog.frozen_guests().await? } else { Vec::new() };
    let uids: BTreeSet<Uuid> = frozen.iter().map(|guest| guest.uid).collect();
    let previous = std::mem::replace(&mut *node.frozen_guests.seen.lock(), uids.clone());
    for uid in previous.difference(&uids) {
        node.actors.wake_guest(*uid);
    }

    for guest in frozen {
        if node.frozen_guests.resolving.lock().insert(guest) {
            let frozen_guest = FrozenGuest::new(node, watchdog, guest, is_first);
            node.spawn_on_this_runtime(frozen_guest.resolve());
        }
    }
    Ok(())
}

/// What to do with a frozen guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Thaw,
    Wait,
    Kill(&'static str),
}

const GIVEN_AWAY: &str = "its VM is no longer on this node";

/// Decides from the store alone whether a guest that was frozen when the node's lease expired may
/// continue here. A guest's epoch names the placement of its VM that it was started for.
fn verdict(node: &Name, vm: &Object<Vm>, volumes: &[Object<Volume>], guest: &Handle) -> Verdict {
    let placement = vm.status.placement.clone().unwrap_or_default();
    let is_placed_here = placement.node.as_ref() == Some(node);

    // The process receives a migration, or serves memory after one. It runs no code of the guest
    // unless the migration gives it the VM.
    if !is_placed_here && is_part_of_migration(node, vm, guest) {
        return Verdict::Thaw;
    }
    if !is_placed_here || vm.meta.deleting.is_some() {
        return Verdict::Kill(GIVEN_AWAY);
    }

    // The guest is newer than this node's copy of the store, which must catch up first.
    if guest.epoch > placement.epoch {
        return Verdict::Wait;
    }
    // The guest belongs to an earlier placement, so the VM may have run elsewhere since.
    if !placement.owns_epoch(guest.epoch) {
        return Verdict::Kill(GIVEN_AWAY);
    }

    // The location of a replicated volume is the node with its primary copy.
    let has_other_primary = |volume: &Object<Volume>| {
        let replication = volume.status.replication();
        // During a move between pools, the copies may be in a pool that the guest does not use.
        let is_replicated =
            replication.is_some_and(|(replicas, _)| replicas.pool == volume.spec.pool);
        is_replicated && volume.status.location.iter().any(|location| location.node != *node)
    };
    if volumes.iter().any(has_other_primary) {
        return Verdict::Kill("another copy of its volume was promoted");
    }
    Verdict::Thaw
}

struct FrozenGuest {
    node: Arc<Node>,
    watchdog: Arc<dyn FencingWatchdog>,
    process: GuestProcess,
    found_at: Instant,
    /// It was frozen before this daemon started.
    is_inherited: bool,
    /// A check of its locks, which lasts for as long as the file server does not respond.
    lock_check: Option<AbortOnDropHandle<Result<bool>>>,
    /// When to say why it cannot be thawed.
    report_at: Option<Instant>,
    /// When a forced stop of its VM was first seen.
    stop_seen_at: Option<Instant>,
}

impl FrozenGuest {
    fn new(
        node: &Arc<Node>,
        watchdog: &Arc<dyn FencingWatchdog>,
        process: GuestProcess,
        is_inherited: bool,
    ) -> Self {
        Self {
            node: node.clone(),
            watchdog: watchdog.clone(),
            process,
            found_at: Instant::now(),
            is_inherited,
            lock_check: None,
            report_at: None,
            stop_seen_at: None,
        }
    }

    /// Repeats [`Self::step`] until the guest is no longer frozen.
    async fn resolve(mut self) {
        let node = self.node.clone();
        let uid = self.process.uid;

        let span = log_span::for_guest(&node, uid);
        span.in_scope(|| warn!(%uid, "the guest is frozen, because the node's lease has expired"));

        let steps = async {
            while node.frozen_guests.contains(uid) {
                match self.step().await {
                    Ok(true) => break,
                    Ok(false) => {}
                    Err(error) => debug!(%uid, %error, "the guest stays frozen for now"),
                }
                sleep(POLL_INTERVAL).await;
            }

            // A check that began before the thaw may still list the guest.
            sleep(POLL_INTERVAL).await;
        };
        node.shutdown.run_until_cancelled(steps).instrument(span).await;
        node.frozen_guests.resolving.lock().remove(&self.process);
    }

    /// Thaws or kills the guest if either is safe now. Returns whether it is no longer frozen.
    async fn step(&mut self) -> Result<bool> {
        let node = self.node.clone();
        // The lease is read before the state. The guest runs only under this lease, so it cannot
        // run if the lease expires and the VM fails over after the checks below.
        let lease_number = match node.leases.now() {
            LeaseState::Leased(lease) => Some(lease.number),
            // A node without peers gives its watchdogs a lease with the number 0.
            LeaseState::Alone => Some(0),
            LeaseState::Missing => None,
        };
        let state = node.store.snapshot();

        let Some((vm_key, vm)) = find_vm(&node, &state, self.process.uid)? else {
            return self.kill(GIVEN_AWAY).await;
        };
        // If the process has exited, there is nothing to thaw or kill.
        let Some(guest) = node.driver(&vm).find(vm.meta.uid).await? else { return Ok(true) };
        let volumes = open_volumes(&state, &vm_key, &vm);
        match verdict(&node.config.node, &vm, volumes.as_deref().unwrap_or_default(), &guest) {
            Verdict::Kill(reason) => return self.kill(reason).await,
            Verdict::Wait => return Ok(false),
            Verdict::Thaw => {}
        }
        // The placement alone can call for a kill, but a thaw depends on every volume.
        let volumes = match volumes {
            Ok(volumes) => volumes,
            Err(error) => return self.stay_frozen(&state, &vm_key, &vm, &error.message).await,
        };

        // A thaw could make the VM run on two nodes, so it needs a lease and the checks below. A
        // kill cannot, so the kills above do not wait for them.
        let Some(lease_number) = lease_number else { return Ok(false) };

        // While this node is fenced, or a member has not returned after a cluster recovery, the VM
        // may run on another node without this state showing it.
        if let Some(reason) = rejoin::start_blocker(node.name(), &state) {
            return self.stay_frozen(&state, &vm_key, &vm, &reason).await;
        }
        // An NFS server releases QEMU's disk locks if the node is out of contact for too long. The
        // guest's next I/O would then fail.
        match self.has_lost_locks().await {
            None => {
                return self
                    .stay_frozen(&state, &vm_key, &vm, "its file server is not responding")
                    .await;
            }
            Some(true) => return self.kill("the file server has released its locks").await,
            Some(false) => {}
        }

        // The local state may be stale. Only a commit proves that the VM is still on this node.
        let txn = self.thaw_txn(&state, &vm_key, &vm, &volumes)?;
        node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))?;

        self.watchdog.thaw(self.process, lease_number).await?;
        node.driver(&vm).correct_clock(&guest);
        warn!(vm = vm.name(), "thawed the guest: its VM is still on this node");
        Ok(true)
    }

    /// Reports why the guest cannot be thawed. Returns whether it was killed for a forced stop.
    async fn stay_frozen(
        &mut self,
        state: &Snapshot,
        vm_key: &Key,
        vm: &Object<Vm>,
        reason: &str,
    ) -> Result<bool> {
        if self.is_forced_stop_due(state, vm) {
            return self.kill("it was stopped by force while frozen").await;
        }

        let epoch = vm.status.runtime.as_ref().map_or(0, |runtime| runtime.epoch);
        let freeze = Freeze { pid: self.process.pid, epoch, reason: reason.to_owned() };
        let stored: Option<Freeze> = object::section(state, vm_key.as_str(), FREEZE)?;
        if stored.as_ref() != Some(&freeze) && self.node.has_version(version::NODE_CONDITIONS) {
            let placement = report::unchanged(state, &key::section(vm_key.as_str(), "placement"));
            let txn = report::section(state, vm_key, FREEZE, &freeze)?.require(placement);
            // This report must not keep the event below from being stored.
            if let Err(error) = self.node.commit(txn).await {
                report::warn(vm_key, &error);
            }
        }

        let now = Instant::now();
        let report_at = *self.report_at.get_or_insert(now + FIRST_REPORT_DELAY);
        if now >= report_at {
            let mut txn = Txn::new();
            let text = format!("VM \"{}\" stays frozen: {reason}", vm.name());
            report::add_event(&mut txn, &self.node, vm, Level::Warning, FROZEN, text)?;
            self.node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))?;
            self.report_at = Some(now + REPORT_INTERVAL);
        }
        Ok(false)
    }

    /// The guest gets the stop's whole timeout, in which it may be thawed and shut down.
    fn is_forced_stop_due(&mut self, state: &Snapshot, vm: &Object<Vm>) -> bool {
        let vm_stop = (vm.spec.run == Run::Stopped).then_some(vm.status.orders.stop);
        let node_stop =
            stop_guests::hold_on_vm(&self.node, state, vm).map(|hold| hold.stop_options(&vm.spec));
        let Some(stop) = vm_stop.into_iter().chain(node_stop).find(|stop| stop.force) else {
            self.stop_seen_at = None;
            return false;
        };

        let waited = self.stop_seen_at.get_or_insert_with(Instant::now).elapsed();
        waited >= Duration::from_secs(stop.timeout.0)
    }

    /// `None` while the file server has not responded.
    async fn has_lost_locks(&mut self) -> Option<bool> {
        let watchdog = self.watchdog.clone();
        let process = self.process;
        let check = self.lock_check.get_or_insert_with(|| {
            AbortOnDropHandle::new(spawn(async move { watchdog.has_lost_locks(process).await }))
        });
        let result = timeout(POLL_INTERVAL, check).await.ok()?;
        self.lock_check = None;

        // No other node has opened the disks, so a guest without locks only fails its next I/O.
        Some(result.ok()?.unwrap_or_else(|error| {
            warn!(uid = %process.uid, %error, "cannot check the locks of a frozen guest");
            false
        }))
    }

    /// Builds the transaction that permits a thaw. It ends the freeze with an event, and commits only if the
    /// node has not been fenced and these are still as in `state`: the VM's placement and
    /// migration, and the replica set (`SET`) and primary location of each replicated volume.
    fn thaw_txn(
        &self,
        state: &Snapshot,
        vm_key: &Key,
        vm: &Object<Vm>,
        volumes: &[Object<Volume>],
    ) -> Result<Txn> {
        let mut records =
            Vec::from(["placement", "migration"].map(|name| key::section(vm_key.as_str(), name)));
        let placed_on = vm.status.placement.as_ref().and_then(|placement| placement.node.as_ref());
        // A process whose VM is placed elsewhere only serves a migration, and may be thawed
        // wherever the volumes' primary copies are.
        if placed_on == Some(&self.node.config.node) {
            for volume in volumes.iter().filter(|volume| volume.status.replication().is_some()) {
                let volume_key = object_key_of(state, volume)?;
                records
                    .extend([SET, "location"].map(|name| key::section(volume_key.as_str(), name)));
            }
        }

        // `allow_when_store_full` admits the commit on a full disk, which must not keep a guest
        // frozen.
        let mut txn =
            Txn::new().allow_when_store_full().require(rejoin::unfenced(self.node.name(), state));
        txn.preconditions.extend(records.iter().map(|record| report::unchanged(state, record)));

        if vm.status.freeze.is_some() && placed_on == Some(&self.node.config.node) {
            txn = txn.delete(key::section(vm_key.as_str(), FREEZE));
        }

        let node = self.node.name();
        let was_frozen_before_daemon_start = self.is_inherited;
        let cause = if was_frozen_before_daemon_start {
            format!("while the daemon of node \"{node}\" was down")
        } else {
            let seconds = self.found_at.elapsed().as_secs();
            format!("for at least {seconds} s while node \"{node}\" had no contact with a leader")
        };
        let text = format!("VM \"{}\" was frozen {cause}, and continues", vm.name());
        report::add_event(&mut txn, &self.node, vm, Level::Warning, THAWED, text)?;
        Ok(txn)
    }

    async fn kill(&self, reason: &'static str) -> Result<bool> {
        warn!(uid = %self.process.uid, reason, "killing a frozen guest");
        self.watchdog.kill(self.process, reason).await?;
        Ok(true)
    }
}

/// The VM with this uid among those that are assigned to the node.
fn find_vm(node: &Node, state: &Snapshot, uid: Uuid) -> Result<Option<(Key, Object<Vm>)>> {
    // Its actor knows its key, unless it has been renamed or has left.
    let known = node.actors.guest_key(uid);
    let assigned = state.indexed(key::NODE_INDEX, node.name(), "");
    let candidates = known.into_iter().chain(assigned);

    let Some(vm_key) = object::key_with_uid::<Vm>(state, candidates, uid)? else { return Ok(None) };
    Ok(object::by_key::<Vm>(state, vm_key.as_str())?.map(|vm| (vm_key, vm)))
}

/// The volumes that the guest has open. A worker does not see those of a VM that has left it.
fn open_volumes(state: &Snapshot, vm_key: &Key, vm: &Object<Vm>) -> Result<Vec<Object<Volume>>> {
    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    let disks = hardware.map_or(&vm.spec.disks, |hardware| &hardware.disks);
    disks.iter().filter_map(|disk| machine::find_volume(state, vm_key, disk).transpose()).collect()
}
