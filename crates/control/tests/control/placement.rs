//! Where VMs, volumes and images go, and why some wait.

use expect_test::{Expect, expect};
use novacron_control::related;
use novacron_control::storage::pending_image;
use novacron_model::storage::pool::{PoolNode, PoolUsage};
use novacron_model::storage::volume::Location;
use novacron_model::{Bytes, Image, Kind, Name, Node, Object, Pool, Vm, Volume};
use novacron_store::{Key, Txn, object};
use serde_json::json;

use super::fixture::World;

fn check(world: &World, expect: &Expect) {
    expect.assert_eq(&world.show());
}

#[test]
fn vms_spread_over_nodes_by_memory_left() {
    let mut world = World::new(&[("n1", 8, 9), ("n2", 8, 17)]);
    for name in ["a", "b", "c", "d"] {
        world.create::<Vm>(name, json!({"memory": Bytes::gib(4), "nics": []})).unwrap();
        world.run();
    }
    check(
        &world,
        &expect![[r#"
            vm a stopped on n2
            vm b stopped on n2
            vm c stopped on n1
            vm d stopped on n2
            cpu/n1 = 2000
            cpu/n2 = 6000
            memory/n1 = 4294967296
            memory/n2 = 12884901888
            vms/n1 = 1
            vms/n2 = 3
        "#]],
    );
}

#[test]
fn a_vm_that_fits_nowhere_says_why_and_moves_in_when_there_is_room() {
    let mut world = World::new(&[("n1", 1, 3), ("n2", 8, 3)]);
    world.create::<Vm>("a", json!({"memory": Bytes::gib(2), "cpus": 4, "nics": []})).unwrap();
    world.run();
    world.create::<Vm>("b", json!({"memory": Bytes::gib(1), "cpus": 8, "nics": []})).unwrap();
    let c = world.create::<Vm>("c", json!({"memory": Bytes::gib(2), "nics": []})).unwrap();
    world.run();
    let why = || pending_image::why_pending(&world.at(), &world.task(c).spec);
    assert!(why().unwrap().starts_with("no node fits: n1: "), "whoever waits is told");
    check(
        &world,
        &expect![[r#"
            vm a stopped on n1
            vm b stopped on n2
            vm c pending: no node fits: n1: it has less than 2 GiB of memory left; n2: it has less than 2 GiB of memory left
            cpu/n1 = 4000
            cpu/n2 = 8000
            memory/n1 = 2147483648
            memory/n2 = 1073741824
            vms/n1 = 1
            vms/n2 = 1
        "#]],
    );
    let gone = Key::from(world.key::<Vm>("a"));
    world.delete::<Vm>("a", true).unwrap();
    world.run();
    assert!(related(&world.at(), &gone).is_empty(), "c has moved in");
    check(
        &world,
        &expect![[r#"
            vm b stopped on n2
            vm c stopped on n1
            cpu/n1 = 2000
            cpu/n2 = 8000
            memory/n1 = 2147483648
            memory/n2 = 1073741824
            vms/n1 = 1
            vms/n2 = 1
        "#]],
    );
}

#[test]
fn without_a_node_everything_waits_for_one() {
    let mut world = World::new(&[]);
    world.create::<Vm>("a", json!({"disks": [{"name": "root", "size": 1 << 30}]})).unwrap();
    world.create::<Volume>("v", json!({"size": 1 << 30})).unwrap();
    world.create::<Image>("i", json!({"source": {"upload": {}}})).unwrap();
    world.run();
    check(
        &world,
        &expect![[r#"
        vm a pending: the cluster has no nodes yet
        volume a-root creating for a
        volume v creating
        image i importing
    "#]],
    );
    world.add_node("n1", 4, Bytes::gib(8));
    world.run_driven();
    check(
        &world,
        &expect![[r#"
        vm a stopped on n1
        volume a-root ready on n1 for a
        volume v ready on n1
        image i importing on n1
        cpu/n1 = 2000
        memory/n1 = 2147483648
        vms/n1 = 1
    "#]],
    );
}

#[test]
fn a_vm_goes_where_its_disks_are_and_its_image_follows() {
    let mut world = World::new(&[("n1", 8, 9), ("n2", 8, 64)]);
    world.image("debian", Some(3));
    world.create::<Volume>("far", json!({"size": 1 << 30})).unwrap();
    world.run();
    world.create::<Vm>("a", json!({"image": "debian"})).unwrap();
    world.run();
    let disks = json!([{"name": "root"}, {"name": "far", "volume": "far"}]);
    world.create::<Vm>("b", json!({"image": "debian", "disks": disks})).unwrap();
    world.run();
    check(
        &world,
        &expect![[r#"
        vm a stopped on n2
        vm b stopped on n2
        volume a-root ready on n2 for a
        volume b-root ready on n2 for b
        volume far ready on n2 for b
        image debian ready on n1
        cpu/n2 = 4000
        memory/n2 = 4294967296
        vms/n2 = 2
    "#]],
    );
}

#[test]
fn capacity_counts_overcommit_and_what_the_host_keeps() {
    let mut world = World::new(&[("n1", 2, 64)]);
    for n in 0..5 {
        world.create::<Vm>(&format!("a{n}"), json!({"cpus": 2, "nics": []})).unwrap();
    }
    world.run();
    check(
        &world,
        &expect![[r#"
        vm a0 stopped on n1
        vm a1 stopped on n1
        vm a2 stopped on n1
        vm a3 stopped on n1
        vm a4 pending: no node fits: n1: it has less than 2 CPUs left
        cpu/n1 = 8000
        memory/n1 = 8589934592
        vms/n1 = 4
    "#]],
    );
}

/// What a node says of the pool `nfs`, which all are to share.
fn say(world: &mut World, node: &str, error: Option<&str>) {
    let usage = PoolUsage { error: error.map(str::to_owned), ..PoolUsage::default() };
    let said = PoolNode { node: Name::new(node).unwrap(), usage };
    world.report(&world.key::<Pool>("nfs"), &format!("nodes/{node}"), &said);
}

fn lies_on<K: Kind>(object: &Object<K>, location: Option<&Location>) -> String {
    let location = location.unwrap_or_else(|| panic!("{} lies nowhere", object.name()));
    location.node.to_string()
}

fn volume_on(world: &World, name: &str) -> String {
    let volume = world.get::<Volume>(name);
    lies_on(&volume, volume.status.location.as_ref())
}

#[test]
fn a_disk_on_a_shared_pool_comes_along_and_needs_a_node_that_reaches_it() {
    let mut world = World::new(&[("n1", 8, 64), ("n2", 8, 9), ("n3", 8, 64)]);
    let shared = json!({"path": "/srv/nfs", "shared": true});
    world.create::<Pool>("nfs", shared).unwrap();
    world.create::<Volume>("data", json!({"size": 1 << 30, "pool": "nfs"})).unwrap();
    world.run_driven();
    assert_eq!(world.get::<Volume>("data").status.location, None, "nobody has looked yet");
    for (node, error) in [("n1", Some("not mounted")), ("n2", None), ("n3", Some("not mounted"))] {
        say(&mut world, node, error);
    }
    world.run_driven();
    assert_eq!(volume_on(&world, "data"), "n2");
    say(&mut world, "n3", None);
    world.create::<Image>("shared", json!({"source": {"upload": {}}, "pool": "nfs"})).unwrap();
    world.run_driven();
    let image = world.get::<Image>("shared");
    assert_eq!(lies_on(&image, image.status.location.as_ref()), "n3", "which holds less");
    say(&mut world, "n3", Some("not mounted"));
    world.delete::<Image>("shared", false).unwrap();
    world.run_driven();
    let disks = json!([{"name": "data", "volume": "data"}]);
    world.create::<Vm>("a", json!({"disks": disks})).unwrap();
    world.run();
    check(
        &world,
        &expect![[r#"
            vm a stopped on n2
            volume data ready on n2 for a
            cpu/n2 = 2000
            memory/n2 = 2147483648
            vms/n2 = 1
        "#]],
    );
}

#[test]
fn what_lies_on_a_shared_pool_outlives_its_node_and_can_go_without_it() {
    let mut world = World::new(&[("n1", 8, 64), ("n2", 8, 64)]);
    world.create::<Pool>("nfs", json!({"path": "/srv/nfs", "shared": true})).unwrap();
    say(&mut world, "n1", None);
    for name in ["data", "doomed"] {
        world.create::<Volume>(name, json!({"size": 1 << 30, "pool": "nfs"})).unwrap();
    }
    world.run_driven();
    assert_eq!(volume_on(&world, "data"), "n1");
    let gone = world.get::<Node>("n1");
    let mut txn = Txn::new();
    object::remove(&mut txn, &world.at(), None, &gone);
    world.commit(&txn).unwrap();
    world.delete::<Volume>("doomed", false).unwrap();
    world.drive();
    assert!(world.find::<Volume>("doomed").is_some(), "its file is there, and nobody to remove it");
    say(&mut world, "n2", None);
    world.drive();
    assert_eq!(volume_on(&world, "doomed"), "n2", "who has yet to remove the file");
    world.run_driven();
    assert!(world.find::<Volume>("doomed").is_none());
    assert_eq!(volume_on(&world, "data"), "n2");
}
