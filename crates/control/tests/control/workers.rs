//! What workers may read and write.

use std::collections::BTreeSet;

use novacron_control::cluster::worker::WorkerPolicy;
use novacron_model::compute::vm::migration::{ARRIVAL, DEPARTURE, SWITCH};
use novacron_model::request::MigrateRequest;
use novacron_model::{Bytes, Name, Network, Node, Pool, Project, Snapshot, Task, Vm, Volume, key};
use novacron_store::view::ViewPolicy;
use novacron_store::{CounterAdd, Key, Precondition, Put, Txn};
use serde_json::json;
use serde_json::value::RawValue;

use super::fixture::World;

/// `web` with a disk on n1, `db` on n2.
fn two_nodes() -> World {
    let mut world = World::new(&[("n1", 8, 33), ("n2", 8, 17)]);
    let disk = json!({"name": "root", "size": Bytes::gib(1), "owned": true});
    for (name, gib) in [("web", 20), ("db", 14)] {
        let spec = json!({"run": "running", "memory": Bytes::gib(gib), "disks": [disk]});
        world.create::<Vm>(name, spec).unwrap();
        world.run();
    }
    let node = |name: &str| world.get::<Vm>(name).status.placement.unwrap().node.unwrap();
    assert_eq!((node("web").as_str(), node("db").as_str()), ("n1", "n2"));
    let pool = world.key::<Pool>("default");
    for node in ["n1", "n2"] {
        let usage = json!({"path": "/pool", "total": 2, "free": 1});
        world.report(&pool, &format!("nodes/{node}"), &json!({"node": node, "usage": usage}));
    }
    world
}

fn put(key: &str, rows: &[(&str, &str)]) -> Txn {
    let value = RawValue::from_string("{}".to_owned()).unwrap();
    let index = rows.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Txn { puts: vec![Put { key: key.into(), value, index: index.collect() }], ..Txn::new() }
}

/// Whether n1 and n2 may commit the transaction.
fn allowed(world: &World, txn: &Txn) -> [bool; 2] {
    ["n1", "n2"].map(|node| WorkerPolicy::default().check(&world.snapshot(), node, txn).is_ok())
}

#[test]
fn a_worker_reports_on_an_uplink_only_in_its_own_name() {
    let world = two_nodes();
    let report = |node: &str| {
        let value = json!({"node": node, "generation": 1, "phase": "applied", "link": "up"});
        let put = Put::json(Key::new("uplink/-/lan#nodes/n1"), &value).unwrap();
        Txn { puts: vec![put], ..Txn::new() }
    };
    assert_eq!(allowed(&world, &report("n1")), [true, false]);
    assert_eq!(allowed(&world, &report("n2")), [false, false]);
    for key in
        ["uplink/-/lan#nodes/n1", "member/-/n1#data_address", "node/-/n1#host_command_result"]
    {
        assert_eq!(allowed(&world, &put(key, &[])), [false, false], "{key}");
    }
}

#[test]
fn worker_writes_only_its_own_status_sections() {
    let world = two_nodes();
    let section = |object_key: String, name: &str| put(&key::section(&object_key, name), &[]);
    let (vm, volume) = (world.key::<Vm>("web"), world.key::<Volume>("web-root"));
    let (node, pool) = (world.key::<Node>("n1"), world.key::<Pool>("default"));
    for own in [
        section(vm.clone(), "runtime"),
        section(vm.clone(), key::CLEANED),
        section(volume.clone(), "data"),
        section(node.clone(), "report"),
        section(node.clone(), "hold"),
        section(pool.clone(), "nodes/n1"),
        Txn::new().delete(key::section(&vm, "left/n1")),
    ] {
        assert_eq!(allowed(&world, &own), [true, false], "{own:?}");
    }
    for foreign in [
        put(&vm, &[]),
        section(vm.clone(), "placement"),
        section(vm.clone(), "orders"),
        section(volume.clone(), "location"),
        section(node.clone(), "health"),
        section(node.clone(), "maintenance"),
        section(pool.clone(), "nodes/n3"),
        put("token/-/mine", &[]),
        put(&key::section(&vm, "runtime"), &[("node", "n2")]),
        Txn::new().delete(vm.as_str()),
        Txn::new().delete(key::section(&vm, "left/n3")),
        Txn::new().count(CounterAdd { name: "cpu/n1".to_owned(), delta: -1, min: None, max: None }),
    ] {
        assert_eq!(allowed(&world, &foreign), [false, false], "{foreign:?}");
    }
}

#[test]
fn pool_keeps_its_founder_while_that_node_exists() {
    let mut world = two_nodes();
    let pool = world.key::<Pool>("default");
    let founder = |node: &str| json!({"node": node, "done": false});
    let claim = |node: &str| {
        let mut txn = put(&key::section(&pool, "founder"), &[]);
        txn.puts[0].value = RawValue::from_string(founder(node).to_string()).unwrap();
        txn
    };
    assert_eq!(allowed(&world, &claim("n1")), [true, false]);
    world.report(&pool, "founder", &founder("n1"));
    assert_eq!(allowed(&world, &claim("n1")), [true, false]);
    assert_eq!(allowed(&world, &claim("n2")), [false, false]);
    world.report(&pool, "founder", &founder("gone"));
    assert_eq!(allowed(&world, &claim("n2")), [false, true]);
}

#[test]
fn write_permission_ends_with_the_placement() {
    let mut world = two_nodes();
    let vm = world.key::<Vm>("web");
    let txn = put(&key::section(&vm, "runtime"), &[]);
    let preconditions = WorkerPolicy::default().check(&world.snapshot(), "n1", &txn).unwrap();
    let placement = world.snapshot().get(&key::section(&vm, "placement")).unwrap().revision;
    let expected = Precondition::At(Key::from(key::section(&vm, "placement")), placement);
    assert!(preconditions.contains(&expected), "{preconditions:?}");
    world.delete::<Vm>("web", true).unwrap();
    world.run();
    assert_eq!(allowed(&world, &txn), [false, false]);
}

