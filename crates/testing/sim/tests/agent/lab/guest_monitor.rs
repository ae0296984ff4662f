//! Sees every guest of every machine: whenever something happens to one, and all the time in between.
//!
//! A VM runs once if no two of its guests run at the same moment, none runs after one of a later epoch has, and each
//! runs in an epoch that the store has given to its node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use novacron_driver::Hypervisor;
use novacron_driver_sim::{SimHypervisor, SimWorld};
use novacron_model::Vm;
use novacron_store::{Store, object};
use tokio::time::sleep;
use uuid::Uuid;

use super::{Overview, name};

/// Shorter than an agent takes to start a guest and to end it again.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Clones share it.
#[derive(Clone)]
pub struct Lookout {
    store: Arc<Overview>,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Default)]
struct Seen {
    worlds: BTreeMap<u64, SimWorld>,
    /// Of each VM the latest epoch that has run, and where.
    latest: BTreeMap<Uuid, (u64, u64)>,
    doubled: BTreeSet<String>,
}

impl Lookout {
    pub fn new(store: Arc<Overview>) -> Self {
        let lookout = Self { store, seen: Arc::default() };
        let looking = lookout.clone();
        tokio::spawn(async move {
            loop {
                looking.look();
                sleep(POLL_INTERVAL).await;
            }
        });
        lookout
    }

    pub fn add(&self, own: u64, world: &SimWorld) {
        self.seen.lock().unwrap().worlds.insert(own, world.clone());
        let (lookout, mut events) = (self.clone(), SimHypervisor::new(world.clone()).events());
        tokio::spawn(async move {
            while events.next().await.is_some() {
                lookout.look();
            }
        });
    }

    /// What has run that must not have.
    pub fn doubled(&self) -> BTreeSet<String> {
        self.seen.lock().unwrap().doubled.clone()
    }

    fn look(&self) {
        let Seen { worlds, latest, doubled } = &mut *self.seen.lock().unwrap();
        let mut running = Vec::new();
        for (own, world) in worlds {
            running.extend(world.running().into_iter().map(|(uid, epoch)| (epoch, uid, *own)));
        }
        running.sort_unstable();
        for (epoch, uid, own) in running.into_iter().rev() {
            let (newest, there) = latest.get(&uid).copied().unwrap_or_default();
            if epoch > newest {
                latest.insert(uid, (epoch, own));
                if !self.was_given(uid, epoch, own) {
                    doubled
                        .insert(format!("{uid} runs on n{own}, which was not given epoch {epoch}"));
                }
            } else if (epoch, own) != (newest, there) {
                doubled.insert(format!(
                    "{uid} runs in epoch {epoch} on n{own}, after {newest} on n{there}"
                ));
            }
        }
    }

    fn was_given(&self, uid: Uuid, epoch: u64, own: u64) -> bool {
        let vms = object::list::<Vm>(&self.store.snapshot(), None);
        let placement =
            vms.into_iter().find(|vm| vm.meta.uid == uid).and_then(|vm| vm.status.placement);
        placement.is_some_and(|now| (now.epoch, now.node) == (epoch, Some(name(own))))
    }
}
