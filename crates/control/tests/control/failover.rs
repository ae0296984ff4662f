//! Failover from lost and fenced nodes.

mod eligibility;

use expect_test::{Expect, expect};
use novacron_model::cluster::node::{Health, NodeState};
use novacron_model::compute::vm::VmState;
use novacron_model::request::StopRequest;
use novacron_model::storage::pool::{PoolNode, PoolUsage};
use novacron_model::{Bytes, Group, Name, Node, Object, Pool, Result, Vm, Volume};
use novacron_store::{Key, Txn, object};
use serde_json::{Value, json};

use super::fixture::{World, error_text};

/// Records a node's health, as the leader does.
pub fn set_health(world: &mut World, node: &str, state: NodeState) {
    let before = world.get::<Node>(node).status.health.map_or(0, |health| health.losses);
    let losses = before + u64::from(state == NodeState::Lost);
    let health = Health { state, since: world.now, losses };
    let lost = (state == NodeState::Lost).then(|| ("lost".to_owned(), "open".to_owned()));
    let (mut txn, rows) = (Txn::new(), lost.into_iter().collect());
    let node_key = world.key::<Node>(node);
    object::put_section(&mut txn, &world.snapshot(), &node_key, "health", &health, rows).unwrap();
    world.commit(&txn).unwrap();
}

/// Starts a VM. With `ha: restart`, its guest runs under the node's lease.
pub fn launch(world: &mut World, name: &str, spec: &Value) {
    let mut full_spec = json!({"run": "running", "cpus": 1, "memory": Bytes::gib(1), "nics": []});
    for (field, value) in spec.as_object().unwrap() {
        full_spec[field] = value.clone();
    }
    world.create::<Vm>(name, full_spec).unwrap();
    world.run();
    let mut runtime = world.get::<Vm>(name).status.runtime.unwrap();
    runtime.leased = spec["ha"] == "restart";
    world.report(&world.key::<Vm>(name), "runtime", &runtime);
}

pub fn node_and_epoch(world: &World, name: &str) -> (String, u64) {
    let placement = world.get::<Vm>(name).status.placement.unwrap();
    (placement.node.unwrap().to_string(), placement.epoch)
}

fn check_reasons(world: &World, expect: &Expect) {
    let vms = world.list::<Vm>();
    let line = |vm: &Object<Vm>| {
        let node = vm.status.placement.as_ref().unwrap().node.as_ref().unwrap();
        format!("{} on {node}: {}", vm.name(), vm.status.reason.as_deref().unwrap_or("-"))
    };
    expect.assert_eq(&vms.iter().map(line).collect::<Vec<_>>().join("\n"));
}

#[test]
fn ha_vms_fail_over_in_restart_order_and_others_report_the_loss() {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 4)]);
    launch(&mut world, "late", &json!({"ha": "restart", "restart_order": 9}));
    launch(&mut world, "first", &json!({"ha": "restart", "restart_order": -1, "cpus": 2}));
    launch(&mut world, "large", &json!({"ha": "restart", "memory": Bytes::gib(8)}));
    launch(&mut world, "stays", &json!({}));
    set_health(&mut world, "a", NodeState::Lost);
    world.run_control_loop();
    assert_eq!(
        (node_and_epoch(&world, "first"), node_and_epoch(&world, "late")),
        (("b".into(), 2), ("b".into(), 2))
    );
    assert_eq!(world.get::<Vm>("first").status.state, VmState::Starting);
    check_reasons(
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
    world.run_control_loop();
    assert_eq!(node_and_epoch(&world, "large"), ("c".into(), 2), "a node has capacity now");
    set_health(&mut world, "a", NodeState::Ready);
    world.run_control_loop();
    assert_eq!(world.get::<Vm>("stays").status.reason, None);
    assert_eq!(node_and_epoch(&world, "stays"), ("a".into(), 1));
}

