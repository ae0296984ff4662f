//! Storage migration of node-local disks.

use novacron_control::cluster::{maintenance, member};
use novacron_control::compute::{capacity, vm};
use novacron_model::compute::vm::{LeftoverFile, MigrationStep, VmState};
use novacron_model::request::{DrainRequest, MigrateRequest, StopRequest};
use novacron_model::storage::pool::{PoolNode, PoolUsage};
use novacron_model::{Bytes, Name, Node, Object, Pool, Result, Snapshot, Task, Vm, Volume};
use serde_json::json;
use uuid::Uuid;

use super::fixture::{World, error_text};

/// VM `db` with a disk of 1 GiB on n1, and two nodes with free capacity. Pool `fast` is on n1 and
/// n2.
fn world() -> World {
    let mut world = World::new(&[("n1", 8, 33), ("n2", 8, 17), ("n3", 8, 9)]);
    world.create::<Pool>("fast", json!({"path": "/srv/fast"})).unwrap();
    world.create::<Pool>("nfs", json!({"path": "/srv/nfs", "shared": true})).unwrap();
    for node in ["n1", "n2", "n3"] {
        report_pool(&mut world, "default", node, Bytes::gib(100));
    }
    for node in ["n1", "n2"] {
        report_pool(&mut world, "fast", node, Bytes::gib(100));
    }
    let disks = json!([{"name": "root", "size": 1 << 30}]);
    world.create::<Vm>("db", json!({"run": "running", "disks": disks})).unwrap();
    world.run();
    assert_eq!(places(&world), "db: n1, its disk: default on n1");
    world
}

pub fn report_pool(world: &mut World, pool: &str, node: &str, free: Bytes) {
    let usage = PoolUsage { total: Bytes::gib(200), free, ..PoolUsage::default() };
    let report = PoolNode { node: Name::new(node).unwrap(), usage };
    world.report(&world.key::<Pool>(pool), &format!("nodes/{node}"), &report);
}

fn places(world: &World) -> String {
    let node = world.get::<Vm>("db").status.placement.unwrap().node.unwrap();
    let disk = world.get::<Volume>("db-root");
    let disk_node = disk.status.location.unwrap().node;
    format!("db: {node}, its disk: {} on {disk_node}", disk.spec.pool)
}

fn into(node: &str, pool: Option<&str>) -> MigrateRequest {
    let pool = pool.map(|pool| Name::new(pool).unwrap());
    MigrateRequest { to: Name::new(node).ok(), pool, ..MigrateRequest::default() }
}

fn migrate(world: &mut World, body: &MigrateRequest) -> Result<Option<Uuid>> {
    world.vm_action("db", |request, vm| vm::migrate(request, vm, body))
}

fn stop(world: &mut World) {
    world.vm_action("db", |request, vm| vm::stop(request, vm, &StopRequest::default())).unwrap();
    world.run();
}

#[test]
fn disk_moves_with_the_vm_and_the_source_cleans_up() {
    for live in [true, false] {
        let mut world = world();
        if !live {
            stop(&mut world);
        }
        let task = migrate(&mut world, &into("n2", Some("fast"))).unwrap();
        world.run_planners();
        let migration = world.get::<Vm>("db").status.migration.unwrap();
        assert_eq!((migration.still, migration.step), (!live, MigrationStep::Prepare));
        assert_eq!(places(&world), "db: n1, its disk: default on n1");
        // The destination pool cannot be deleted during the migration.
        let kept = error_text(world.delete::<Pool>("fast", false));
        assert!(kept.contains("pool \"fast\" holds VM \"db\""), "{kept}");
        while world.get::<Vm>("db").status.left.is_empty() {
            assert!(super::agent::work(&mut world));
            world.run_planners();
        }
        assert_eq!(places(&world), "db: n2, its disk: fast on n2");
        let volume = world.get::<Volume>("db-root").meta.uid;
        let left = &world.get::<Vm>("db").status.left[0];
        let file = LeftoverFile { volume, pool: Name::new("default").unwrap() };
        assert_eq!((left.node.as_str(), &left.files[..]), ("n1", &[file][..]));
        world.run();
        assert_eq!(world.outcome(task), "succeeded");
        assert!(world.get::<Vm>("db").status.left.is_empty());
        for node in ["n1", "n2", "n3"] {
            assert_eq!(capacity::recount(&world.snapshot(), node), [], "{node}");
        }
        assert!(world.snapshot().indexed("pool", "default", "").is_empty(), "the pool is empty");
    }
}

#[test]
fn missing_or_full_pool_is_reported() {
    let mut world = world();
    report_pool(&mut world, "default", "n3", Bytes::mib(100));
    let message = [
        migrate(&mut world, &into("n3", None)),
        migrate(&mut world, &into("n3", Some("fast"))),
        migrate(&mut world, &into("n3", Some("slow"))),
        migrate(&mut world, &into("n3", Some("nfs"))),
    ]
    .map(error_text);
    let cannot = "VM \"db\" cannot migrate to node \"n3\"";
    let hint = "choose the destination pool for its disks (CLI: `--pool`)";
    let wanted = [
        format!(
            "conflict to: {cannot}: its pool \"default\" has no space for the VM's disks; {hint}"
        ),
        format!("conflict pool: {cannot}: it cannot access pool \"fast\"; {hint}"),
        "invalid pool: pool \"slow\" does not exist; see `novacron pool list`".to_owned(),
        "invalid pool: pool \"nfs\" is shared; disks migrate only into local pools".to_owned(),
    ];
    assert_eq!(message, wanted);
    world.create::<Vm>("web", json!({"run": "running"})).unwrap();
    world.run();
    let body = into("n2", Some("fast"));
    let message = error_text(world.vm_action("web", |request, vm| vm::migrate(request, vm, &body)));
    assert!(message.contains("VM \"web\" has no local disks to migrate"), "{message}");
}

