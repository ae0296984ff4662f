//! A node is lost, and its VMs go elsewhere or say why not.

use expect_test::{Expect, expect};
use novacron_model::cluster::node::{Health, NodeState};
use novacron_model::compute::vm::VmState;
use novacron_model::request::StopRequest;
use novacron_model::storage::pool::{PoolNode, PoolUsage};
use novacron_model::{Bytes, Group, Name, Node, Object, Pool, Result, Vm, Volume};
use novacron_store::{Key, Txn, object};
use serde_json::{Value, json};

use super::fixture::{World, says};

/// What the leader says of a node.
pub fn call(world: &mut World, node: &str, state: NodeState) {
    let before = world.get::<Node>(node).status.health.map_or(0, |health| health.losses);
    let losses = before + u64::from(state == NodeState::Lost);
    let health = Health { state, since: world.now, losses };
    let lost = (state == NodeState::Lost).then(|| ("lost".to_owned(), "open".to_owned()));
    let (mut txn, rows) = (Txn::new(), lost.into_iter().collect());
    let family = world.key::<Node>(node);
    object::put_section(&mut txn, &world.at(), &family, "health", &health, rows).unwrap();
    world.commit(&txn).unwrap();
}

/// A running VM whose guest ends with the lease if it may be started elsewhere.
fn launch(world: &mut World, name: &str, spec: &Value) {
    let mut whole = json!({"run": "running", "cpus": 1, "memory": Bytes::gib(1), "nics": []});
    for (field, value) in spec.as_object().unwrap() {
        whole[field] = value.clone();
    }
    world.create::<Vm>(name, whole).unwrap();
    world.run();
    let mut runtime = world.get::<Vm>(name).status.runtime.unwrap();
    runtime.leased = spec["ha"] == "restart";
    world.report(&world.key::<Vm>(name), "runtime", &runtime);
}

fn place(world: &World, name: &str) -> (String, u64) {
    let placement = world.get::<Vm>(name).status.placement.unwrap();
    (placement.node.unwrap().to_string(), placement.epoch)
}

fn reasons(world: &World, expect: &Expect) {
    let vms = world.list::<Vm>();
    let line = |vm: &Object<Vm>| {
        let node = vm.status.placement.as_ref().unwrap().node.as_ref().unwrap();
        format!("{} on {node}: {}", vm.name(), vm.status.reason.as_deref().unwrap_or("-"))
    };
    expect.assert_eq(&vms.iter().map(line).collect::<Vec<_>>().join("\n"));
}

#[test]
fn vms_of_a_lost_node_go_elsewhere_in_their_order_and_others_say_that_it_is_lost() {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 4)]);
    launch(&mut world, "late", &json!({"ha": "restart", "restart_order": 9}));
    launch(&mut world, "first", &json!({"ha": "restart", "restart_order": -1, "cpus": 2}));
    launch(&mut world, "large", &json!({"ha": "restart", "memory": Bytes::gib(8)}));
    launch(&mut world, "stays", &json!({}));
    call(&mut world, "a", NodeState::Lost);
    world.drive();
    assert_eq!((place(&world, "first"), place(&world, "late")), (("b".into(), 2), ("b".into(), 2)));
    assert_eq!(world.get::<Vm>("first").status.state, VmState::Starting);
    reasons(
        &world,
        &expect![[r#"
            first on b: -
            large on a: node "a" is lost; no node fits: a: it is not ready; b: it has less than 8 GiB of memory left
            late on b: -
            stays on a: node "a" is lost"#]],
    );
    let rescued = world.events().lines().filter(|line| line.contains("vm.rescued")).count();
    assert_eq!(rescued, 2);
    let order = |name: &str| world.events().find(&format!("rescued: VM \"{name}\"")).unwrap();
    assert!(order("first") < order("late"));

    world.add_node("c", 8, Bytes::gib(64));
    world.drive();
    assert_eq!(place(&world, "large"), ("c".into(), 2), "there is room now");
    call(&mut world, "a", NodeState::Ready);
    world.drive();
    assert_eq!(world.get::<Vm>("stays").status.reason, None);
    assert_eq!(place(&world, "stays"), ("a".into(), 1));
}

#[test]
fn a_vm_of_a_lost_node_waits_rather_than_join_one_that_it_is_kept_from() {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 16)]);
    world.create::<Group>("db", json!({"policy": "anti_affinity"})).unwrap();
    for name in ["one", "two"] {
        launch(&mut world, name, &json!({"ha": "restart", "groups": ["db"]}));
    }
    call(&mut world, "a", NodeState::Lost);
    world.drive();
    assert_eq!((place(&world, "one"), place(&world, "two")), (("a".into(), 1), ("b".into(), 1)));
    let reason = world.get::<Vm>("one").status.reason.unwrap();
    assert!(reason.contains("\"db\""), "{reason}");
    world.add_node("c", 8, Bytes::gib(4));
    world.drive();
    assert_eq!(place(&world, "one"), ("c".into(), 2));
}

