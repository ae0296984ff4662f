//! SAN pools: their settings, their lock, and the failover of their VMs.

use expect_test::expect;
use novacron_control::Resource;
use novacron_control::cluster::member;
use novacron_control::cluster::worker::WorkerPolicy;
use novacron_model::cluster::member::MemberRole;
use novacron_model::cluster::node::NodeState::{Lost, Ready};
use novacron_model::compute::vm::VmState;
use novacron_model::compute::vm::migration::MigrationMode;
use novacron_model::request::MigrateRequest;
use novacron_model::storage::pool::SanLock;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Bytes, Name, Node, Pool, Vm, Volume};
use novacron_store::view::ViewPolicy;
use novacron_store::{Key, Put, Txn};
use serde_json::{Value, json};

use super::failover::{fence, launch, node_and_epoch, set_health};
use super::fixture::{World, error_text};
use super::workers::visible_keys;

const LOCK: &str = "san-lock/san";

/// The spec of an iSCSI pool, with these settings changed.
fn spec(changes: &Value) -> Value {
    let mut san =
        json!({"transport": "iscsi", "portals": ["10.0.0.5"], "target": "iqn.2026-01.x:y"});
    for (field, value) in changes.as_object().unwrap() {
        san[field] = value.clone();
    }
    json!({"kind": "san", "san": san})
}

/// The HA VM `web` runs on `a`, with a disk in the pool.
fn site() -> World {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 16)]);
    world.activate_version(5);
    world.create::<Pool>("san", spec(&json!({}))).unwrap();
    for node in ["a", "b"] {
        let usage = json!({"path": "/dev/sda", "total": Bytes::gib(99), "free": Bytes::gib(99)});
        let report = json!({"node": node, "usage": usage});
        world.report(&world.key::<Pool>("san"), &format!("nodes/{node}"), &report);
    }
    let disk = json!({"name": "root", "size": Bytes::gib(1), "owned": true, "pool": "san"});
    launch(&mut world, "web", &json!({"ha": "restart", "disks": [disk]}));
    world
}

fn write_lock(world: &World, owner: Option<&str>, boot_ids: &Value) -> Txn {
    let uid = world.get::<Pool>("san").meta.uid;
    let lock = json!({"pool_uid": uid, "owner": owner, "boot_ids": boot_ids});
    Txn { puts: vec![Put::json(Key::new(LOCK), &lock).unwrap()], ..Txn::new() }
}

fn stored_lock(world: &World) -> Value {
    serde_json::from_str(world.snapshot().get(LOCK).unwrap().value.get()).unwrap()
}

fn reason(world: &World) -> String {
    let mut pool = world.get::<Pool>("san");
    Pool::complete(&world.snapshot(), &mut pool);
    pool.status.reason.unwrap()
}

