//! A model of DRBD 8.4 between simulated nodes, with the fencing policy and the helper that real
//! nodes use. A copy's content is the set of the numbered writes that it has.

mod actions;
mod connection;
mod copy;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use novacron_agent::storage::pool::ReplicaStore;
use novacron_driver_sim::SimWorld;
use novacron_model::{Bytes, Name, Result};
use novacron_storage::replica::{Action, LocalCopy};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use uuid::Uuid;

use self::copy::Copy;

const TICK: Duration = Duration::from_millis(100);
/// About what a command takes. A daemon can die before or after its effect.
const COMMAND_TIME: Duration = Duration::from_millis(5);

type IsCut = Box<dyn Fn(&Name, &Name) -> bool + Send>;

/// The DRBD resources of all nodes; clones share them.
#[derive(Clone, Default)]
pub struct SimDrbd(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    copies: BTreeMap<(Uuid, Name), Copy>,
    /// The nodes whose backing disks fail.
    broken: BTreeSet<Name>,
    is_cut: Option<IsCut>,
    /// The last generation identifier or key that was handed out.
    counter: u64,
    changes: watch::Sender<()>,
    is_ticking: bool,
    ignores_fencing: bool,
    /// How long an observation takes beyond [`COMMAND_TIME`].
    observation_delay: Duration,
    /// The crash points that each node may still pass. It hangs at the next one.
    crash_points: BTreeMap<Name, Option<u32>>,
}

impl std::fmt::Debug for SimDrbd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(&self.lock().copies).finish()
    }
}

impl SimDrbd {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// The copies on one machine.
    pub(crate) fn on(&self, node: Name, world: SimWorld) -> SimReplicas {
        if !std::mem::replace(&mut self.lock().is_ticking, true) {
            tokio::spawn(tick(Arc::downgrade(&self.0)));
        }
        SimReplicas { drbd: self.clone(), node, world }
    }

    /// Sets which pairs of nodes cannot reach each other.
    pub fn cut_links(&self, is_cut: impl Fn(&Name, &Name) -> bool + Send + 'static) {
        self.lock().is_cut = Some(Box::new(is_cut));
    }

    /// Makes all writes to a node's backing disk fail, or succeed again.
    pub fn break_disk(&self, node: &Name, is_broken: bool) {
        let broken = &mut self.lock().broken;
        if is_broken {
            broken.insert(node.clone());
        } else {
            broken.remove(node);
        }
    }

    /// Attaches a disk as an agent does that has not seen yet that the peer's works again.
    pub fn attach(&self, volume: Uuid, node: &Name) -> Result<()> {
        self.lock().change(|state| state.attach(&(volume, node.clone()), Bytes(0)))
    }

    /// Destroys the copies of a node that is off, as the replacement of its disk does.
    pub fn replace_disk(&self, node: &Name) {
        self.lock().copies.retain(|(_, owner), _| owner != node);
    }

    /// Drops a write that was still in the disk cache of a node that is now off.
    pub fn lose_unflushed_write(&self, volume: Uuid, node: &Name, number: u64) {
        if let Some(copy) = self.lock().copies.get_mut(&(volume, node.clone())) {
            copy.writes.remove(&number);
        }
    }

    /// An injected bug: a primary that loses its peer continues at once.
    pub fn ignore_fencing(&self) {
        self.lock().ignores_fencing = true;
    }

    /// Makes the agents slow to notice and to report changes.
    pub fn delay_observations(&self, delay: Duration) {
        self.lock().observation_delay = delay;
    }

    /// Makes a node's agent hang after it has passed this many crash points. Each action has one
    /// before its effect and one after it.
    pub fn hang_after(&self, node: &Name, crash_points: u32) {
        self.lock().crash_points.insert(node.clone(), Some(crash_points));
    }

    pub fn has_hung(&self, node: &Name) -> bool {
        self.lock().crash_points.get(node) == Some(&None)
    }

    /// Writes on a node, and returns whether the write is acknowledged. One that is not must be
    /// repeated with the same number.
    pub fn write(&self, volume: Uuid, node: &Name, number: u64) -> bool {
        self.lock().change(|state| state.write(&(volume, node.clone()), number))
    }