#[test]
fn a_guest_that_may_run_on_is_not_started_elsewhere() {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 8)]);
    launch(&mut world, "bound", &json!({"ha": "restart"}));
    launch(&mut world, "free", &json!({"ha": "restart"}));
    launch(&mut world, "down", &json!({"ha": "restart"}));
    let mut runtime = world.get::<Vm>("free").status.runtime.unwrap();
    runtime.leased = false;
    world.report(&world.key::<Vm>("free"), "runtime", &runtime);
    let stop = StopRequest::default();
    world
        .verb("down", |request, vm| novacron_control::compute::vm::stop(request, vm, &stop))
        .unwrap();
    world.run();
    call(&mut world, "a", NodeState::Lost);
    world.settle();
    let nodes = ["bound", "free", "down"].map(|name| place(&world, name).0);
    assert_eq!(nodes, ["b", "a", "a"]);
    world.verb("down", novacron_control::compute::vm::start).unwrap();
    world.settle();
    assert_eq!(place(&world, "down").0, "b", "whoever wants it up gets it up");
}

#[test]
fn a_vm_that_has_left_the_node_before_is_not_started_elsewhere() {
    let mut world = World::new(&[("a", 8, 64)]);
    launch(&mut world, "web", &json!({"ha": "restart"}));
    world.add_node("b", 8, Bytes::gib(32));
    world.add_node("c", 8, Bytes::gib(16));
    let to = serde_json::from_value(json!({"to": "b"})).unwrap();
    world
        .verb("web", |request, vm| novacron_control::compute::vm::migrate(request, vm, &to))
        .unwrap();
    while place(&world, "web").0 == "a" {
        world.settle();
        super::agent::work(&mut world);
    }
    let left = json!({"node": "a"});
    let family = world.key::<Vm>("web");
    let mut txn = Txn::new();
    let rows = vec![("node".to_owned(), "a".to_owned())];
    object::put_section(&mut txn, &world.at(), &family, "left/a", &left, rows).unwrap();
    world.commit(&txn).unwrap();
    call(&mut world, "a", NodeState::Lost);
    world.settle();
    assert_eq!(place(&world, "web"), ("b".into(), 2));
    assert_eq!(world.get::<Vm>("web").status.reason, None);
}

#[test]
fn a_node_that_comes_back_in_the_same_moment_keeps_its_vms_or_not() {
    for (section, wins) in [("health", "the leader's word"), ("runtime", "the node's own")] {
        let mut world = World::new(&[("a", 8, 64), ("b", 8, 4)]);
        launch(&mut world, "web", &json!({"ha": "restart"}));
        call(&mut world, "a", NodeState::Lost);
        let late = world.at();
        if section == "health" {
            call(&mut world, "a", NodeState::Ready);
        } else {
            let runtime = world.get::<Vm>("web").status.runtime.unwrap();
            world.report(&world.key::<Vm>("web"), "runtime", &runtime);
        }
        world.behind = Some(late);
        let family = Key::from(world.key::<Node>("a"));
        assert!(world.plan(&family), "it wants to move the VM");
        world.behind = None;
        assert_eq!(place(&world, "web"), ("a".into(), 1), "{wins} comes first");
    }
}

/// A pool that `a` and `b` reach, and a disk there.
fn share(world: &mut World) -> Value {
    world.create::<Pool>("nfs", json!({"path": "/srv/nfs", "shared": true})).unwrap();
    for node in ["a", "b"] {
        let said = PoolNode { node: Name::new(node).unwrap(), usage: PoolUsage::default() };
        world.report(&world.key::<Pool>("nfs"), &format!("nodes/{node}"), &said);
    }
    json!([{"name": "root", "size": 1 << 30, "pool": "nfs"}])
}

fn fence(world: &mut World, node: &str) -> Result<()> {
    let node = world.get::<Node>(node);
    world.ask(|request| novacron_control::cluster::fence::fence(request, &node)).map(drop)
}