#[test]
fn snapshots_are_copied_in_a_live_migration() {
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
fn concurrent_snapshot_and_migration_conflict() {
    let mut world = world();
    let vm: Object<Vm> = world.get("db");
    let body = into("n2", None);
    let late = world.admit(|request| vm::migrate(request, &vm, &body)).unwrap();
    world.create::<Snapshot>("db.before", json!({"vm": "db"})).unwrap();
    assert!(world.commit(&late.txn).is_err(), "the snapshot would not be copied");
}

#[test]
fn incoming_disks_count_against_free_space() {
    let mut world = world();
    let disks = json!([{"name": "root", "size": 1 << 30}]);
    let large = json!({"run": "running", "memory": Bytes::gib(20), "disks": disks});
    world.create::<Vm>("large", large).unwrap();
    world.run();
    report_pool(&mut world, "default", "n2", Bytes::mib(1500));
    let body = into("n2", None);
    let refused = |world: &mut World| {
        error_text(world.vm_action("large", |request, vm| vm::migrate(request, vm, &body)))
    };
    let message = refused(&mut world);
    assert!(message.contains("less than 20 GiB of memory left"), "{message}");
    migrate(&mut world, &body).unwrap();
    let message = refused(&mut world);
    assert!(message.contains("has no space for the VM's disks"), "{message}");
}

/// Recovers the cluster from the current state.
fn recover(world: &mut World) {
    let txn = member::recover(&world.snapshot(), world.now, "n2").unwrap();
    world.commit(&txn).unwrap();
}

#[test]
fn recovery_aborts_migrations_without_deleting_disks() {
    let mut world = world();
    let task = migrate(&mut world, &into("n2", None)).unwrap();
    world.run_planners();
    recover(&mut world);
    assert_eq!(world.get::<Vm>("db").status.migration, None);
    let message = world.outcome(task);
    assert!(message.starts_with("failed: the cluster was recovered"), "{message}");
    for node in ["n1", "n2", "n3"] {
        assert_eq!(capacity::recount(&world.snapshot(), node), [], "{node}");
    }
    world.run();
    assert_eq!(places(&world), "db: n1, its disk: default on n1");

    migrate(&mut world, &into("n2", None)).unwrap();
    while world.get::<Vm>("db").status.left.is_empty() {
        assert!(super::agent::work(&mut world));
        world.run_planners();
    }
    recover(&mut world);
    let status = world.get::<Vm>("db").status;
    assert_eq!((status.migration, status.left), (None, Vec::new()));
}

#[test]
fn default_deadline_grows_with_disk_size() {
    let mut world = world();
    migrate(&mut world, &into("n2", None)).unwrap();
    let migration = world.get::<Vm>("db").status.migration.unwrap();
    assert_eq!(migration.deadline.0, 600 + 102, "for a GiB");
}

#[test]
fn drain_migrates_disks_as_its_dry_run_predicts() {
    let mut world = world();
    let dry_run =
        maintenance::dry_run_drain(&world.snapshot(), &world.get::<Node>("n1"), world.now).unwrap();
    assert_eq!(dry_run.summary, "all VMs of node \"n1\" can leave it");
    let node = world.get::<Node>("n1");
    let drain = |request: &mut novacron_control::Request<'_>| {
        maintenance::drain(request, &node, &DrainRequest::default())
    };
    let task = world.submit(drain).unwrap();
    world.run_event_driven();
    assert_eq!(world.outcome(task), "succeeded");
    let target = dry_run.vms[0].node.clone().unwrap();
    assert_eq!(places(&world), format!("db: {target}, its disk: default on {target}"));
    let vm: Object<Vm> = world.get("db");
    assert_eq!(vm.status.state, VmState::Running);
    assert!(world.list::<Task>().iter().all(|task| task.status.outcome.is_some()));
}

#[test]
fn a_new_vm_avoids_the_nodes_on_which_its_local_pool_has_failed() {
    for (failed, working) in [("n1", "n2"), ("n2", "n1")] {
        let mut world = world();
        let error = Some("it is not mounted".to_owned());
        let usage = PoolUsage { error, ..PoolUsage::default() };
        let report = PoolNode { node: Name::new(failed).unwrap(), usage };
        world.report(&world.key::<Pool>("fast"), &format!("nodes/{failed}"), &report);

        let disks = json!([{"name": "root", "size": 1 << 30, "pool": "fast"}]);
        world.create::<Vm>("web", json!({"disks": disks})).unwrap();
        world.run();
        assert_eq!(
            world.get::<Vm>("web").status.placement.unwrap().node.unwrap().as_str(),
            working
        );
    }
}