    /// The writes that a guest on this node reads; `None` unless the device serves reads.
    pub fn read(&self, volume: Uuid, node: &Name) -> Option<BTreeSet<u64>> {
        self.lock().change(|state| state.read(&(volume, node.clone())).cloned())
    }

    /// The writes on a node's own disk; `None` if the node knows that the disk has failed.
    pub fn stored(&self, volume: Uuid, node: &Name) -> Option<BTreeSet<u64>> {
        let state = self.lock();
        let copy = state.copies.get(&(volume, node.clone()));
        copy.filter(|copy| !copy.has_failed).map(|copy| copy.writes.clone())
    }

    /// Whether the copies on two nodes are in a split brain.
    pub fn has_diverged(&self, volume: Uuid, [first, second]: [&Name; 2]) -> bool {
        self.lock().has_diverged([&(volume, first.clone()), &(volume, second.clone())])
    }

    /// The nodes that have a copy of a volume.
    pub fn nodes_with(&self, volume: Uuid) -> Vec<Name> {
        let state = self.lock();
        state
            .copies
            .keys()
            .filter(|(uid, _)| *uid == volume)
            .map(|(_, node)| node.clone())
            .collect()
    }
}

async fn tick(state: Weak<Mutex<State>>) {
    while let Some(drbd) = state.upgrade().map(SimDrbd) {
        drbd.lock().change(State::advance);
        drop(drbd);
        tokio::time::sleep(TICK).await;
    }
}

impl State {
    /// Applies the power cuts since the last call and then `change`, and signals any difference.
    fn change<T>(&mut self, change: impl FnOnce(&mut Self) -> T) -> T {
        let observe = |state: &Self| state.copies.values().map(Copy::observe).collect::<Vec<_>>();
        let before = observe(self);
        self.copies.values_mut().for_each(Copy::apply_reboot);
        let result = change(self);
        if observe(self) != before {
            self.changes.send_replace(());
        }
        result
    }

    fn next_number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }
}

/// One node's view of [`SimDrbd`].
pub(crate) struct SimReplicas {
    drbd: SimDrbd,
    node: Name,
    world: SimWorld,
}

impl SimReplicas {
    pub fn is_primary(&self, uid: Uuid) -> bool {
        let resource = self.observe_now(uid).resource;
        resource.is_some_and(|resource| resource.is_primary)
    }

    async fn pass_crash_point(&self) {
        let hangs = self.drbd.lock().crash_points.get_mut(&self.node).is_some_and(|left| {
            let is_last = *left == Some(0);
            *left = left.and_then(|count| count.checked_sub(1));
            is_last
        });
        if hangs {
            std::future::pending::<()>().await;
        }
    }

    fn observe_now(&self, uid: Uuid) -> LocalCopy {
        let observe =
            |state: &mut State| state.copies.get(&(uid, self.node.clone())).map(Copy::observe);
        self.drbd.lock().change(observe).unwrap_or_default()
    }
}

#[async_trait]
impl ReplicaStore for SimReplicas {
    async fn observe(&self, uid: Uuid) -> Result<LocalCopy> {
        let observed = self.observe_now(uid);
        let delay = self.drbd.lock().observation_delay;
        tokio::time::sleep(COMMAND_TIME + delay).await;
        Ok(observed)
    }

    async fn apply(&self, uid: Uuid, action: &Action) -> Result<()> {
        tokio::time::sleep(COMMAND_TIME).await;
        let id = (uid, self.node.clone());
        self.pass_crash_point().await;
        let result = self.drbd.lock().change(|state| state.apply(&id, &self.world, action));
        self.pass_crash_point().await;
        result
    }

    fn watch(&self, _uid: Uuid) -> watch::Receiver<()> {
        self.drbd.lock().changes.subscribe()
    }

    async fn image_end(&self, _uid: Uuid) -> Result<Bytes> {
        Ok(Bytes(0))
    }

    async fn wait_for_capacity(&self, _uid: Uuid, _size: Bytes) -> Result<()> {
        Ok(())
    }
}