#[test]
fn failover_respects_anti_affinity() {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 16)]);
    world.create::<Group>("db", json!({"policy": "anti_affinity"})).unwrap();
    for name in ["one", "two"] {
        launch(&mut world, name, &json!({"ha": "restart", "groups": ["db"]}));
    }
    set_health(&mut world, "a", NodeState::Lost);
    world.run_control_loop();
    assert_eq!(
        (node_and_epoch(&world, "one"), node_and_epoch(&world, "two")),
        (("a".into(), 1), ("b".into(), 1))
    );
    let reason = world.get::<Vm>("one").status.reason.unwrap();
    assert!(reason.contains("\"db\""), "{reason}");
    world.add_node("c", 8, Bytes::gib(4));
    world.run_control_loop();
    assert_eq!(node_and_epoch(&world, "one"), ("c".into(), 2));
}

fn report_full_disk(world: &mut World, node: &str) {
    let usage = PoolUsage { total: Bytes::gib(100), free: Bytes(0), ..PoolUsage::default() };
    let report = PoolNode { node: Name::new(node).unwrap(), usage };
    world.report(&world.key::<Pool>("default"), &format!("nodes/{node}"), &report);
}

#[test]
fn a_vm_does_not_fail_over_to_a_node_with_a_full_disk() {
    let mut world = World::new(&[("a", 8, 64)]);
    launch(&mut world, "web", &json!({"ha": "restart"}));
    world.add_node("b", 8, Bytes::gib(32));
    world.add_node("c", 8, Bytes::gib(4));
    report_full_disk(&mut world, "b");

    set_health(&mut world, "a", NodeState::Lost);
    world.run_control_loop();
    assert_eq!(node_and_epoch(&world, "web"), ("c".into(), 2));
}

#[test]
fn a_failover_goes_on_from_a_node_that_reports_a_full_disk_before_the_start() {
    let mut world = World::new(&[("a", 8, 64)]);
    world.activate_version(novacron_store::version::NODE_CONDITIONS);
    launch(&mut world, "web", &json!({"ha": "restart"}));
    world.add_node("b", 8, Bytes::gib(32));
    set_health(&mut world, "a", NodeState::Lost);
    world.run_control_loop();
    assert_eq!(node_and_epoch(&world, "web"), ("b".into(), 2));

    // The placement runs the node's planner, whose timer then finds the report.
    let node_key = Key::from(world.key::<Node>("b"));
    let vm_key = Key::from(world.key::<Vm>("web"));
    assert!(novacron_control::related(&world.snapshot(), &vm_key).contains(&node_key));
    assert!(novacron_control::plan_object(&world.snapshot(), &node_key, world.now).wake.is_some());

    report_full_disk(&mut world, "b");
    world.plan(&node_key);
    let reason = world.get::<Vm>("web").status.reason.unwrap();
    assert!(reason.starts_with("the data directory of node \"b\" is full"), "{reason}");

    world.add_node("c", 8, Bytes::gib(4));
    world.plan(&node_key);
    assert_eq!(node_and_epoch(&world, "web"), ("c".into(), 3));
}

#[test]
fn guest_that_may_still_run_does_not_fail_over() {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 8)]);
    launch(&mut world, "bound", &json!({"ha": "restart"}));
    launch(&mut world, "free", &json!({"ha": "restart"}));
    launch(&mut world, "down", &json!({"ha": "restart"}));
    let mut runtime = world.get::<Vm>("free").status.runtime.unwrap();
    runtime.leased = false;
    world.report(&world.key::<Vm>("free"), "runtime", &runtime);
    let stop = StopRequest::default();
    world
        .vm_action("down", |request, vm| novacron_control::compute::vm::stop(request, vm, &stop))
        .unwrap();
    world.run();
    set_health(&mut world, "a", NodeState::Lost);
    world.run_planners();
    let nodes = ["bound", "free", "down"].map(|name| node_and_epoch(&world, name).0);
    assert_eq!(nodes, ["b", "a", "a"]);
    world.vm_action("down", novacron_control::compute::vm::start).unwrap();
    world.run_planners();
    assert_eq!(node_and_epoch(&world, "down").0, "b", "starting the VM fails it over");
}

