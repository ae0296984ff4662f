//! VMs are moved with disks that lie on their node alone.

use novacron_control::cluster::{maintenance, member};
use novacron_control::compute::{capacity, vm};
use novacron_model::compute::vm::{LeftFile, MigrationStep, VmState};
use novacron_model::request::{DrainRequest, MigrateRequest, StopRequest};
use novacron_model::storage::pool::{PoolNode, PoolUsage};
use novacron_model::{Bytes, Name, Node, Object, Pool, Result, Snapshot, Task, Vm, Volume};
use serde_json::json;
use uuid::Uuid;

use super::fixture::{World, says};

/// VM `db` with a disk of 1 GiB on n1, and two nodes with room. Pool `fast` is on n1 and n2.
fn world() -> World {
    let mut world = World::new(&[("n1", 8, 33), ("n2", 8, 17), ("n3", 8, 9)]);
    world.create::<Pool>("fast", json!({"path": "/srv/fast"})).unwrap();
    world.create::<Pool>("nfs", json!({"path": "/srv/nfs", "shared": true})).unwrap();
    for node in ["n1", "n2", "n3"] {
        say(&mut world, "default", node, Bytes::gib(100));
    }
    for node in ["n1", "n2"] {
        say(&mut world, "fast", node, Bytes::gib(100));
    }
    let disks = json!([{"name": "root", "size": 1 << 30}]);
    world.create::<Vm>("db", json!({"run": "running", "disks": disks})).unwrap();
    world.run();
    assert_eq!(places(&world), "db: n1, its disk: default on n1");
    world
}

fn say(world: &mut World, pool: &str, node: &str, free: Bytes) {
    let usage = PoolUsage { total: Bytes::gib(200), free, ..PoolUsage::default() };
    let said = PoolNode { node: Name::new(node).unwrap(), usage };
    world.report(&world.key::<Pool>(pool), &format!("nodes/{node}"), &said);
}

fn places(world: &World) -> String {
    let node = world.get::<Vm>("db").status.placement.unwrap().node.unwrap();
    let disk = world.get::<Volume>("db-root");
    let lies = disk.status.location.unwrap().node;
    format!("db: {node}, its disk: {} on {lies}", disk.spec.pool)
}

fn into(node: &str, pool: Option<&str>) -> MigrateRequest {
    let pool = pool.map(|pool| Name::new(pool).unwrap());
    MigrateRequest { to: Name::new(node).ok(), pool, ..MigrateRequest::default() }
}

fn migrate(world: &mut World, body: &MigrateRequest) -> Result<Option<Uuid>> {
    world.verb("db", |request, vm| vm::migrate(request, vm, body))
}

fn stop(world: &mut World) {
    world.verb("db", |request, vm| vm::stop(request, vm, &StopRequest::default())).unwrap();
    world.run();
}

#[test]
fn a_disk_changes_its_node_with_the_vm_and_its_former_node_cleans_up() {
    for live in [true, false] {
        let mut world = world();
        if !live {
            stop(&mut world);
        }
        let task = migrate(&mut world, &into("n2", Some("fast"))).unwrap();
        world.settle();
        let migration = world.get::<Vm>("db").status.migration.unwrap();
        assert_eq!((migration.still, migration.step), (!live, MigrationStep::Prepare));
        assert_eq!(places(&world), "db: n1, its disk: default on n1");
        // Until nothing of it lies there any more.
        let kept = says(world.delete::<Pool>("fast", false));
        assert!(kept.contains("pool \"fast\" holds VM \"db\""), "{kept}");
        while world.get::<Vm>("db").status.left.is_empty() {
            assert!(super::agent::work(&mut world));
            world.settle();
        }
        assert_eq!(places(&world), "db: n2, its disk: fast on n2");
        let volume = world.get::<Volume>("db-root").meta.uid;
        let left = &world.get::<Vm>("db").status.left[0];
        let file = LeftFile { volume, pool: Name::new("default").unwrap() };
        assert_eq!((left.node.as_str(), &left.files[..]), ("n1", &[file][..]));
        world.run();
        assert_eq!(world.outcome(task), "succeeded");
        assert!(world.get::<Vm>("db").status.left.is_empty());
        for node in ["n1", "n2", "n3"] {
            assert_eq!(capacity::recount(&world.at(), node), [], "{node}");
        }
        assert!(world.at().indexed("pool", "default", "").is_empty(), "nothing lies there now");
    }
}

