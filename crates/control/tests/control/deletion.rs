//! Cascading deletion: its order, and that nothing leaks.

use expect_test::expect;
use novacron_control::{Resource, task};

use novacron_model::task::Action;
use novacron_model::{Image, Snapshot, Vm, Volume};
use serde_json::json;

use super::agent;
use super::fixture::World;

fn world() -> World {
    let mut world = World::single();
    world.image("debian", Some(3));
    world.create::<Volume>("data", json!({"size": 1 << 30})).unwrap();
    let disks = json!([{"name": "root"}, {"name": "data", "volume": "data"}]);
    world
        .create::<Vm>("web", json!({"image": "debian", "disks": disks, "run": "running"}))
        .unwrap();
    world.run();
    world.create::<Snapshot>("web.before", json!({"vm": "web"})).unwrap();
    world.run();
    world
}

#[test]
fn preview_lists_deleted_and_kept_objects() {
    let world = world();
    let preview = Vm::preview_delete(&world.snapshot(), &world.get("web"));
    let names = |list: &[novacron_model::ObjectRef]| {
        list.iter().map(|object| object.name.clone()).collect::<Vec<_>>()
    };
    assert_eq!(names(&preview.goes), ["web-root", "web.before"]);
    assert_eq!(names(&preview.stays), ["data"]);
}

#[test]
fn deleting_a_vm_deletes_only_its_own_volumes() {
    let mut world = world();
    let deletion = world.delete::<Vm>("web", true).unwrap();
    assert_eq!(world.outcome(deletion), "running");
    world.run();
    assert_eq!(world.outcome(deletion), "succeeded");
    expect![[r#"
        volume data ready on n1
        image debian ready on n1
    "#]]
    .assert_eq(&world.summary());
    world.delete::<Image>("debian", false).unwrap();
    world.run();
    assert!(world.find::<Image>("debian").is_none());
}

#[test]
fn a_vm_is_listed_until_its_disks_are_gone() {
    let mut world = world();
    world.delete::<Vm>("web", true).unwrap();
    world.run_planners();
    let vm = world.get::<Vm>("web");
    agent::work_on_vm(&mut world, &vm);
    world.run_planners();
    assert!(world.find::<Vm>("web").is_some(), "its root volume is still there");
    world.run();
    assert!(world.find::<Volume>("web-root").is_none());
    world.create::<Vm>("web", json!({"image": "debian"})).unwrap();
}

#[test]
fn pending_vm_is_deleted_immediately() {
    let mut world = World::new(&[]);
    world.create::<Vm>("a", json!({"disks": [{"name": "root", "size": 1 << 30}]})).unwrap();
    world.run_planners();
    let deletion = world.delete::<Vm>("a", false).unwrap();
    world.run_planners();
    assert_eq!(world.outcome(deletion), "succeeded");
    assert_eq!(world.summary(), "");
}

#[test]
fn repeated_deletion_returns_the_same_task() {
    let mut world = world();
    let once = world.delete::<Vm>("web", true).unwrap();
    let twice = world.delete::<Vm>("web", true).unwrap();
    assert_eq!(once, twice);
    let vm = world.get::<Vm>("web");
    let project_uid = world.project().meta.uid;
    assert_eq!(task::open_for(&world.snapshot(), project_uid, &vm, Action::Delete), once);
}

#[test]
fn snapshot_is_removed_after_its_node_cleans_up() {
    let mut world = world();
    let deletion = world.delete::<Snapshot>("web.before", false).unwrap();
    world.run_planners();
    assert_eq!(world.outcome(deletion), "running");
    world.run();
    assert_eq!(world.outcome(deletion), "succeeded");
}

#[test]
fn orphaned_sections_are_deleted() {
    let mut world = World::single();
    let vm_key = world.key::<Vm>("ghost");
    world.report(&vm_key, "runtime", &json!({"state": "running"}));
    world.run_planners();
    assert!(world.snapshot().object_records(&vm_key).is_empty());
}

#[test]
fn new_object_inherits_no_orphaned_sections() {
    let mut world = World::single();
    let vm_key = world.key::<Vm>("ghost");
    world.report(&vm_key, "runtime", &json!({"state": "running"}));
    world.create::<Vm>("ghost", json!({})).unwrap();
    assert_eq!(world.get::<Vm>("ghost").status.runtime, None);
}