#[test]
fn vm_that_already_migrated_away_does_not_fail_over() {
    let mut world = World::new(&[("a", 8, 64)]);
    launch(&mut world, "web", &json!({"ha": "restart"}));
    world.add_node("b", 8, Bytes::gib(32));
    world.add_node("c", 8, Bytes::gib(16));
    let to = serde_json::from_value(json!({"to": "b"})).unwrap();
    world
        .vm_action("web", |request, vm| novacron_control::compute::vm::migrate(request, vm, &to))
        .unwrap();
    while node_and_epoch(&world, "web").0 == "a" {
        world.run_planners();
        super::agent::work(&mut world);
    }
    let left = json!({"node": "a"});
    let vm_key = world.key::<Vm>("web");
    let mut txn = Txn::new();
    let rows = vec![("node".to_owned(), "a".to_owned())];
    object::put_section(&mut txn, &world.snapshot(), &vm_key, "left/a", &left, rows).unwrap();
    world.commit(&txn).unwrap();

    let dry_run = super::recovery::what_if(&world, "a");
    assert_eq!(dry_run.summary, "no VM is on node \"a\"");

    set_health(&mut world, "a", NodeState::Lost);
    world.run_planners();
    assert_eq!(node_and_epoch(&world, "web"), ("b".into(), 2));
    assert_eq!(world.get::<Vm>("web").status.reason, None);
}

#[test]
fn failover_is_rejected_if_the_node_returns_first() {
    for (section, wins) in [("health", "the health change"), ("runtime", "the runtime report")] {
        let mut world = World::new(&[("a", 8, 64), ("b", 8, 4)]);
        launch(&mut world, "web", &json!({"ha": "restart"}));
        set_health(&mut world, "a", NodeState::Lost);
        let old_state = world.snapshot();
        if section == "health" {
            set_health(&mut world, "a", NodeState::Ready);
        } else {
            let runtime = world.get::<Vm>("web").status.runtime.unwrap();
            world.report(&world.key::<Vm>("web"), "runtime", &runtime);
        }
        world.stale_snapshot = Some(old_state);
        let object_key = Key::from(world.key::<Node>("a"));
        assert!(world.plan(&object_key), "the planner attempts a failover");
        world.stale_snapshot = None;
        assert_eq!(node_and_epoch(&world, "web"), ("a".into(), 1), "{wins} comes first");
    }
}

/// Creates a pool shared by `a` and `b`, and returns a disk list that uses it.
fn shared_disks(world: &mut World) -> Value {
    world.create::<Pool>("nfs", json!({"path": "/srv/nfs", "shared": true})).unwrap();
    for node in ["a", "b"] {
        let report = PoolNode { node: Name::new(node).unwrap(), usage: PoolUsage::default() };
        world.report(&world.key::<Pool>("nfs"), &format!("nodes/{node}"), &report);
    }
    json!([{"name": "root", "size": 1 << 30, "pool": "nfs"}])
}

pub fn fence(world: &mut World, node: &str) -> Result<()> {
    let node = world.get::<Node>(node);
    world.submit(|request| novacron_control::cluster::fence::fence(request, &node)).map(drop)
}