#[test]
fn a_pool_that_is_missing_or_full_is_named() {
    let mut world = world();
    say(&mut world, "default", "n3", Bytes::mib(100));
    let said = [
        migrate(&mut world, &into("n3", None)),
        migrate(&mut world, &into("n3", Some("fast"))),
        migrate(&mut world, &into("n3", Some("slow"))),
        migrate(&mut world, &into("n3", Some("nfs"))),
    ]
    .map(says);
    let cannot = "VM \"db\" cannot migrate to node \"n3\"";
    let hint = "choose the destination pool for its disks with `--pool`";
    let wanted = [
        format!(
            "conflict to: {cannot}: its pool \"default\" has no space for the VM's disks; {hint}"
        ),
        format!("conflict pool: {cannot}: it cannot access pool \"fast\"; {hint}"),
        "invalid pool: pool \"slow\" does not exist; see `novacron pool list`".to_owned(),
        "invalid pool: pool \"nfs\" is shared; disks migrate only into local pools".to_owned(),
    ];
    assert_eq!(said, wanted);
    world.create::<Vm>("web", json!({"run": "running"})).unwrap();
    world.run();
    let body = into("n2", Some("fast"));
    let said = says(world.verb("web", |request, vm| vm::migrate(request, vm, &body)));
    assert!(said.contains("VM \"web\" has no local disks to migrate"), "{said}");
}

#[test]
fn snapshots_go_ahead_of_a_guest_that_runs() {
    let mut world = world();
    world.create::<Snapshot>("db.before", json!({"vm": "db"})).unwrap();
    world.run();
    let task = migrate(&mut world, &into("n2", None)).unwrap();
    assert!(world.get::<Vm>("db").status.migration.unwrap().has_snapshots());
    world.run();
    assert_eq!(world.outcome(task), "succeeded");
    assert_eq!(places(&world), "db: n2, its disk: default on n2");
}

#[test]
fn of_a_snapshot_and_a_migration_that_are_asked_for_at_once_one_is_refused() {
    let mut world = world();
    let vm: Object<Vm> = world.get("db");
    let body = into("n2", None);
    let late = world.admit(|request| vm::migrate(request, &vm, &body)).unwrap();
    world.create::<Snapshot>("db.before", json!({"vm": "db"})).unwrap();
    assert!(world.commit(&late.txn).is_err(), "it would stay behind");
}

#[test]
fn disks_that_are_on_their_way_take_room() {
    let mut world = world();
    let disks = json!([{"name": "root", "size": 1 << 30}]);
    let large = json!({"run": "running", "memory": Bytes::gib(20), "disks": disks});
    world.create::<Vm>("large", large).unwrap();
    world.run();
    say(&mut world, "default", "n2", Bytes::mib(1500));
    let body = into("n2", None);
    let refused = |world: &mut World| {
        says(world.verb("large", |request, vm| vm::migrate(request, vm, &body)))
    };
    let said = refused(&mut world);
    assert!(said.contains("less than 20 GiB of memory left"), "{said}");
    migrate(&mut world, &body).unwrap();
    let said = refused(&mut world);
    assert!(said.contains("has no space for the VM's disks"), "{said}");
}

/// The cluster begins anew from what is known now.
fn recover(world: &mut World) {
    let txn = member::recover(&world.at(), world.now, "n2").unwrap();
    world.commit(&txn).unwrap();
}

#[test]
fn a_state_that_others_may_have_gone_on_from_has_no_disks_removed() {
    let mut world = world();
    let task = migrate(&mut world, &into("n2", None)).unwrap();
    world.settle();
    recover(&mut world);
    assert_eq!(world.get::<Vm>("db").status.migration, None);
    let said = world.outcome(task);
    assert!(said.starts_with("failed: the cluster was recovered"), "{said}");
    for node in ["n1", "n2", "n3"] {
        assert_eq!(capacity::recount(&world.at(), node), [], "{node}");
    }
    world.run();
    assert_eq!(places(&world), "db: n1, its disk: default on n1");

    migrate(&mut world, &into("n2", None)).unwrap();
    while world.get::<Vm>("db").status.left.is_empty() {
        assert!(super::agent::work(&mut world));
        world.settle();
    }
    recover(&mut world);
    let status = world.get::<Vm>("db").status;
    assert_eq!((status.migration, status.left), (None, Vec::new()));
}

#[test]
fn disks_get_more_time_the_more_they_hold() {
    let mut world = world();
    migrate(&mut world, &into("n2", None)).unwrap();
    let migration = world.get::<Vm>("db").status.migration.unwrap();
    assert_eq!(migration.deadline.0, 600 + 102, "for a GiB");
}

#[test]
fn a_drain_takes_disks_along_as_its_rehearsal_says() {
    let mut world = world();
    let rehearsal =
        maintenance::dry_run_drain(&world.at(), &world.get::<Node>("n1"), world.now).unwrap();
    assert_eq!(rehearsal.summary, "all VMs of node \"n1\" can leave it");
    let node = world.get::<Node>("n1");
    let drain = |request: &mut novacron_control::Request<'_>| {
        maintenance::drain(request, &node, &DrainRequest::default())
    };
    let task = world.ask(drain).unwrap();
    world.run_driven();
    assert_eq!(world.outcome(task), "succeeded");
    let there = rehearsal.vms[0].node.clone().unwrap();
    assert_eq!(places(&world), format!("db: {there}, its disk: default on {there}"));
    let vm: Object<Vm> = world.get("db");
    assert_eq!(vm.status.state, VmState::Running);
    assert!(world.list::<Task>().iter().all(|task| task.status.outcome.is_some()));
}
