//! Checks every guest of every machine, on each guest event and periodically.
//!
//! A VM runs once if no two of its guests run at the same time, none runs after one of a later
//! epoch, and each runs in an epoch that the store assigned to its node. Fencing may kill a guest
//! only if the store no longer assigns its epoch to its node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use novacron_driver::{Handle, Hypervisor};
use novacron_driver_sim::{SimHypervisor, SimWorld};
use novacron_model::Vm;
use novacron_model::compute::vm::Placement;
use novacron_store::{Store, object};
use tokio::time::sleep;
use uuid::Uuid;

use super::{ClusterStore, name};

/// Shorter than an agent takes to start a guest and to end it again.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Clones share it.
#[derive(Clone)]
pub struct GuestMonitor {
    store: Arc<ClusterStore>,
    seen: Arc<Mutex<Seen>>,
    needless_kills: Arc<Mutex<Vec<String>>>,
}

#[derive(Default)]
struct Seen {
    worlds: BTreeMap<u64, SimWorld>,
    /// The latest epoch that each VM has run in, and its node.
    latest: BTreeMap<Uuid, (u64, u64)>,
    violations: BTreeSet<String>,
}

impl GuestMonitor {
    pub fn new(store: Arc<ClusterStore>) -> Self {
        let guest_monitor = Self { store, seen: Arc::default(), needless_kills: Arc::default() };
        let monitor = guest_monitor.clone();
        tokio::spawn(async move {
            loop {
                monitor.check();
                sleep(POLL_INTERVAL).await;
            }
        });
        guest_monitor
    }

    pub fn add(&self, member_id: u64, world: &SimWorld) {
        self.seen.lock().unwrap().worlds.insert(member_id, world.clone());
        let (guest_monitor, mut events) =
            (self.clone(), SimHypervisor::new(world.clone()).events());
        tokio::spawn(async move {
            while events.next().await.is_some() {
                guest_monitor.check();
            }
        });
    }

    /// Descriptions of guests that ran when they must not have.
    pub fn violations(&self) -> BTreeSet<String> {
        self.seen.lock().unwrap().violations.clone()
    }

    /// Descriptions of guests that fencing has killed although they still owned their VM.
    pub fn needless_kills(&self) -> Vec<String> {
        self.needless_kills.lock().unwrap().clone()
    }

    pub fn is_running(&self, uid: Uuid) -> bool {
        let seen = self.seen.lock().unwrap();
        seen.worlds.values().flat_map(SimWorld::running).any(|(running, _)| running == uid)
    }

    pub fn check_kill(&self, member_id: u64, guest: &Handle) {
        let is_owner = self.placement(guest.uid).is_some_and(|placement| {
            placement.node == Some(name(member_id)) && placement.owns_epoch(guest.epoch)
        });
        if is_owner {
            let kill = format!("{} was killed on n{member_id}, which still has it", guest.uid);
            self.needless_kills.lock().unwrap().push(kill);
        }
    }

    fn check(&self) {
        let Seen { worlds, latest, violations } = &mut *self.seen.lock().unwrap();
        let mut running = Vec::new();
        for (member_id, world) in worlds {
            running
                .extend(world.running().into_iter().map(|(uid, epoch)| (epoch, uid, *member_id)));
        }
        running.sort_unstable();
        for (epoch, uid, member_id) in running.into_iter().rev() {
            let (newest, newest_node) = latest.get(&uid).copied().unwrap_or_default();
            if epoch > newest {
                latest.insert(uid, (epoch, member_id));
                if !self.was_given(uid, epoch, member_id) {
                    violations.insert(format!(
                        "{uid} runs on n{member_id}, which was not given epoch {epoch}"
                    ));
                }
            } else if (epoch, member_id) != (newest, newest_node) {
                violations.insert(format!(
                    "{uid} runs in epoch {epoch} on n{member_id}, after {newest} on n{newest_node}"
                ));
            }
        }
    }

    fn was_given(&self, uid: Uuid, epoch: u64, member_id: u64) -> bool {
        let placement = self.placement(uid);
        placement.is_some_and(|now| (now.epoch, now.node) == (epoch, Some(name(member_id))))
    }

    fn placement(&self, uid: Uuid) -> Option<Placement> {
        let vms = object::list::<Vm>(&self.store.snapshot(), None);
        vms.into_iter().find(|vm| vm.meta.uid == uid)?.status.placement
    }
}