#[test]
fn fencing_fails_over_all_vms_without_local_state() {
    let mut world = World::new(&[("a", 8, 64)]);
    let shared = shared_disks(&mut world);
    launch(&mut world, "web", &json!({"disks": shared}));
    launch(&mut world, "db", &json!({"disks": [{"name": "root", "size": 1 << 30}]}));
    launch(&mut world, "win", &json!({"tpm": true}));
    launch(&mut world, "down", &json!({}));
    let stop = StopRequest::default();
    world
        .vm_action("down", |request, vm| novacron_control::compute::vm::stop(request, vm, &stop))
        .unwrap();
    world.run();
    world.add_node("b", 8, Bytes::gib(32));
    set_health(&mut world, "a", NodeState::Lost);
    world.run_control_loop();
    assert_eq!(node_and_epoch(&world, "web"), ("a".into(), 1), "the guest may still be running");
    fence(&mut world, "a").unwrap();
    fence(&mut world, "a").unwrap();
    world.run_control_loop();
    assert_eq!(world.get::<Node>("a").status.state, NodeState::Fenced);
    check_reasons(
        &world,
        &expect![[r#"
        db on a: node "a" is fenced; no node fits: a: it is not ready; b: volume "db-root" is on node "a"
        down on a: node "a" is fenced
        web on b: -
        win on a: node "a" is fenced; its TPM state is stored on that node"#]],
    );
    assert_eq!(node_and_epoch(&world, "web"), ("b".into(), 2));
    world.vm_action("down", novacron_control::compute::vm::start).unwrap();
    world.run_planners();
    assert_eq!(node_and_epoch(&world, "down").0, "b", "starting the VM fails it over");
}

#[test]
fn only_a_lost_node_can_be_fenced_and_only_for_that_loss() {
    let mut world = World::new(&[("a", 8, 64)]);
    let mut refused = Vec::new();
    for state in [NodeState::Suspect, NodeState::Ready] {
        set_health(&mut world, "a", state);
        refused.push(error_text(fence(&mut world, "a")) + "\n");
    }
    expect![[r#"
        conflict node "a" is not responding, but is not lost yet; try again in a few seconds
        conflict node "a" is responding, so its machine is not off; to move VMs off a running node, use `novacron node drain a`
    "#]].assert_eq(&refused.concat());
    launch(&mut world, "web", &json!({}));
    world.add_node("b", 8, Bytes::gib(32));
    set_health(&mut world, "a", NodeState::Lost);
    let old_state = world.snapshot();
    set_health(&mut world, "a", NodeState::Ready);
    world.stale_snapshot = Some(old_state);
    let node = world.get::<Node>("a");
    let admitted =
        world.admit(|request| novacron_control::cluster::fence::fence(request, &node)).unwrap();
    world.stale_snapshot = None;
    assert!(world.commit(&admitted.txn).is_err(), "the node returned before the commit");

    set_health(&mut world, "a", NodeState::Lost);
    fence(&mut world, "a").unwrap();
    let object_key = Key::from(world.key::<Node>("a"));
    let old_state = world.snapshot();
    set_health(&mut world, "a", NodeState::Ready);
    world.stale_snapshot = Some(old_state);
    assert!(world.plan(&object_key), "the planner attempts a failover");
    world.stale_snapshot = None;
    world.run_planners();
    assert_eq!(node_and_epoch(&world, "web"), ("a".into(), 1), "it runs where it was");
    assert_eq!(
        world.get::<Node>("a").status.state,
        NodeState::Fenced,
        "the agent has not acknowledged the fence yet"
    );
    set_health(&mut world, "a", NodeState::Lost);
    world.run_planners();
    assert_eq!(world.get::<Node>("a").status.state, NodeState::Lost);
    assert_eq!(
        node_and_epoch(&world, "web"),
        ("a".into(), 1),
        "the fence applied to the earlier loss"
    );
    fence(&mut world, "a").unwrap();
    world.run_planners();
    assert_eq!(node_and_epoch(&world, "web").0, "b");
}

#[test]
fn vm_on_a_fenced_node_can_be_deleted_and_local_disks_wait() {
    let mut world = World::new(&[("a", 8, 64)]);
    let mut disks = shared_disks(&mut world);
    disks.as_array_mut().unwrap().push(json!({"name": "data", "size": 1 << 30}));
    launch(&mut world, "web", &json!({"disks": disks}));
    world.add_node("b", 8, Bytes::gib(32));
    set_health(&mut world, "a", NodeState::Lost);
    world.delete::<Vm>("web", true).unwrap();
    world.run_planners();
    assert!(world.find::<Vm>("web").is_some(), "the guest may still be running");
    fence(&mut world, "a").unwrap();
    world.run_planners();
    let root = world.get::<Volume>("web-root");
    assert_eq!(root.status.location.as_ref().unwrap().node.as_str(), "b");
    super::agent::work_on_volume(&mut world, &root);
    world.run_planners();
    assert!(world.find::<Vm>("web").is_none());
    assert_eq!(world.get::<Volume>("web-data").status.attachment, None);
    assert!(world.counters().iter().all(|(name, _)| name.starts_with("tasks/")));
    set_health(&mut world, "a", NodeState::Ready);
    world.run();
    assert_eq!(world.list::<Volume>().len(), 0);
}

#[test]
fn ha_requires_shared_storage() {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 32)]);
    let local = json!({"ha": "restart", "disks": [{"name": "root", "size": 1 << 30}]});
    assert_eq!(
        error_text(world.create::<Vm>("web", local)),
        r#"conflict spec.ha: disk "root" is on local pool "default"; move it to a shared or replicated pool"#
    );
    world.create::<Vm>("web", json!({"disks": [{"name": "root", "size": 1 << 30}]})).unwrap();
    let refused = error_text(world.set::<Vm>("web", &json!({"ha": "restart"})));
    assert!(refused.contains("move it to a shared or replicated pool"), "{refused}");

    let shared = shared_disks(&mut world);
    launch(&mut world, "db", &json!({"ha": "restart", "disks": shared}));
    world.create::<Volume>("data", json!({"size": 1 << 30})).unwrap();
    let attach = serde_json::from_value(json!({"volume": "data"})).unwrap();
    let refused = error_text(world.vm_action("db", |request, vm| {
        novacron_control::compute::vm::attach(request, vm, &attach)
    }));
    assert!(refused.starts_with(r#"conflict volume: disk "data" is on local pool"#), "{refused}");
    set_health(&mut world, "a", NodeState::Lost);
    world.run_planners();
    assert_eq!(node_and_epoch(&world, "db").0, "b");
    assert_eq!(world.get::<Volume>("db-root").status.location.unwrap().node.as_str(), "b");
}

#[test]
fn a_vm_with_a_tpm_fails_over_if_the_store_has_its_state() {
    let mut world = World::new(&[("a", 8, 64)]);
    launch(&mut world, "win", &json!({"tpm": true}));
    let saved = json!({"epoch": 1, "digest": "", "archive": {"sealed": ""}});
    world.report(&world.key::<Vm>("win"), "firmware", &saved);
    world.add_node("b", 8, Bytes::gib(32));
    set_health(&mut world, "a", NodeState::Lost);
    fence(&mut world, "a").unwrap();
    world.run_control_loop();
    assert_eq!(node_and_epoch(&world, "win"), ("b".into(), 2));
}

#[test]
fn a_frozen_guest_gets_time_to_return_after_its_neighbour() {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 8)]);
    launch(&mut world, "web", &json!({"ha": "restart"}));
    set_health(&mut world, "b", NodeState::Lost);
    set_health(&mut world, "a", NodeState::Lost);
    world.advance_clock(60);
    set_health(&mut world, "b", NodeState::Ready);

    world.advance_clock(9);
    world.run_planners();
    assert_eq!(node_and_epoch(&world, "web"), ("a".into(), 1));
    assert!(world.get::<Vm>("web").status.reason.unwrap().contains("only just come back"));

    world.advance_clock(1);
    world.run_planners();
    assert_eq!(node_and_epoch(&world, "web"), ("b".into(), 2));
}
