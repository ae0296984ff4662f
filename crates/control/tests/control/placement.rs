//! Placement of VMs, volumes and images.

use expect_test::{Expect, expect};
use novacron_control::related;
use novacron_control::storage::pending_image;
use novacron_model::cluster::host::HostSystem;
use novacron_model::storage::pool::{PoolNode, PoolUsage};
use novacron_model::storage::volume::Location;
use novacron_model::{Bytes, Image, Kind, Name, Node, Object, Pool, Vm, Volume};
use novacron_store::{Key, Txn, object};
use serde_json::json;

use super::fixture::World;

fn check(world: &World, expect: &Expect) {
    expect.assert_eq(&world.summary());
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
fn pending_vm_reports_why_and_is_placed_when_capacity_frees() {
    let mut world = World::new(&[("n1", 1, 3), ("n2", 8, 3)]);
    world.create::<Vm>("a", json!({"memory": Bytes::gib(2), "cpus": 4, "nics": []})).unwrap();
    world.run();
    world.create::<Vm>("b", json!({"memory": Bytes::gib(1), "cpus": 8, "nics": []})).unwrap();
    let c = world.create::<Vm>("c", json!({"memory": Bytes::gib(2), "nics": []})).unwrap();
    world.run();
    let reason = || pending_image::why_pending(&world.snapshot(), &world.task(c).spec);
    assert!(reason().unwrap().starts_with("no node fits: n1: "), "the task shows the reason");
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
    let removed = Key::from(world.key::<Vm>("a"));
    world.delete::<Vm>("a", true).unwrap();
    world.run();
    assert!(related(&world.snapshot(), &removed).is_empty(), "c has been placed");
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
    world.run_event_driven();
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
fn vm_is_placed_with_its_disks_not_its_image() {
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
fn the_cache_of_zfs_counts_as_overhead() {
    let mut node = World::new(&[("n1", 2, 64)]).get::<Node>("n1");
    let mut report = node.status.report.take().unwrap();
    report.system =
        Some(HostSystem { zfs_arc_bytes: Some(Bytes::gib(8)), ..HostSystem::default() });

    for (count_overhead, gib) in [(false, 63), (true, 55)] {
        node.spec.count_overhead = Some(count_overhead);
        assert_eq!(node.spec.available_memory(&report), Bytes::gib(gib));
    }
}

#[test]
fn an_update_without_the_overhead_setting_keeps_it() {
    let mut world = World::single();

    for (sent, expected) in [(Some(true), true), (None, true), (Some(false), false), (None, false)]
    {
        world.set::<Node>("n1", &json!({"count_overhead": sent})).unwrap();
        assert_eq!(world.get::<Node>("n1").spec.counts_overhead(), expected);
    }
}

#[test]
fn a_vm_that_fits_no_node_with_its_overhead_is_refused() {
    let mut world = World::single();
    let mut report = world.get::<Node>("n1").status.report.unwrap();
    report.hypervisors[0].driver = "qemu".into();
    world.report(&world.key::<Node>("n1"), "report", &report);
    world.set::<Node>("n1", &json!({"count_overhead": true})).unwrap();

    let error = world.create::<Vm>("all", json!({"memory": "63GiB", "nics": []})).unwrap_err();

    assert!(error.message.contains("more than any node has"), "{error}");
    world.create::<Vm>("most", json!({"memory": "62GiB", "nics": []})).unwrap();
}

#[test]
fn capacity_includes_overcommit_and_reserved_memory() {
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

/// Reports a node's access to the shared pool `nfs`.
fn report_pool(world: &mut World, node: &str, error: Option<&str>) {
    let usage = PoolUsage { error: error.map(str::to_owned), ..PoolUsage::default() };
    let report = PoolNode { node: Name::new(node).unwrap(), usage };
    world.report(&world.key::<Pool>("nfs"), &format!("nodes/{node}"), &report);
}

fn node_name<K: Kind>(object: &Object<K>, location: Option<&Location>) -> String {
    let location = location.unwrap_or_else(|| panic!("{} has no location", object.name()));
    location.node.to_string()
}

fn volume_on(world: &World, name: &str) -> String {
    let volume = world.get::<Volume>(name);
    node_name(&volume, volume.status.location.as_ref())
}

#[test]
fn shared_disk_needs_a_node_with_pool_access() {
    let mut world = World::new(&[("n1", 8, 64), ("n2", 8, 9), ("n3", 8, 64)]);
    let shared = json!({"path": "/srv/nfs", "shared": true});
    world.create::<Pool>("nfs", shared).unwrap();
    world.create::<Volume>("data", json!({"size": 1 << 30, "pool": "nfs"})).unwrap();
    world.run_event_driven();
    assert_eq!(world.get::<Volume>("data").status.location, None, "no node has reported the pool");
    for (node, error) in [("n1", Some("not mounted")), ("n2", None), ("n3", Some("not mounted"))] {
        report_pool(&mut world, node, error);
    }
    world.run_event_driven();
    assert_eq!(volume_on(&world, "data"), "n2");
    report_pool(&mut world, "n3", None);
    world.create::<Image>("shared", json!({"source": {"upload": {}}, "pool": "nfs"})).unwrap();
    world.run_event_driven();
    let image = world.get::<Image>("shared");
    assert_eq!(node_name(&image, image.status.location.as_ref()), "n3", "the emptier node");
    report_pool(&mut world, "n3", Some("not mounted"));
    world.delete::<Image>("shared", false).unwrap();
    world.run_event_driven();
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
fn shared_volume_outlives_its_node_and_can_be_deleted_without_it() {
    let mut world = World::new(&[("n1", 8, 64), ("n2", 8, 64)]);
    world.create::<Pool>("nfs", json!({"path": "/srv/nfs", "shared": true})).unwrap();
    report_pool(&mut world, "n1", None);
    for name in ["data", "doomed"] {
        world.create::<Volume>(name, json!({"size": 1 << 30, "pool": "nfs"})).unwrap();
    }
    world.run_event_driven();
    assert_eq!(volume_on(&world, "data"), "n1");
    let removed = world.get::<Node>("n1");
    let mut txn = Txn::new();
    object::remove(&mut txn, &world.snapshot(), None, &removed);
    world.commit(&txn).unwrap();
    world.delete::<Volume>("doomed", false).unwrap();
    world.run_control_loop();
    assert!(world.find::<Volume>("doomed").is_some(), "no node can delete its file");
    report_pool(&mut world, "n2", None);
    world.run_control_loop();
    assert_eq!(volume_on(&world, "doomed"), "n2", "n2 must still delete the file");
    world.run_event_driven();
    assert!(world.find::<Volume>("doomed").is_none());
    assert_eq!(volume_on(&world, "data"), "n2");
}

#[test]
fn a_shared_volume_that_was_attached_meanwhile_is_not_reassigned() {
    let mut world = World::new(&[("n1", 8, 64), ("n2", 8, 64)]);
    world.create::<Pool>("nfs", json!({"path": "/srv/nfs", "shared": true})).unwrap();
    report_pool(&mut world, "n1", None);
    world.create::<Volume>("data", json!({"size": 1 << 30, "pool": "nfs"})).unwrap();
    world.run_event_driven();

    report_pool(&mut world, "n1", Some("not mounted"));
    report_pool(&mut world, "n2", None);
    let volume_key = Key::from(world.key::<Volume>("data"));
    let plan = novacron_control::plan_object(&world.snapshot(), &volume_key, world.now);
    let reassignment = plan.txn.unwrap();
    world.fork().commit(&reassignment).unwrap();

    world.create::<Vm>("web", json!({"disks": [{"name": "data", "volume": "data"}]})).unwrap();
    assert!(world.commit(&reassignment).is_err());
}