#[test]
fn invalid_settings_are_refused() {
    let mut world = site();
    let device =
        |path| json!({"transport": "device", "portals": [], "target": null, "device": path});
    let cases = [
        json!({"portals": ["10.0.1.5"], "lun": 0}),
        json!({"portals": ["array.example"]}),
        json!({"portals": ["10.0.0.5", "10.0.0.5:3260"]}),
        json!({"target": "iqn.x/../y"}),
        json!({"transport": "nvme_tcp"}),
        json!({"lun": 70_000}),
        json!({"chap_user": "u"}),
        json!({"chap_user": "u", "chap_password": "p\nnode.startup = automatic"}),
        device("/dev/../etc/passwd"),
    ];
    let errors = cases.map(|case| error_text(world.create::<Pool>("other", spec(&case))));
    expect![[r#"
        conflict spec.san: the LUN belongs to pool "san"
        invalid spec.san.portals: give 1 to 16 portals, each as IP or IP:PORT
        invalid spec.san.portals: a portal is listed twice
        invalid spec.san.target: give the target's qualified name, such as iqn.2026-01.com.example:vms
        invalid spec.san.target: give the target's qualified name, such as nqn.2026-01.com.example:vms
        invalid spec.san.lun: the LUN number must be at most 16383
        invalid spec.san.chap_user: a CHAP user and a CHAP password require each other
        invalid spec.san.chap_password: the CHAP password must have 1 to 255 printable ASCII characters, and must not start or end with a space
        invalid spec.san.device: the device must be a path in /dev; use a link in /dev/disk/by-id, which is the same on every node"#]].assert_eq(&errors.join("\n"));
    let second_path = spec(&json!({"portals": ["10.0.0.5", "10.0.1.5"]}));
    assert!(error_text(world.set::<Pool>("san", &second_path)).contains("while the pool is empty"));
    world.add_member("a", 1, MemberRole::Voter);
    world.activate_version(4);
    assert!(
        error_text(world.create::<Pool>("new", spec(&json!({"lun": 1})))).contains("version 5")
    );
}

#[test]
fn a_pool_is_shared_keeps_its_password_sealed_and_takes_its_lock_along() {
    let mut world = site();
    assert_eq!(world.get::<Volume>("web-root").spec.format, DiskFormat::Qcow2);
    let chap = json!({"lun": 1, "chap_user": "u", "chap_password": "secret"});
    world.create::<Pool>("chap", spec(&chap)).unwrap();
    let stored = serde_json::to_value(world.get::<Pool>("chap").spec).unwrap();
    assert_eq!(stored["shared"], true);
    assert_eq!(stored["san"]["chap_password"], json!({"sealed": "sealed secret"}));
    assert!(world.snapshot().get("san-lock/chap").is_some());
    world.delete::<Pool>("chap", false).unwrap();
    assert!(world.snapshot().get("san-lock/chap").is_none());
}

#[test]
fn a_lost_node_keeps_its_lock_and_its_vms_until_it_is_fenced() {
    let mut world = site();
    assert!(reason(&world).contains("has no power fencing"));
    world.commit(&write_lock(&world, Some("a"), &json!({"a": "1", "b": "1"}))).unwrap();
    set_health(&mut world, "a", Lost);
    world.run_event_driven();
    assert_eq!(stored_lock(&world)["owner"], "a");
    assert!(reason(&world).starts_with("node \"a\" holds the lock and is lost"));
    assert_eq!(
        world.get::<Vm>("web").status.reason.unwrap(),
        "node \"a\" is lost; volume \"web-root\" is in a SAN pool, so the node must be fenced"
    );

    fence(&mut world, "a").unwrap();
    let mut returned = world.fork();
    let pool_key = Key::from(world.key::<Pool>("san"));
    let late = novacron_control::plan_object(&world.snapshot(), &pool_key, world.now).txn.unwrap();
    set_health(&mut returned, "a", Ready);
    assert!(returned.commit(&late).is_err(), "the node may be using its lock again");

    world.run_event_driven();
    assert!(stored_lock(&world)["owner"].is_null());
    assert_eq!(stored_lock(&world)["boot_ids"], json!({"b": "1"}));
    assert_eq!(node_and_epoch(&world, "web"), ("b".into(), 2));
}

#[test]
fn a_restored_state_counts_no_boot_as_ended_until_its_node_is_fenced() {
    let mut world = site();
    world.commit(&write_lock(&world, None, &json!({"a": "1"}))).unwrap();
    let has_ended = |world: &World| {
        let lock: SanLock = serde_json::from_value(stored_lock(world)).unwrap();
        ["a", "b", "unknown"].map(|node| lock.has_ended(node, "later"))
    };
    assert_eq!(has_ended(&world), [true; 3]);
    let (uid, name) = (world.fresh_uid(), Name::new("b").unwrap());
    let restore = member::start_over(&world.snapshot(), world.now, uid, &name, 2).unwrap();
    world.commit(&restore).unwrap();
    assert_eq!(has_ended(&world), [false; 3]);

    set_health(&mut world, "a", Lost);
    fence(&mut world, "a").unwrap();
    world.run_event_driven();
    assert_eq!(has_ended(&world), [true, false, false]);
}

#[test]
fn a_worker_changes_only_its_own_part_of_the_lock() {
    let mut world = site();
    let both = json!({"a": "1", "b": "1"});
    world.commit(&write_lock(&world, Some("a"), &both)).unwrap();
    assert!(visible_keys(&world, "b").contains(LOCK));
    let may_write = |node, txn: &Txn| WorkerPolicy::default().check(&world.snapshot(), node, txn);
    let writers = |txn: Txn| ["a", "b"].map(|node| may_write(node, &txn).is_ok());
    assert_eq!(writers(write_lock(&world, None, &both)), [true, false]);
    assert_eq!(writers(write_lock(&world, Some("b"), &both)), [false, false]);
    assert_eq!(writers(write_lock(&world, Some("a"), &json!({"a": "1", "b": "2"}))), [false, true]);
    assert_eq!(writers(write_lock(&world, Some("a"), &json!({"a": "1"}))), [false, false]);
    assert_eq!(writers(Txn::new().delete(LOCK)), [false, false]);
}

#[test]
fn a_guest_with_a_san_volume_migrates_without_post_copy() {
    let mut world = site();
    let body = MigrateRequest::default();
    let migrate = novacron_control::compute::vm::migrate;
    world.vm_action("web", |request, vm| migrate(request, vm, &body)).unwrap();
    let migration = world.get::<Vm>("web").status.migration.unwrap();
    assert_eq!(migration.mode, MigrationMode::PreCopy);
    assert!(migration.disks.is_empty());
}

#[test]
fn a_portal_names_its_own_target_from_version_6() {
    let mut world = site();
    world.add_member("a", 1, MemberRole::Voter);
    let with_second = |target: &str| {
        let portals = ["10.0.0.6".to_owned(), format!("10.0.1.6/{target}")];
        spec(&json!({"portals": portals, "target": "iqn.2026-01.x:a"}))
    };
    assert!(world.create::<Pool>("ports", with_second("iqn.2026-01.x:b")).is_err());

    world.activate_version(6);
    // The last one leads to the LUN of the pool `san`.
    for refused in ["", "iqn.x/../y", "iqn.2026-01.x:y"] {
        assert!(world.create::<Pool>("ports", with_second(refused)).is_err(), "{refused}");
    }
    world.create::<Pool>("ports", with_second("iqn.2026-01.x:b")).unwrap();
}

#[test]
fn an_unreadable_volume_does_not_block_the_failover_of_other_vms() {
    let mut world = site();
    launch(&mut world, "late", &json!({"ha": "restart", "restart_order": 9, "initial_node": "a"}));
    let damage = Put::json(Key::from(world.key::<Volume>("web-root")), &json!({})).unwrap();
    world.commit(&Txn { puts: vec![damage], ..Txn::new() }).unwrap();

    set_health(&mut world, "a", Lost);
    world.run_control_loop();

    assert_eq!(node_and_epoch(&world, "web"), ("a".into(), 1));
    assert_eq!(node_and_epoch(&world, "late"), ("b".into(), 2));
}

#[test]
fn a_vm_without_a_live_guest_fails_over_without_a_fence() {
    let mut world = site();
    let mut runtime = world.get::<Vm>("web").status.runtime.unwrap();
    runtime.state = VmState::Stopped;
    runtime.held = true;
    world.report(&world.key::<Vm>("web"), "runtime", &runtime);

    set_health(&mut world, "a", Lost);
    world.plan(&Key::from(world.key::<Node>("a")));

    assert_eq!(node_and_epoch(&world, "web"), ("b".into(), 2));
}
