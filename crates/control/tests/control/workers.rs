//! What nodes without a copy of the state may see and write.

use std::collections::BTreeSet;

use novacron_control::cluster::worker::WorkerPolicy;
use novacron_model::compute::vm::migration::{ARRIVAL, DEPARTURE, SWITCH};
use novacron_model::request::MigrateRequest;
use novacron_model::{Bytes, Name, Node, Pool, Project, Snapshot, Task, Vm, Volume, key};
use novacron_store::view::ViewPolicy;
use novacron_store::{CounterAdd, Key, Precondition, Put, Txn};
use serde_json::json;
use serde_json::value::RawValue;

use super::fixture::World;

/// `web` with a disk on n1, `db` on n2.
fn two() -> World {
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

/// Whether n1 may, and n2.
fn may(world: &World, txn: &Txn) -> [bool; 2] {
    ["n1", "n2"].map(|node| WorkerPolicy::default().check(&world.at(), node, txn).is_ok())
}

#[test]
fn a_worker_writes_what_it_observes_of_its_own() {
    let world = two();
    let section = |family: String, name: &str| put(&key::section(&family, name), &[]);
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
        assert_eq!(may(&world, &own), [true, false], "{own:?}");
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
        assert_eq!(may(&world, &foreign), [false, false], "{foreign:?}");
    }
}

#[test]
fn a_pool_keeps_its_founder_as_long_as_that_is_there() {
    let mut world = two();
    let pool = world.key::<Pool>("default");
    let founder = |node: &str| json!({"node": node, "done": false});
    let claim = |node: &str| {
        let mut txn = put(&key::section(&pool, "founder"), &[]);
        txn.puts[0].value = RawValue::from_string(founder(node).to_string()).unwrap();
        txn
    };
    assert_eq!(may(&world, &claim("n1")), [true, false]);
    world.report(&pool, "founder", &founder("n1"));
    assert_eq!(may(&world, &claim("n1")), [true, false]);
    assert_eq!(may(&world, &claim("n2")), [false, false]);
    world.report(&pool, "founder", &founder("gone"));
    assert_eq!(may(&world, &claim("n2")), [false, true]);
}

#[test]
fn a_right_ends_with_what_it_rests_on() {
    let mut world = two();
    let vm = world.key::<Vm>("web");
    let txn = put(&key::section(&vm, "runtime"), &[]);
    let still = WorkerPolicy::default().check(&world.at(), "n1", &txn).unwrap();
    let placement = world.at().get(&key::section(&vm, "placement")).unwrap().revision;
    let rests = Precondition::At(Key::from(key::section(&vm, "placement")), placement);
    assert!(still.contains(&rests), "{still:?}");
    world.delete::<Vm>("web", true).unwrap();
    world.run();
    assert_eq!(may(&world, &txn), [false, false]);
}

#[test]
fn nobody_is_asked_about_what_is_not_written() {
    let world = two();
    let own = put(&key::section(&world.key::<Vm>("web"), "runtime"), &[]);
    let known = Precondition::Present(Key::from(world.key::<Vm>("web")));
    assert_eq!(may(&world, &own.clone().require(known)), [true, false]);
    let secret = Precondition::NoIndex("token-hash".to_owned(), "00".to_owned());
    let other = Precondition::Present(Key::from(world.key::<Vm>("db")));
    for question in [secret, other] {
        assert_eq!(may(&world, &own.clone().require(question)), [false, false]);
    }
}

#[test]
fn the_target_of_a_migration_commits_the_switch_that_was_laid_ready_and_no_other() {
    let mut world = two();
    world.create::<Vm>("app", json!({"run": "running", "memory": Bytes::gib(1)})).unwrap();
    world.run();
    let from = world.get::<Vm>("app").status.placement.unwrap().node.unwrap();
    let to = if from.as_str() == "n1" { "n2" } else { "n1" };
    let body = MigrateRequest { to: Name::new(to).ok(), ..MigrateRequest::default() };
    world
        .verb("app", |request, vm| novacron_control::compute::vm::migrate(request, vm, &body))
        .unwrap();
    world.settle();
    let family = world.key::<Vm>("app");
    let task = world.get::<Vm>("app").status.migration.unwrap().task;
    for side in [DEPARTURE, ARRIVAL] {
        world.report(&family, side, &json!({"task": task, "state": "ready"}));
        world.settle();
    }
    let prepared = world.at().get(&key::section(&family, SWITCH)).unwrap().clone();
    let switch: Txn = serde_json::from_str(prepared.value.get()).unwrap();
    let check =
        |node: &str, txn: &Txn| WorkerPolicy::default().check(&world.at(), node, txn).is_ok();
    assert!(check(to, &switch));
    assert!(!check(from.as_str(), &switch));
    let mut more = switch.clone();
    more.deletes.push(Key::from(world.key::<Vm>("web")));
    assert!(!check(to, &more));
}

/// Families that a node sees.
fn seen(world: &World, node: &str) -> BTreeSet<String> {
    let rights = WorkerPolicy::default();
    rights.begin(&world.at());
    let sight = rights.view_builder(node, Vec::new()).look(&world.at());
    sight.records().map(|record| record.key.to_string()).collect()
}

#[test]
fn a_worker_sees_what_lies_on_it_and_what_that_names() {
    let world = two();
    let (mine, theirs) = (seen(&world, "n1"), seen(&world, "n2"));
    let web = [world.key::<Vm>("web"), world.key::<Volume>("web-root")];
    let db = [world.key::<Vm>("db"), world.key::<Volume>("db-root")];
    assert!(web.iter().all(|key| mine.contains(key) && !theirs.contains(key)));
    assert!(db.iter().all(|key| theirs.contains(key) && !mine.contains(key)));
    let project = world.key::<Project>("default");
    assert!(mine.contains(&project) && theirs.contains(&project));
    let said_by =
        |node: &str| key::section(&world.key::<Pool>("default"), &format!("nodes/{node}"));
    assert!(mine.contains(&said_by("n1")) && theirs.contains(&said_by("n2")));
    assert!(!mine.contains(&said_by("n2")) && !theirs.contains(&said_by("n1")));
    let foreign = ["token/", "join-token/", "members/", "leader/"];
    assert!(mine.iter().all(|key| foreign.iter().all(|kind| !key.starts_with(kind))), "{mine:?}");
}

#[test]
fn a_worker_sees_tasks_about_snapshots_of_its_vms() {
    let mut world = two();
    let task = world.create::<Snapshot>("web.one", json!({"vm": "web"})).unwrap().unwrap();
    let task = world.key::<Task>(&task.to_string());
    assert!(seen(&world, "n1").contains(&task) && !seen(&world, "n2").contains(&task));
}

#[test]
fn a_stranger_whose_guest_runs_here_is_seen_by_its_uid() {
    let world = two();
    let rights = WorkerPolicy::default();
    rights.begin(&world.at());
    let guests = ["web", "db"].map(|name| world.get::<Vm>(name).meta.uid.to_string());
    let sight = rights.view_builder("n1", guests.into()).look(&world.at());
    assert!(sight.records().any(|record| record.key.as_str() == world.key::<Vm>("db")));
}
