//! The VMs of a day, and what their users ask of any member that runs. Much of it is refused.

use std::time::Duration;

use novacron_control::compute::vm;
use novacron_control::task;
use novacron_model::compute::vm::{Ha, MigrationMode, VmSpec};
use novacron_model::request::{MigrateRequest, StopRequest};
use novacron_model::{Name, Result, Task, Vm};
use novacron_raft_sim::Rng;
use novacron_sim::SimUser;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::failover::{self, launch_as};
use crate::fixture;
use crate::lab::{Lab, SHARED, name};

/// With the pools of their disks.
const VMS: [(&str, Ha, Option<&str>); 6] = [
    ("a", Ha::Restart, Some(SHARED)),
    ("b", Ha::Restart, Some(SHARED)),
    ("c", Ha::Restart, None),
    ("d", Ha::Restart, None),
    ("local", Ha::None, Some("default")),
    ("plain", Ha::None, Some(SHARED)),
];
/// How long a user waits for an answer.
const TIMEOUT: Duration = Duration::from_secs(1);

pub async fn launch(lab: &Lab) {
    for (name, ha, pool) in VMS {
        let mut disks = fixture::spec().disks;
        disks[0].pool = pool.map(|pool| Name::new(pool).unwrap());
        disks.retain(|disk| disk.pool.is_some());
        launch_as(lab, name, VmSpec { disks, ..failover::spec(ha) }).await;
    }
}

pub fn begin(lab: &Lab, chance: &mut Rng, busy: &mut JoinSet<()>) {
    let clocks: Vec<_> = lab.machines.values().map(|machine| machine.clock.clone()).collect();
    let (board, hosts) = (lab.board.clone(), lab.hosts);
    let mut chance = Rng::new(chance.below(u64::MAX));
    busy.spawn(async move {
        loop {
            sleep(Duration::from_millis(chance.below(1200))).await;
            let Some(store) = board.any(&mut chance) else { continue };
            let clock = chance.pick(&clocks);
            let hand = SimUser { store, clock };
            drop(timeout(TIMEOUT, ask(&hand, hosts, &mut chance)).await);
        }
    });
}

async fn ask(hand: &SimUser, hosts: u64, chance: &mut Rng) -> Result<Option<Uuid>> {
    let (name, ..) = chance.pick(&VMS);
    match chance.below(12) {
        0 => {
            let body = StopRequest { force: true, ..StopRequest::default() };
            hand.act::<Vm>(name, |request, vm| vm::stop(request, vm, &body)).await
        }
        1..=4 => hand.act::<Vm>(name, vm::start).await,
        deed => {
            let body = migration(hosts, chance);
            let task = hand.act::<Vm>(name, |request, vm| vm::migrate(request, vm, &body)).await?;
            let Some(regretted) = task.filter(|_| deed == 5) else { return Ok(task) };
            sleep(Duration::from_millis(chance.below(600))).await;
            hand.act::<Task>(&regretted.to_string(), task::cancel).await
        }
    }
}

/// One of the ways in which a migration can be asked for.
fn migration(hosts: u64, chance: &mut Rng) -> MigrateRequest {
    let to = (chance.below(2) == 0).then(|| name(1 + chance.below(hosts)));
    let mode = (chance.below(3) == 0).then_some(MigrationMode::PostCopy);
    MigrateRequest { to, mode, ..MigrateRequest::default() }
}
