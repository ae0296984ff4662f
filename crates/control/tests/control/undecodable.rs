//! A record that cannot be decoded fails the decisions that depend on it, and no others.

use novacron_control::Resource;
use novacron_control::cluster::{maintenance, settings};
use novacron_control::identity::token;
use novacron_control::identity::user::account;
use novacron_model::cluster::settings::{ClusterSettingsPatch, KEY as SETTINGS};
use novacron_model::request::{Draft, DraftMeta, DrainRequest};
use novacron_model::storage::snapshot::MEMORY_OF;
use novacron_model::{Bytes, Node, Result, Snapshot, Token, User, Vm, Volume};
use novacron_store::{Key, Put, Txn, object};
use serde_json::{Value, json};

use super::fixture::World;

/// Two running VMs on n1, each with one disk.
fn world() -> World {
    let mut world = World::new(&[("n1", 8, 64)]);
    for name in ["db", "web"] {
        let disks = json!([{"name": "root", "size": Bytes::gib(1)}]);
        world.create::<Vm>(name, json!({"run": "running", "nics": [], "disks": disks})).unwrap();
        world.run();
    }
    world
}

/// Replaces an object's spec with one that cannot be decoded. Its meta and index rows stay.
pub(super) fn damage(world: &mut World, object_key: &str) {
    let state = world.snapshot();
    let mut stored: Value = state.read(object_key).unwrap().unwrap();
    stored["spec"] = json!("of another version");

    let mut put = Put::json(Key::new(object_key), &stored).unwrap();
    put.index = state.get(object_key).unwrap().index.to_vec();
    world.commit(&Txn { puts: vec![put], ..Txn::new() }).unwrap();
}

#[track_caller]
fn assert_undecodable<T>(result: Result<T>, record_key: &str) {
    let message = result.err().unwrap().message;
    assert!(message.contains(&format!("record {record_key} cannot be read")), "{message}");
}

#[test]
fn only_a_read_that_needs_the_object_fails() {
    let mut world = world();
    let [db, web] = ["db-root", "web-root"].map(|name| world.get::<Volume>(name).meta.uid);
    let damaged = world.key::<Volume>("db-root");
    damage(&mut world, &damaged);
    let state = world.snapshot();

    assert_undecodable(object::try_list::<Volume>(&state, None), &damaged);
    assert_undecodable(object::by_uid::<Volume>(&state, None, db), &damaged);

    assert_eq!(object::list::<Volume>(&state, None).len(), 1);
    assert!(object::by_uid::<Volume>(&state, None, web).unwrap().is_some());
    assert!(object::by_uid::<Volume>(&state, None, world.fresh_uid()).unwrap().is_none());
}

#[test]
fn a_drain_moves_the_other_vms_but_does_not_finish() {
    let mut world = World::new(&[("n1", 8, 64)]);
    for name in ["db", "web"] {
        world.create::<Vm>(name, json!({"run": "running", "nics": []})).unwrap();
        world.run();
    }
    world.add_node("n2", 8, Bytes::gib(64));
    let damaged = world.key::<Vm>("db");
    damage(&mut world, &damaged);

    let node = world.get::<Node>("n1");
    let body = DrainRequest::default();
    let drain = world.submit(|request| maintenance::drain(request, &node, &body)).unwrap();
    world.run();

    let placement = world.get::<Vm>("web").status.placement.unwrap();
    assert_eq!(placement.node.unwrap().as_str(), "n2");
    assert_eq!(world.outcome(drain), "running");
}

#[test]
fn a_vm_is_not_removed_without_its_snapshot() {
    let mut world = world();
    world.create::<Snapshot>("db.before", json!({"vm": "db"})).unwrap();
    world.run();
    for name in ["db", "web"] {
        world.delete::<Vm>(name, true).unwrap();
    }
    let damaged = world.key::<Snapshot>("db.before");
    damage(&mut world, &damaged);

    world.run();

    assert!(world.find::<Vm>("db").is_some());
    assert!(world.find::<Vm>("web").is_none());
}

#[test]
fn undecodable_settings_are_not_overwritten_and_lift_no_restriction() {
    let mut world = world();
    let put = Put::json(Key::new(SETTINGS), &json!({"restrict_egress": "strictly"})).unwrap();
    world.commit(&Txn { puts: vec![put], ..Txn::new() }).unwrap();

    let patch = ClusterSettingsPatch { reserve_stopped_vms: Some(false), ..Default::default() };
    let updated = world.submit(|request| Ok(settings::update(request, patch)?.0));
    assert_undecodable(updated, SETTINGS);
    assert!(settings::read(&world.snapshot()).restrict_egress);

    let task = world.create::<Vm>("cache", json!({"run": "running", "nics": []})).unwrap();
    world.run();
    assert_eq!(world.outcome(task), "succeeded");
}

#[test]
fn a_revocation_includes_a_token_that_cannot_be_decoded() {
    let mut world = World::single();
    world.create::<User>("eve", json!({})).unwrap();
    let user = json!({"name": "eve", "uid": world.get::<User>("eve").meta.uid});
    let draft = Draft::<Token> {
        meta: DraftMeta { name: "ci".into(), ..DraftMeta::default() },
        spec: serde_json::from_value(json!({"user": user})).unwrap(),
    };
    world.submit(|request| token::issue(request, draft, "aa")).unwrap();
    let damaged = world.key::<Token>("ci");
    damage(&mut world, &damaged);

    world.submit(|request| account::reset_second_factor(request, "eve")).unwrap();

    assert!(world.snapshot().get(&damaged).is_none());
}

#[test]
fn a_volume_is_not_deleted_while_a_snapshot_may_have_its_memory_there() {
    let mut world = world();
    world.create::<Snapshot>("db.before", json!({"vm": "db"})).unwrap();
    let owner = world.get::<Snapshot>("db.before").meta.uid.to_string();
    let annotations = [(MEMORY_OF.to_owned(), owner)].into();
    let draft = Draft::<Volume> {
        meta: DraftMeta { name: "memory".into(), annotations, ..DraftMeta::default() },
        spec: serde_json::from_value(json!({"size": Bytes::gib(1)})).unwrap(),
    };
    world.submit(|request| Volume::create(request, draft)).unwrap();
    world.run();
    let damaged = world.key::<Snapshot>("db.before");
    damage(&mut world, &damaged);

    assert_undecodable(world.delete::<Volume>("memory", false), &damaged);
}