#[test]
fn vms_of_a_fenced_node_start_elsewhere_whatever_they_say_and_local_disks_hold_theirs_back() {
    let mut world = World::new(&[("a", 8, 64)]);
    let shared = share(&mut world);
    launch(&mut world, "web", &json!({"disks": shared}));
    launch(&mut world, "db", &json!({"disks": [{"name": "root", "size": 1 << 30}]}));
    launch(&mut world, "win", &json!({"tpm": true}));
    launch(&mut world, "down", &json!({}));
    let stop = StopRequest::default();
    world
        .verb("down", |request, vm| novacron_control::compute::vm::stop(request, vm, &stop))
        .unwrap();
    world.run();
    world.add_node("b", 8, Bytes::gib(32));
    call(&mut world, "a", NodeState::Lost);
    world.drive();
    assert_eq!(place(&world, "web"), ("a".into(), 1), "nobody knows whether it runs still");
    fence(&mut world, "a").unwrap();
    fence(&mut world, "a").unwrap();
    world.drive();
    assert_eq!(world.get::<Node>("a").status.state, NodeState::Fenced);
    reasons(
        &world,
        &expect![[r#"
        db on a: node "a" is fenced; no node fits: a: it is not ready; b: volume "db-root" is on node "a"
        down on a: node "a" is fenced
        web on b: -
        win on a: node "a" is fenced; its TPM state is stored on that node"#]],
    );
    assert_eq!(place(&world, "web"), ("b".into(), 2));
    world.verb("down", novacron_control::compute::vm::start).unwrap();
    world.settle();
    assert_eq!(place(&world, "down").0, "b", "whoever wants it up gets it up");
}

#[test]
fn only_a_node_that_is_lost_is_fenced_and_only_for_that_loss() {
    let mut world = World::new(&[("a", 8, 64)]);
    let mut refused = Vec::new();
    for state in [NodeState::Suspect, NodeState::Unknown, NodeState::Ready] {
        call(&mut world, "a", state);
        refused.push(says(fence(&mut world, "a")) + "\n");
    }
    expect![[r#"
        conflict node "a" is not responding, but is not lost yet; try again in a few seconds
        conflict node "a" is not a member of this cluster
        conflict node "a" is responding, so its machine is not off; to move VMs off a running node, use `novacron node drain a`
    "#]].assert_eq(&refused.concat());
    launch(&mut world, "web", &json!({}));
    world.add_node("b", 8, Bytes::gib(32));
    call(&mut world, "a", NodeState::Lost);
    let late = world.at();
    call(&mut world, "a", NodeState::Ready);
    world.behind = Some(late);
    let node = world.get::<Node>("a");
    let admitted =
        world.admit(|request| novacron_control::cluster::fence::fence(request, &node)).unwrap();
    world.behind = None;
    assert!(world.commit(&admitted.txn).is_err(), "it answers again in that moment");

    call(&mut world, "a", NodeState::Lost);
    fence(&mut world, "a").unwrap();
    let family = Key::from(world.key::<Node>("a"));
    let late = world.at();
    call(&mut world, "a", NodeState::Ready);
    world.behind = Some(late);
    assert!(world.plan(&family), "it wants to move the VM");
    world.behind = None;
    world.settle();
    assert_eq!(place(&world, "web"), ("a".into(), 1), "it runs where it was");
    assert_eq!(
        world.get::<Node>("a").status.state,
        NodeState::Fenced,
        "not before it has seen to it"
    );
    call(&mut world, "a", NodeState::Lost);
    world.settle();
    assert_eq!(world.get::<Node>("a").status.state, NodeState::Lost);
    assert_eq!(place(&world, "web"), ("a".into(), 1), "its machine was on since");
    fence(&mut world, "a").unwrap();
    world.settle();
    assert_eq!(place(&world, "web").0, "b");
}

#[test]
fn a_vm_of_a_fenced_node_can_be_deleted_and_disks_there_wait_for_the_machine() {
    let mut world = World::new(&[("a", 8, 64)]);
    let mut disks = share(&mut world);
    disks.as_array_mut().unwrap().push(json!({"name": "data", "size": 1 << 30}));
    launch(&mut world, "web", &json!({"disks": disks}));
    world.add_node("b", 8, Bytes::gib(32));
    call(&mut world, "a", NodeState::Lost);
    world.delete::<Vm>("web", true).unwrap();
    world.settle();
    assert!(world.find::<Vm>("web").is_some(), "its guest may run still");
    fence(&mut world, "a").unwrap();
    world.settle();
    let root = world.get::<Volume>("web-root");
    assert_eq!(root.status.location.as_ref().unwrap().node.as_str(), "b");
    super::agent::work_on_volume(&mut world, &root);
    world.settle();
    assert!(world.find::<Vm>("web").is_none());
    assert_eq!(world.get::<Volume>("web-data").status.attachment, None);
    assert!(world.counters().iter().all(|(name, _)| name.starts_with("tasks/")));
    call(&mut world, "a", NodeState::Ready);
    world.run();
    assert_eq!(world.list::<Volume>().len(), 0);
}

#[test]
fn only_what_other_nodes_reach_can_be_started_there() {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 32)]);
    let local = json!({"ha": "restart", "disks": [{"name": "root", "size": 1 << 30}]});
    assert_eq!(
        says(world.create::<Vm>("web", local)),
        r#"conflict spec.ha: disk "root" is on local pool "default"; move it to a shared pool"#
    );
    world.create::<Vm>("web", json!({"disks": [{"name": "root", "size": 1 << 30}]})).unwrap();
    let refused = says(world.set::<Vm>("web", &json!({"ha": "restart"})));
    assert!(refused.contains("move it to a shared pool"), "{refused}");

    let shared = share(&mut world);
    launch(&mut world, "db", &json!({"ha": "restart", "disks": shared}));
    world.create::<Volume>("data", json!({"size": 1 << 30})).unwrap();
    let attach = serde_json::from_value(json!({"volume": "data"})).unwrap();
    let refused = says(
        world.verb("db", |request, vm| novacron_control::compute::vm::attach(request, vm, &attach)),
    );
    assert!(refused.starts_with(r#"conflict volume: disk "data" is on local pool"#), "{refused}");
    call(&mut world, "a", NodeState::Lost);
    world.settle();
    assert_eq!(place(&world, "db").0, "b");
    assert_eq!(world.get::<Volume>("db-root").status.location.unwrap().node.as_str(), "b");
}
