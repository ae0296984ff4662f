//! Which VMs leave a lost node, and when their failover is retried.

use novacron_control::{Plan, plan_object};
use novacron_model::cluster::node::NodeState::{Lost, Ready};
use novacron_model::compute::vm::{Runtime, VmState};
use novacron_model::request::StopRequest;
use novacron_model::{Bytes, Node, Time, Vm};
use novacron_store::Key;
use serde_json::{Value, json};

use super::{fence, launch, node_and_epoch, set_health};
use crate::fixture::World;

/// The VM `web` runs on `a`, the only node.
fn running_vm(spec: &Value) -> World {
    let mut world = World::new(&[("a", 8, 64)]);
    launch(&mut world, "web", spec);
    world
}

fn plan_for_node(world: &World) -> Plan {
    plan_object(&world.snapshot(), &Key::from(world.key::<Node>("a")), world.now)
}

/// Adds a spare node, declares `a` lost, and returns whether `web` moves.
fn fails_over(mut world: World) -> bool {
    world.add_node("b", 8, Bytes::gib(32));
    set_health(&mut world, "a", Lost);
    world.commit(&plan_for_node(&world).txn.unwrap()).unwrap();
    node_and_epoch(&world, "web").0 == "b"
}

/// An HA VM whose guest has exited, with `change` applied to its last report.
fn exited_vm(state: VmState, change: impl FnOnce(&mut Runtime)) -> World {
    let mut world = running_vm(&json!({"ha": "restart"}));
    let mut runtime = world.get::<Vm>("web").status.runtime.unwrap();
    runtime.state = state;
    change(&mut runtime);
    world.report(&world.key::<Vm>("web"), "runtime", &runtime);
    world
}

#[test]
fn a_guest_that_has_exited_fails_over_only_if_its_node_would_have_started_it() {
    assert!(!fails_over(exited_vm(VmState::Stopped, |_| ())));
    assert!(!fails_over(exited_vm(VmState::Failed, |_| ())));

    assert!(fails_over(exited_vm(VmState::Stopped, |runtime| runtime.held = true)));
    assert!(fails_over(exited_vm(VmState::Stopped, |runtime| runtime.observed_generation = 0)));
    assert!(fails_over(exited_vm(VmState::Failed, |runtime| runtime.retry_at = Some(Time(0)))));
}

#[test]
fn a_vm_that_is_being_stopped_does_not_fail_over() {
    let mut world = running_vm(&json!({"ha": "restart"}));
    assert!(fails_over(world.fork()));

    let stop = novacron_control::compute::vm::stop;
    world.vm_action("web", |request, vm| stop(request, vm, &StopRequest::default())).unwrap();
    assert!(!fails_over(world));
}

#[test]
fn the_failover_of_an_ha_vm_that_fits_nowhere_is_retried() {
    let mut world = running_vm(&json!({"ha": "restart"}));
    set_health(&mut world, "a", Lost);

    assert!(plan_for_node(&world).wake.unwrap() > world.now);
}

#[test]
fn the_failover_of_a_vm_without_ha_is_retried_only_once_its_node_is_fenced() {
    let mut world = running_vm(&json!({}));
    set_health(&mut world, "a", Lost);
    assert_eq!(plan_for_node(&world).wake, None);

    fence(&mut world, "a").unwrap();
    assert!(plan_for_node(&world).wake.unwrap() > world.now);
}

#[test]
fn a_vm_does_not_report_the_loss_of_a_node_that_returns_first() {
    let mut world = running_vm(&json!({}));
    set_health(&mut world, "a", Lost);
    let reasons = plan_for_node(&world).txn.unwrap();
    world.fork().commit(&reasons).unwrap();

    set_health(&mut world, "a", Ready);
    assert!(world.commit(&reasons).is_err());
}
