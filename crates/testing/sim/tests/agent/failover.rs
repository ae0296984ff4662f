//! Nodes are lost and come back; their VMs run elsewhere, and never twice.

use std::time::Duration;

use novacron_control::compute::vm;
use novacron_model::cluster::node::NodeState;
use novacron_model::compute::vm::{Ha, Run, VmSpec, VmState};
use novacron_model::request::MigrateRequest;
use novacron_model::{Bytes, Node, Object, Vm};
use tokio::time::sleep;
use uuid::Uuid;

use crate::lab::{self, Lab, number, play};

pub const MACHINES: u64 = 3;

/// A VM without disks.
pub fn spec(ha: Ha) -> VmSpec {
    let (memory, nics) = (Bytes::gib(1), Some(Vec::new()));
    VmSpec { run: Run::Running, cpus: 1, memory, nics, ha, ..VmSpec::default() }
}

pub async fn launch(lab: &Lab, name: &str, ha: Ha) -> Uuid {
    launch_as(lab, name, spec(ha)).await
}

pub async fn launch_as(lab: &Lab, name: &str, spec: VmSpec) -> Uuid {
    lab.hand.create::<Vm>(name, spec).await.unwrap();
    lab.wait_until(name, |lab| is_up(lab, &get(lab, name))).await;
    get(lab, name).meta.uid
}

pub fn get(lab: &Lab, name: &str) -> Object<Vm> {
    lab.hand.get::<Vm>(name).unwrap().unwrap()
}

/// It runs where it is said to, and nowhere else.
pub fn is_up(lab: &Lab, vm: &Object<Vm>) -> bool {
    let node = vm.status.placement.as_ref().and_then(|placement| placement.node.as_ref());
    vm.status.state == VmState::Running
        && node.is_some_and(|node| lab.runs_on(vm.meta.uid) == [number(node)])
}

pub fn state(lab: &Lab, own: u64) -> NodeState {
    let node = lab.hand.get::<Node>(lab::name(own).as_str());
    node.unwrap().unwrap().status.state
}

#[tokio::test(start_paused = true)]
async fn a_vm_runs_elsewhere_once_its_node_is_lost_and_stays_there() {
    let lab = Lab::new(MACHINES).await;
    let (web, free) =
        (launch(&lab, "web", Ha::Restart).await, launch(&lab, "free", Ha::None).await);
    let (home, other) = (lab.runs_on(web)[0], lab.runs_on(free)[0]);
    lab.board.isolate(home);
    lab.wait_until("web elsewhere", |lab| {
        is_up(lab, &get(lab, "web")) && lab.runs_on(web) != [home]
    })
    .await;
    assert_eq!((state(&lab, home), lab.runs_on(free)), (NodeState::Lost, vec![other]));
    let next = lab.runs_on(web);
    lab.heal_lines();
    lab.wait_until("the node", |lab| state(lab, home) == NodeState::Ready).await;
    sleep(Duration::from_mins(1)).await;
    assert_eq!((lab.runs_on(web), lab.runs_on(free)), (next, vec![other]));
    assert!(lab.lookout.doubled().is_empty());
}

#[tokio::test(start_paused = true)]
async fn guests_outlive_a_planned_restart_that_is_longer_than_the_lease() {
    let mut lab = Lab::new(MACHINES).await;
    let web = launch(&lab, "web", Ha::Restart).await;
    let home = lab.runs_on(web)[0];
    let pid = get(&lab, "web").status.runtime.unwrap().pid;
    lab.stop(home).await;
    sleep(Duration::from_secs(90)).await;
    assert_eq!((lab.runs_on(web), state(&lab, home)), (vec![home], NodeState::Suspect));
    lab.start(home).await;
    lab.wait_until("the node", |lab| state(lab, home) == NodeState::Ready).await;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(get(&lab, "web").status.runtime.unwrap().pid, pid);
    // The next one does not come back.
    lab.stop(home).await;
    lab.wait_until("the loss", |lab| state(lab, home) == NodeState::Lost).await;
    lab.wait_until("web elsewhere", |lab| is_up(lab, &get(lab, "web"))).await;
    assert!(lab.runs_on(web) != [home] && lab.lookout.doubled().is_empty());
}

/// Asks for a migration, which may be refused.
async fn migrate(lab: &Lab, name: &str, to: u64) -> bool {
    let to = Some(lab::name(to));
    let body = MigrateRequest { to, ..MigrateRequest::default() };
    lab.hand.act::<Vm>(name, |request, vm| vm::migrate(request, vm, &body)).await.is_ok()
}

#[test]
fn a_node_that_is_lost_in_the_middle_of_a_migration_is_no_reason_to_run_twice_or_never() {
    let mut moments = 0;
    for after in (0..600).step_by(40) {
        for loses_source in [true, false] {
            moments += usize::from(play(lose_one_side(after, loses_source)));
        }
    }
    assert!(moments > 10, "most of these were in the middle of it: {moments}");
}

/// Whether the migration was under way after so many milliseconds.
async fn lose_one_side(after: u64, loses_source: bool) -> bool {
    let lab = Lab::new(MACHINES).await;
    let web = launch(&lab, "web", Ha::Restart).await;
    let home = lab.runs_on(web)[0];
    let to = home % MACHINES + 1;
    assert!(migrate(&lab, "web", to).await);
    sleep(Duration::from_millis(after)).await;
    let lost = if loses_source { home } else { to };
    let under_way = get(&lab, "web").status.migration.is_some();
    lab.board.isolate(lost);
    let what = format!("web without n{lost} after {after} ms");
    lab.wait_until(&what, |lab| is_up(lab, &get(lab, "web")) && lab.runs_on(web) != [lost]).await;
    lab.heal_lines();
    lab.wait_until(&what, |lab| {
        let vm = get(lab, "web");
        is_up(lab, &vm) && vm.status.left.is_empty() && vm.status.migration.is_none()
    })
    .await;
    assert!(lab.lookout.doubled().is_empty(), "{what}");
    under_way
}
