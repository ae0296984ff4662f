//! Machines that somebody says are off, and disks that tell who has opened them.

use std::time::Duration;

use novacron_control::cluster::fence;
use novacron_control::compute::vm;
use novacron_model::cluster::node::{Health, NodeState};
use novacron_model::compute::vm::{Disk, Ha, RestartPolicy, Run, VmSpec, VmState};
use novacron_model::{Bytes, Name, Node, Result, Vm, key};
use novacron_store::{Selection, Store, Txn, object};
use tokio::time::sleep;

use crate::failover::{MACHINES, get, is_up, launch, state};
use crate::fixture::Stage;
use crate::lab::{Lab, SHARED, name, number};

/// Says that a machine is off.
pub async fn fence(lab: &Lab, own: u64) -> Result<()> {
    lab.hand.act::<Node>(name(own).as_str(), fence::fence).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn a_fenced_machine_that_ran_all_the_time_ends_what_was_given_away_before_it_is_ready() {
    let lab = Lab::new(MACHINES).await;
    let free = launch(&lab, "free", Ha::None).await;
    let home = lab.runs_on(free)[0];
    assert!(fence(&lab, home).await.is_err(), "it answers");
    lab.board.isolate(home);
    lab.wait_until("the loss", |lab| state(lab, home) == NodeState::Lost).await;
    fence(&lab, home).await.unwrap();
    // What the operator was warned of, and what the oracle is for.
    lab.wait_until("both", |lab| lab.runs_on(free).len() == 2 && !lab.lookout.doubled().is_empty())
        .await;
    lab.heal_lines();
    lab.wait_until("the node", |lab| {
        let (vm, seen) = (get(lab, "free"), state(lab, home));
        assert!(seen != NodeState::Ready || is_up(lab, &vm), "it still runs {vm:?}");
        seen == NodeState::Ready
    })
    .await;
    assert!(!lab.runs_on(free).contains(&home));
}

/// A VM without failover whose disk all nodes reach; it is stopped.
async fn on_shared_pool(lab: &Lab) {
    let root = Disk {
        name: Name::new("root").unwrap(),
        volume: None,
        size: Some(Bytes::gib(1)),
        pool: Some(Name::new(SHARED).unwrap()),
        image: None,
        owned: true,
        bus: None,
    };
    let (disks, nics) = (vec![root], Some(Vec::new()));
    let spec = VmSpec { cpus: 1, memory: Bytes::gib(1), disks, nics, ..VmSpec::default() };
    lab.hand.create::<Vm>("db", spec).await.unwrap();
    lab.wait_until("db", |lab| get(lab, "db").status.state == VmState::Stopped).await;
}

/// A daemon stands still after it has said that it starts a VM, and goes on when that runs elsewhere.
async fn held_up_before_the_start(fault: bool) -> Lab {
    let lab = Lab::new(MACHINES).await;
    on_shared_pool(&lab).await;
    if fault {
        lab.machines[&1].node.pools.ignore_claims();
    }
    let home = get(&lab, "db").status.placement.unwrap().node.unwrap();
    let home = number(&home);
    let mut changes =
        lab.store.watch(Selection::Prefix("vm/".into()), lab.store.snapshot().revision());
    lab.hand.act::<Vm>("db", vm::start).await.unwrap();
    while get(&lab, "db").status.runtime.is_none_or(|runtime| runtime.state != VmState::Starting) {
        changes.next().await.unwrap().unwrap();
    }
    lab.pause(home, Duration::from_secs(12));
    lab.wait_until("the loss", |lab| state(lab, home) == NodeState::Lost).await;
    assert!(lab.runs_on(get(&lab, "db").meta.uid).is_empty(), "it was held up in time");
    fence(&lab, home).await.unwrap();
    lab.wait_until("db elsewhere", |lab| is_up(lab, &get(lab, "db"))).await;
    lab.wait_until("the node", |lab| state(lab, home) == NodeState::Ready).await;
    sleep(Duration::from_secs(30)).await;
    assert!(is_up(&lab, &get(&lab, "db")) && get(&lab, "db").spec.run == Run::Running);
    lab
}

/// The leader's word on the stage's node.
async fn say(stage: &Stage, now: NodeState) {
    let health = Health { state: now, since: stage.hand.clock.now(), losses: 1 };
    let (at, family) = (stage.store.snapshot(), key::object::<Node>(None, "n1"));
    let mut txn = Txn::new();
    object::put_section(&mut txn, &at, &family, "health", &health, Vec::new()).unwrap();
    stage.store.commit(txn).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_fenced_node_starts_nothing_before_the_others_know_that_it_is_back() {
    let stage = Stage::new().await;
    stage.launch("web", RestartPolicy::OnFailure).await;
    let stopped = stage.stop("web", 0, true).await;
    stage.outcome(stopped).await;
    say(&stage, NodeState::Lost).await;
    stage.hand.act::<Node>("n1", fence::fence).await.unwrap();
    stage.start("web").await;
    sleep(Duration::from_mins(1)).await;
    assert!(stage.machine.world.guests().is_empty(), "it may be given away in this moment");
    say(&stage, NodeState::Ready).await;
    stage.wait_state("web", VmState::Running).await;
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_was_opened_elsewhere_since_is_not_opened_by_who_comes_late() {
    assert!(held_up_before_the_start(false).await.lookout.doubled().is_empty());
    assert!(
        !held_up_before_the_start(true).await.lookout.doubled().is_empty(),
        "the oracle is blind"
    );
}
