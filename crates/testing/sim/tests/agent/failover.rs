//! Nodes are lost and come back; their VMs run elsewhere, and never twice.

use std::time::Duration;

use novacron_control::compute::vm;
use novacron_model::cluster::node::NodeState;
use novacron_model::compute::vm::{Ha, Run, VmSpec, VmState};
use novacron_model::request::MigrateRequest;
use novacron_model::{Bytes, Node, Object, Vm};
use tokio::time::sleep;
use uuid::Uuid;

use crate::test_cluster::{self, TestCluster, number, run_simulated};

pub const MACHINES: u64 = 3;

/// A VM without disks.
pub fn spec(ha: Ha) -> VmSpec {
    let (memory, nics) = (Bytes::gib(1), Some(Vec::new()));
    VmSpec { run: Run::Running, cpus: 1, memory, nics, ha, ..VmSpec::default() }
}

pub async fn launch(cluster: &TestCluster, name: &str, ha: Ha) -> Uuid {
    launch_as(cluster, name, spec(ha)).await
}

pub async fn launch_as(cluster: &TestCluster, name: &str, spec: VmSpec) -> Uuid {
    cluster.user.create::<Vm>(name, spec).await.unwrap();
    cluster.wait_until(name, |cluster| is_up(cluster, &get(cluster, name))).await;
    get(cluster, name).meta.uid
}

pub fn get(cluster: &TestCluster, name: &str) -> Object<Vm> {
    cluster.user.get::<Vm>(name).unwrap().unwrap()
}

/// Whether the VM runs on its assigned node and nowhere else.
pub fn is_up(cluster: &TestCluster, vm: &Object<Vm>) -> bool {
    let node = vm.status.placement.as_ref().and_then(|placement| placement.node.as_ref());
    vm.status.state == VmState::Running
        && node.is_some_and(|node| cluster.runs_on(vm.meta.uid) == [number(node)])
}

pub fn state(cluster: &TestCluster, member_id: u64) -> NodeState {
    let node = cluster.user.get::<Node>(test_cluster::name(member_id).as_str());
    node.unwrap().unwrap().status.state
}

#[tokio::test(start_paused = true)]
async fn a_vm_runs_elsewhere_once_its_node_is_lost_and_stays_there() {
    let cluster = TestCluster::new(MACHINES).await;
    let (web, free) =
        (launch(&cluster, "web", Ha::Restart).await, launch(&cluster, "free", Ha::None).await);
    let (original_node, other) = (cluster.runs_on(web)[0], cluster.runs_on(free)[0]);
    cluster.network.isolate(original_node);
    cluster
        .wait_until("web elsewhere", |cluster| {
            is_up(cluster, &get(cluster, "web")) && cluster.runs_on(web) != [original_node]
        })
        .await;
    assert_eq!(
        (state(&cluster, original_node), cluster.runs_on(free)),
        (NodeState::Lost, vec![other])
    );
    let next = cluster.runs_on(web);
    cluster.heal_network();
    cluster
        .wait_until("the node", |cluster| state(cluster, original_node) == NodeState::Ready)
        .await;
    sleep(Duration::from_mins(1)).await;
    assert_eq!((cluster.runs_on(web), cluster.runs_on(free)), (next, vec![other]));
    assert!(cluster.guest_monitor.violations().is_empty());
}

#[tokio::test(start_paused = true)]
async fn guests_outlive_a_planned_restart_that_is_longer_than_the_lease() {
    let mut cluster = TestCluster::new(MACHINES).await;
    let web = launch(&cluster, "web", Ha::Restart).await;
    let original_node = cluster.runs_on(web)[0];
    let pid = get(&cluster, "web").status.runtime.unwrap().pid;
    cluster.stop(original_node).await;
    sleep(Duration::from_secs(90)).await;
    assert_eq!(
        (cluster.runs_on(web), state(&cluster, original_node)),
        (vec![original_node], NodeState::Suspect)
    );
    cluster.start(original_node).await;
    cluster
        .wait_until("the node", |cluster| state(cluster, original_node) == NodeState::Ready)
        .await;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(get(&cluster, "web").status.runtime.unwrap().pid, pid);
    // The next one does not come back.
    cluster.stop(original_node).await;
    cluster
        .wait_until("the loss", |cluster| state(cluster, original_node) == NodeState::Lost)
        .await;
    cluster.wait_until("web elsewhere", |cluster| is_up(cluster, &get(cluster, "web"))).await;
    assert!(
        cluster.runs_on(web) != [original_node] && cluster.guest_monitor.violations().is_empty()
    );
}

/// Asks for a migration, which may be refused.
async fn migrate(cluster: &TestCluster, name: &str, to: u64) -> bool {
    let to = Some(test_cluster::name(to));
    let body = MigrateRequest { to, ..MigrateRequest::default() };
    cluster.user.act::<Vm>(name, |request, vm| vm::migrate(request, vm, &body)).await.is_ok()
}

#[test]
fn node_loss_during_a_migration_leaves_exactly_one_guest() {
    let mut moments = 0;
    for after in (0..600).step_by(40) {
        for loses_source in [true, false] {
            moments += usize::from(run_simulated(lose_one_side(after, loses_source)));
        }
    }
    assert!(moments > 10, "most of these were in the middle of it: {moments}");
}

/// Returns whether the migration was in progress after `after` milliseconds.
async fn lose_one_side(after: u64, loses_source: bool) -> bool {
    let cluster = TestCluster::new(MACHINES).await;
    let web = launch(&cluster, "web", Ha::Restart).await;
    let original_node = cluster.runs_on(web)[0];
    let to = original_node % MACHINES + 1;
    assert!(migrate(&cluster, "web", to).await);
    sleep(Duration::from_millis(after)).await;
    let lost = if loses_source { original_node } else { to };
    let under_way = get(&cluster, "web").status.migration.is_some();
    cluster.network.isolate(lost);
    let what = format!("web without n{lost} after {after} ms");
    cluster
        .wait_until(&what, |cluster| {
            is_up(cluster, &get(cluster, "web")) && cluster.runs_on(web) != [lost]
        })
        .await;
    cluster.heal_network();
    cluster
        .wait_until(&what, |cluster| {
            let vm = get(cluster, "web");
            is_up(cluster, &vm) && vm.status.left.is_empty() && vm.status.migration.is_none()
        })
        .await;
    assert!(cluster.guest_monitor.violations().is_empty(), "{what}");
    under_way
}
