//! Manual fencing and disk claims.

use std::time::Duration;

use novacron_control::cluster::fence;
use novacron_control::compute::vm;
use novacron_model::cluster::node::{Health, NodeState};
use novacron_model::compute::vm::{Disk, Ha, RestartPolicy, Run, VmSpec, VmState};
use novacron_model::monitoring::event;
use novacron_model::request::StopRequest;
use novacron_model::{Bytes, Name, Node, Result, Seconds, Vm, key};
use novacron_store::{Selection, Store, Txn, object};
use tokio::time::sleep;

use crate::failover::{MACHINES, get, is_up, launch, state};
use crate::fixture::Fixture;
use crate::test_cluster::{SHARED, TestCluster, name, number};

/// Fences a node, which asserts that it is powered off.
pub async fn fence(cluster: &TestCluster, member_id: u64) -> Result<()> {
    cluster.user.act::<Node>(name(member_id).as_str(), fence::fence).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn fenced_node_kills_reassigned_guests_before_it_is_ready() {
    let cluster = TestCluster::new(MACHINES).await;
    let free = launch(&cluster, "free", Ha::None).await;
    let original_node = cluster.runs_on(free)[0];
    assert!(fence(&cluster, original_node).await.is_err(), "it answers");
    cluster.network.isolate(original_node);
    cluster
        .wait_until("the loss", |cluster| state(cluster, original_node) == NodeState::Lost)
        .await;
    fence(&cluster, original_node).await.unwrap();
    // Fencing a live node runs the VM twice, and the monitor must detect that.
    cluster
        .wait_until("both", |cluster| {
            cluster.runs_on(free).len() == 2 && !cluster.guest_monitor.violations().is_empty()
        })
        .await;
    cluster.heal_network();
    cluster
        .wait_until("the node", |cluster| {
            let (vm, seen) = (get(cluster, "free"), state(cluster, original_node));
            assert!(seen != NodeState::Ready || is_up(cluster, &vm), "it still runs {vm:?}");
            seen == NodeState::Ready
        })
        .await;
    assert!(!cluster.runs_on(free).contains(&original_node));
}

/// A VM without failover whose disk all nodes reach; it is stopped.
async fn on_shared_pool(cluster: &TestCluster) {
    let root = Disk {
        name: Name::new("root").unwrap(),
        volume: None,
        size: Some(Bytes::gib(1)),
        pool: Some(Name::new(SHARED).unwrap()),
        image: None,
        owned: true,
        bus: None,
        encrypted: None,
    };
    let (disks, nics) = (vec![root], Some(Vec::new()));
    let spec = VmSpec { cpus: 1, memory: Bytes::gib(1), disks, nics, ..VmSpec::default() };
    cluster.user.create::<Vm>("db", spec).await.unwrap();
    cluster.wait_until("db", |cluster| get(cluster, "db").status.state == VmState::Stopped).await;
}

/// Pauses a daemon after it reports a start, and resumes it once the VM runs elsewhere.
async fn run_with_delayed_start(fault: bool) -> TestCluster {
    let cluster = TestCluster::new(MACHINES).await;
    on_shared_pool(&cluster).await;
    if fault {
        cluster.machines[&1].node.pools.ignore_claims();
    }
    let original_node = get(&cluster, "db").status.placement.unwrap().node.unwrap();
    let original_node = number(&original_node);
    let mut changes =
        cluster.store.watch(Selection::Prefix("vm/".into()), cluster.store.snapshot().revision());
    cluster.user.act::<Vm>("db", vm::start).await.unwrap();
    while get(&cluster, "db")
        .status
        .runtime
        .is_none_or(|runtime| runtime.state != VmState::Starting)
    {
        changes.next().await.unwrap().unwrap();
    }
    cluster.pause(original_node, Duration::from_secs(12));
    cluster
        .wait_until("the loss", |cluster| state(cluster, original_node) == NodeState::Lost)
        .await;
    assert!(cluster.runs_on(get(&cluster, "db").meta.uid).is_empty(), "it was held up in time");
    fence(&cluster, original_node).await.unwrap();
    cluster.wait_until("db elsewhere", |cluster| is_up(cluster, &get(cluster, "db"))).await;
    cluster
        .wait_until("the node", |cluster| state(cluster, original_node) == NodeState::Ready)
        .await;
    sleep(Duration::from_secs(30)).await;
    assert!(is_up(&cluster, &get(&cluster, "db")) && get(&cluster, "db").spec.run == Run::Running);
    cluster
}

/// Writes the health of the fixture's node, as the leader would.
async fn set_health(fixture: &Fixture, now: NodeState) {
    let health = Health { state: now, since: fixture.user.clock.now(), losses: 1 };
    let (state, key) = (fixture.store.snapshot(), key::object::<Node>(None, "n1"));
    let mut txn = Txn::new();
    object::put_section(&mut txn, &state, &key, "health", &health, Vec::new()).unwrap();
    fixture.store.commit(txn).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn fenced_node_starts_nothing_before_it_rejoins() {
    let fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    let stopped = fixture.stop("web", 0, true).await;
    fixture.outcome(stopped).await;
    set_health(&fixture, NodeState::Lost).await;
    fixture.user.act::<Node>("n1", fence::fence).await.unwrap();
    fixture.start("web").await;
    sleep(Duration::from_mins(1)).await;
    assert!(fixture.machine.world.guests().is_empty(), "the VM may still be reassigned");
    set_health(&fixture, NodeState::Ready).await;
    fixture.wait_state("web", VmState::Running).await;
}

#[tokio::test(start_paused = true)]
async fn disk_claim_stops_a_delayed_start() {
    assert!(run_with_delayed_start(false).await.guest_monitor.violations().is_empty());
    assert!(
        !run_with_delayed_start(true).await.guest_monitor.violations().is_empty(),
        "the oracle missed the injected bug"
    );
}

#[tokio::test(start_paused = true)]
async fn a_guest_that_cannot_be_thawed_is_reported_and_can_be_stopped_by_force() {
    let cluster = TestCluster::new(MACHINES).await;
    cluster.activate_version().await;
    let web = launch(&cluster, "web", Ha::Restart).await;
    cluster.machines[&cluster.runs_on(web)[0]].watchdog.stop_file_server();

    cluster.machines.keys().for_each(|machine| cluster.network.isolate(*machine));
    sleep(Duration::from_mins(1)).await;
    cluster.heal_network();
    sleep(Duration::from_mins(1)).await;

    let state = cluster.store.snapshot();
    let events = state.stream(event::STREAM, 0).map(|entry| entry.value.get());
    assert_eq!(events.filter(|text| text.contains("stays frozen: its file server")).count(), 1);

    let stop = StopRequest { timeout: Some(Seconds(5)), force: true };
    cluster.user.act::<Vm>("web", |request, web| vm::stop(request, web, &stop)).await.unwrap();
    cluster
        .wait_until("the stop", |cluster| get(cluster, "web").status.state == VmState::Stopped)
        .await;
}