#[test]
fn preconditions_cannot_probe_foreign_records() {
    let world = two_nodes();
    let own = put(&key::section(&world.key::<Vm>("web"), "runtime"), &[]);
    let known = Precondition::Present(Key::from(world.key::<Vm>("web")));
    assert_eq!(allowed(&world, &own.clone().require(known)), [true, false]);
    let secret = Precondition::NoIndex("token-hash".to_owned(), "00".to_owned());
    let other = Precondition::Present(Key::from(world.key::<Vm>("db")));
    for precondition in [secret, other] {
        assert_eq!(allowed(&world, &own.clone().require(precondition)), [false, false]);
    }
}

#[test]
fn migration_target_commits_only_the_prepared_switch() {
    let mut world = two_nodes();
    world.create::<Vm>("app", json!({"run": "running", "memory": Bytes::gib(1)})).unwrap();
    world.run();
    let from = world.get::<Vm>("app").status.placement.unwrap().node.unwrap();
    let to = if from.as_str() == "n1" { "n2" } else { "n1" };
    let body = MigrateRequest { to: Name::new(to).ok(), ..MigrateRequest::default() };
    world
        .vm_action("app", |request, vm| novacron_control::compute::vm::migrate(request, vm, &body))
        .unwrap();
    world.run_planners();
    let vm_key = world.key::<Vm>("app");
    let task = world.get::<Vm>("app").status.migration.unwrap().task;
    for side in [DEPARTURE, ARRIVAL] {
        world.report(&vm_key, side, &json!({"task": task, "state": "ready"}));
        world.run_planners();
    }
    let prepared = world.snapshot().get(&key::section(&vm_key, SWITCH)).unwrap().clone();
    let switch: Txn = serde_json::from_str(prepared.value.get()).unwrap();
    let check =
        |node: &str, txn: &Txn| WorkerPolicy::default().check(&world.snapshot(), node, txn).is_ok();
    assert!(check(to, &switch));
    assert!(!check(from.as_str(), &switch));
    let mut more = switch.clone();
    more.deletes.push(Key::from(world.key::<Vm>("web")));
    assert!(!check(to, &more));
}

/// The keys of the records that a node sees.
pub fn visible_keys(world: &World, node: &str) -> BTreeSet<String> {
    let policy = WorkerPolicy::default();
    policy.rebuild(&world.snapshot());
    let view = policy.view_builder(node, Vec::new()).build(&world.snapshot());
    view.records().map(|record| record.key.to_string()).collect()
}

#[test]
fn worker_sees_its_objects_and_their_references() {
    let world = two_nodes();
    let (first_view, second_view) = (visible_keys(&world, "n1"), visible_keys(&world, "n2"));
    let web = [world.key::<Vm>("web"), world.key::<Volume>("web-root")];
    let db = [world.key::<Vm>("db"), world.key::<Volume>("db-root")];
    assert!(web.iter().all(|key| first_view.contains(key) && !second_view.contains(key)));
    assert!(db.iter().all(|key| second_view.contains(key) && !first_view.contains(key)));
    let project = world.key::<Project>("default");
    assert!(first_view.contains(&project) && second_view.contains(&project));
    let report_of =
        |node: &str| key::section(&world.key::<Pool>("default"), &format!("nodes/{node}"));
    assert!(first_view.contains(&report_of("n1")) && second_view.contains(&report_of("n2")));
    assert!(!first_view.contains(&report_of("n2")) && !second_view.contains(&report_of("n1")));
    let foreign = ["token/", "join-token/", "members/", "leader/"];
    assert!(
        first_view.iter().all(|key| foreign.iter().all(|kind| !key.starts_with(kind))),
        "{first_view:?}"
    );
}

#[test]
fn a_worker_without_ports_sees_only_the_number_of_one_managed_network() {
    let mut world = two_nodes();
    for name in ["first", "second"] {
        world.create::<Network>(name, json!({"kind": "managed", "subnet": "10.1.0.0/24"})).unwrap();
    }
    world.run();
    let [first, second] = ["first", "second"].map(|name| world.key::<Network>(name));
    let mut visible = visible_keys(&world, "n1");
    visible.retain(|key| key.starts_with(&first) || key.starts_with(&second));
    assert_eq!(visible, BTreeSet::from([key::section(&first, "segment")]));
}

#[test]
fn a_worker_sees_the_active_version() {
    let mut world = two_nodes();
    world.activate_version(5);
    assert!(visible_keys(&world, "n1").contains(novacron_store::version::ACTIVE));
}

#[test]
fn a_worker_sees_tasks_about_snapshots_of_its_vms() {
    let mut world = two_nodes();
    let task = world.create::<Snapshot>("web.one", json!({"vm": "web"})).unwrap().unwrap();
    let task = world.key::<Task>(&task.to_string());
    assert!(
        visible_keys(&world, "n1").contains(&task) && !visible_keys(&world, "n2").contains(&task)
    );
}

#[test]
fn foreign_vm_with_a_local_guest_is_visible_by_uid() {
    let world = two_nodes();
    let policy = WorkerPolicy::default();
    policy.rebuild(&world.snapshot());
    let guests = ["web", "db"].map(|name| world.get::<Vm>(name).meta.uid.to_string());
    let view = policy.view_builder("n1", guests.into()).build(&world.snapshot());
    assert!(view.records().any(|record| record.key.as_str() == world.key::<Vm>("db")));
}
