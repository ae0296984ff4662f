//! Guests that write to replicated volumes, and the check that no acknowledged write is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use novacron_control::compute::vm;
use novacron_control::storage::replication::verbs;
use novacron_driver_sim::SimWorld;
use novacron_model::request::{MigrateRequest, StopRequest};
use novacron_model::storage::replication::{ReplicaRequest, ReplicaState};
use novacron_model::{Name, Object, Seconds, Vm, Volume};
use novacron_sim::SimDrbd;
use novacron_store::{Store, object};
use tokio::task::JoinSet;
use tokio::time::sleep;
use uuid::Uuid;

use super::oracle::{Oracle, Property};
use crate::failover::{get, is_up};
use crate::test_cluster::{TestCluster, name};

const WRITE_INTERVAL: Duration = Duration::from_millis(150);

/// The writes to one volume.
#[derive(Default)]
struct Log {
    issued: u64,
    acknowledged: BTreeSet<u64>,
    /// The write that each guest waits for, by its node and epoch.
    waiting: BTreeMap<(Name, u64), u64>,
}

fn replicated_volumes(store: &dyn Store) -> Vec<Object<Volume>> {
    let mut volumes = object::list::<Volume>(&store.snapshot(), None);
    volumes.retain(|volume| volume.status.replication().is_some());
    volumes
}

/// Writes for as long as the returned tasks exist, which must include the convergence.
pub fn spawn(cluster: &TestCluster, oracle: &Arc<Oracle>) -> JoinSet<()> {
    let (store, drbd, oracle) = (cluster.store.clone(), cluster.drbd(), oracle.clone());
    let world = |number| (name(number), cluster.machines[&number].node.world.clone());
    let worlds: Vec<(Name, SimWorld)> = (1..=cluster.hosts).map(world).collect();
    let mut writers = JoinSet::new();
    writers.spawn(async move {
        let mut logs: BTreeMap<Uuid, Log> = BTreeMap::new();
        loop {
            sleep(WRITE_INTERVAL).await;
            for volume in replicated_volumes(&*store) {
                let log = logs.entry(volume.meta.uid).or_default();
                let written = log.write(&drbd, &worlds, &volume);
                oracle.record(Property::Replicated, written.and(log.check_set(&drbd, &volume)));
            }
        }
    });
    writers
}

impl Log {
    fn missing_in(&self, writes: Option<BTreeSet<u64>>) -> Option<u64> {
        self.acknowledged.difference(&writes?).next().copied()
    }

    /// Lets each running guest of the volume's VM read it and write once.
    fn write(
        &mut self,
        drbd: &SimDrbd,
        worlds: &[(Name, SimWorld)],
        volume: &Object<Volume>,
    ) -> Result<(), String> {
        let (uid, vm) = (volume.meta.uid, volume.status.attachment.as_ref().unwrap().vm_uid);
        for (node, world) in worlds {
            let Some((_, epoch)) = world.running().into_iter().find(|(guest, _)| *guest == vm)
            else {
                continue;
            };
            if let Some(lost) = self.missing_in(drbd.read(uid, node)) {
                return Err(format!(
                    "the guest on {node} lacks write {lost} to {}: {drbd:#?}",
                    volume.name()
                ));
            }
            self.issued += 1;
            let number = *self.waiting.entry((node.clone(), epoch)).or_insert(self.issued);
            if drbd.write(uid, node, number) {
                self.waiting.remove(&(node.clone(), epoch));
                self.acknowledged.insert(number);
            }
        }
        Ok(())
    }

    /// A guest may start on any member of the set, unless its node knows that its disk has failed.
    fn check_set(&self, drbd: &SimDrbd, volume: &Object<Volume>) -> Result<(), String> {
        for node in &volume.status.replica_set.as_ref().unwrap().current {
            if let Some(lost) = self.missing_in(drbd.stored(volume.meta.uid, node)) {
                return Err(format!(
                    "the current copy of {} on {node} lacks write {lost}: {drbd:#?}",
                    volume.name()
                ));
            }
        }
        Ok(())
    }
}

/// Does what the manual asks of an operator if the set is unknown and the copies have diverged:
/// promotes the one that the VM used last. The writers check that this loses nothing.
pub async fn resolve_split_brains(cluster: &TestCluster) {
    for volume in replicated_volumes(&*cluster.store) {
        let (placement, set) = volume.status.replication().unwrap();
        let [first, second] = &placement.nodes[..] else { continue };
        if !set.current.is_empty() || !cluster.drbd().has_diverged(volume.meta.uid, [first, second])
        {
            continue;
        }
        let body = ReplicaRequest { node: volume.status.location.clone().unwrap().node };
        let user = &cluster.user;
        let promotion =
            user.act::<Volume>(volume.name(), |request, old| verbs::promote(request, old, &body));
        println!("split brain of {}: {:?}", volume.name(), promotion.await);
    }
}

/// Does what the manual asks of an operator if the disk under a running guest has failed: migrates
/// the VM, or else restarts it.
pub async fn free_failed_disks(cluster: &TestCluster) {
    for volume in replicated_volumes(&*cluster.store) {
        let [primary, secondary, ..] = &volume.status.replicas[..] else { continue };
        let name = volume.status.attachment.as_ref().unwrap().vm.as_str();
        let is_stuck = primary.state == ReplicaState::Failed
            && secondary.state == ReplicaState::Current
            && get(cluster, name).status.migration.is_none()
            && is_up(cluster, &get(cluster, name));
        if !is_stuck {
            continue;
        }
        let user = &cluster.user;
        // The leader's clock may have jumped ahead.
        let deadline = Some(Seconds(24 * 3600));
        let to = Some(secondary.node.clone());
        let body = MigrateRequest { to, deadline, ..MigrateRequest::default() };
        if user.act::<Vm>(name, |request, old| vm::migrate(request, old, &body)).await.is_err() {
            let body = StopRequest { force: true, ..StopRequest::default() };
            let restart = user.act::<Vm>(name, |request, old| vm::restart(request, old, &body));
            println!("restart of {name}: {:?}", restart.await);
        }
    }
}

/// Checks that each volume has exactly two copies, both current, and that its location is the only
/// primary.
pub fn check_converged(cluster: &TestCluster) -> Result<(), String> {
    let drbd = cluster.drbd();
    for volume in replicated_volumes(&*cluster.store) {
        let (status, (placement, set)) = (&volume.status, volume.status.replication().unwrap());
        let location = &status.location.as_ref().unwrap().node;
        let has_one_primary = status.replica_reports.iter().all(|report| {
            report.is_primary == (report.node == *location) && !report.allows_two_primaries
        });
        let is_serving = drbd.read(volume.meta.uid, location).is_some();
        let is_complete = set.current.len() == 2 && drbd.nodes_with(volume.meta.uid) == set.current;
        if !(has_one_primary && is_serving && is_complete && placement.removing.is_empty()) {
            return Err(format!(
                "volume {}: {}\n{drbd:#?}",
                volume.name(),
                serde_json::json!(status)
            ));
        }
    }
    Ok(())
}
