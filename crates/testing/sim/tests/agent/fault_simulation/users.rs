//! The VMs of a run, and random user requests to any running member. Many are refused.

use std::time::Duration;

use novacron_control::compute::vm;
use novacron_control::task;
use novacron_model::compute::vm::{Disk, Ha, MigrationMode, VmSpec};
use novacron_model::request::{MigrateRequest, StopRequest};
use novacron_model::{Bytes, Name, Result, Task, Vm};
use novacron_raft_sim::Rng;
use novacron_sim::SimUser;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::failover::{self, launch_as};
use crate::fixture;
use crate::test_cluster::{REPLICATED, SHARED, TestCluster, name};

/// Each VM's name, HA policy and disk pool.
const VMS: [(&str, Ha, Option<&str>); 8] = [
    ("a", Ha::Restart, Some(SHARED)),
    ("b", Ha::Restart, Some(SHARED)),
    ("c", Ha::Restart, None),
    ("d", Ha::Restart, None),
    ("local", Ha::None, Some("default")),
    ("plain", Ha::None, Some(SHARED)),
    ("mirrored", Ha::Restart, Some(REPLICATED)),
    ("mirrored-plain", Ha::None, Some(REPLICATED)),
];
/// Request timeout.
const TIMEOUT: Duration = Duration::from_secs(1);

pub async fn launch(cluster: &TestCluster) {
    cluster.add_replicated_pool().await;
    for (name, ha, pool) in VMS {
        let mut disks = fixture::spec().disks;
        disks[0].pool = pool.map(|pool| Name::new(pool).unwrap());
        disks.retain(|disk| disk.pool.is_some());
        // The default NIC makes the VM depend on its host's front link.
        let mut spec = VmSpec { disks, nics: None, ..failover::spec(ha) };
        if pool == Some(REPLICATED) {
            spec.memory = Bytes::mib(256);
            let second = Disk { name: Name::new("data").unwrap(), ..spec.disks[0].clone() };
            spec.disks.push(second);
        }
        launch_as(cluster, name, spec).await;
    }
}

pub fn spawn(cluster: &TestCluster, rng: &mut Rng, workload: &mut JoinSet<()>) {
    let clocks: Vec<_> = cluster.machines.values().map(|machine| machine.clock.clone()).collect();
    let (network, hosts) = (cluster.network.clone(), cluster.hosts);
    let mut rng = Rng::new(rng.below(u64::MAX));
    workload.spawn(async move {
        loop {
            sleep(Duration::from_millis(rng.below(1200))).await;
            let Some(store) = network.any(&mut rng) else { continue };
            let clock = rng.pick(&clocks);
            let user = SimUser { store, clock };
            drop(timeout(TIMEOUT, random_request(&user, hosts, &mut rng)).await);
        }
    });
}

async fn random_request(user: &SimUser, hosts: u64, rng: &mut Rng) -> Result<Option<Uuid>> {
    let (name, ..) = rng.pick(&VMS);
    match rng.below(12) {
        0 => {
            let body = StopRequest { force: true, ..StopRequest::default() };
            user.act::<Vm>(name, |request, vm| vm::stop(request, vm, &body)).await
        }
        1..=4 => user.act::<Vm>(name, vm::start).await,
        choice => {
            let body = migration(hosts, rng);
            let task = user.act::<Vm>(name, |request, vm| vm::migrate(request, vm, &body)).await?;
            let Some(to_cancel) = task.filter(|_| choice == 5) else { return Ok(task) };
            sleep(Duration::from_millis(rng.below(600))).await;
            user.act::<Task>(&to_cancel.to_string(), task::cancel).await
        }
    }
}

/// A random migration request.
fn migration(hosts: u64, rng: &mut Rng) -> MigrateRequest {
    let to = (rng.below(2) == 0).then(|| name(1 + rng.below(hosts)));
    let mode = (rng.below(3) == 0).then_some(MigrationMode::PostCopy);
    MigrateRequest { to, mode, ..MigrateRequest::default() }
}
