//! VMs with replicated volumes: their node, their migrations and their failover reservation.

use novacron_control::Resource;
use novacron_control::compute::capacity;
use novacron_model::cluster::node::{HypervisorReport, NodeState};
use novacron_model::compute::vm::{Migration, MigrationStep, VmState};
use novacron_model::{Bytes, Node, Vm, Volume};
use serde_json::json;

use super::{
    VM_MEMORY, copies, move_secondary, name, placement, plan_volume, primary, replica_set,
    report_pool, set_current, stop_vm, with_pool, with_vm,
};
use crate::failover::{launch, node_and_epoch, set_health};
use crate::fixture::{World, error_text};
use crate::migrations::{migrate, to};

fn crash_guest(world: &mut World) {
    let mut runtime = world.get::<Vm>("web").status.runtime.unwrap();
    runtime.state = VmState::Failed;
    runtime.hardware = None;
    world.report(&world.key::<Vm>("web"), "runtime", &runtime);
}

fn host_after_planning(world: &mut World) -> String {
    world.run_planners();
    node_and_epoch(world, "web").0
}

fn change_migration(world: &mut World, change: impl FnOnce(&mut Migration)) {
    let mut migration = world.get::<Vm>("web").status.migration.unwrap();
    change(&mut migration);
    world.report(&world.key::<Vm>("web"), "migration", &migration);
}

fn allocated_memory(world: &World, node: &str) -> Bytes {
    capacity::allocated(&world.snapshot(), node).memory
}

fn warning(world: &World) -> Option<String> {
    let mut vm = world.get::<Vm>("web");
    Vm::complete(&world.snapshot(), &mut vm);
    vm.status.warning
}

#[test]
fn a_xen_vm_cannot_use_a_replicated_volume() {
    let mut world = with_pool();
    let mut report = world.get::<Node>("a").status.report.unwrap();
    let qemu = report.hypervisors.remove(0);
    report.hypervisors.push(HypervisorReport { driver: "xen".into(), ..qemu });
    world.report(&world.key::<Node>("a"), "report", &report);

    let disk = json!({"name": "root", "size": Bytes::gib(1), "pool": "mirror"});
    let error = error_text(world.create::<Vm>("web", json!({"driver": "xen", "disks": [disk]})));
    assert!(error.contains("cannot use the replicated volume"), "{error}");
}

#[test]
fn the_secondary_copies_of_a_vm_move_together() {
    let mut world = with_pool();
    let disks =
        ["root", "data"].map(|disk| json!({"name": disk, "size": 1 << 30, "pool": "mirror"}));
    launch(&mut world, "web", &json!({"disks": disks}));

    move_secondary(&mut world, "c");
    assert_eq!(world.get::<Volume>("web-data").status.secondary(), Some(&name("c")));
}

#[test]
fn a_vm_leaves_a_stale_copy_only_when_it_waits_to_start() {
    let mut world = with_vm("none");
    set_current(&mut world, &["b"]);
    assert_eq!(host_after_planning(&mut world), "a");

    let mut stopped = world.fork();
    stop_vm(&mut stopped);
    assert_eq!(host_after_planning(&mut stopped), "a");

    crash_guest(&mut world);
    assert_eq!(host_after_planning(&mut world), "b");
    assert_eq!(primary(&world), "b");
}

#[test]
fn a_vm_that_waits_to_start_leaves_a_node_whose_pool_has_failed() {
    let mut world = with_vm("none");
    crash_guest(&mut world);
    assert_eq!(host_after_planning(&mut world), "a");

    report_pool(&mut world, "a", Some("no volume group"));
    assert_eq!(host_after_planning(&mut world), "b");
}

#[test]
fn a_vm_without_ha_stays_with_a_stale_copy_on_a_lost_node() {
    let mut world = with_vm("none");
    crash_guest(&mut world);
    set_current(&mut world, &["b"]);
    set_health(&mut world, "a", NodeState::Lost);

    assert_eq!(host_after_planning(&mut world), "a");
}

#[test]
fn a_second_primary_is_allowed_only_while_a_live_migration_is_in_progress() {
    let mut world = with_vm("none");
    let generation = replica_set(&world).generation;
    migrate(&mut world, &to("b")).unwrap();

    let mut offline = world.fork();
    change_migration(&mut offline, |migration| migration.still = true);
    assert!(!plan_volume(&mut offline));

    plan_volume(&mut world);
    assert_eq!(placement(&world).migration_target, Some(name("b")));
    assert_eq!(replica_set(&world).generation, generation + 1);

    change_migration(&mut world, |migration| migration.step = MigrationStep::Undo);
    plan_volume(&mut world);
    assert_eq!(placement(&world).migration_target, None);
    assert_eq!(replica_set(&world).generation, generation + 1);
}

#[test]
fn the_target_of_a_migration_gets_a_copy_only_during_the_preparation() {
    let mut world = with_vm("none");
    migrate(&mut world, &to("c")).unwrap();

    let mut aborted = world.fork();
    change_migration(&mut aborted, |migration| migration.step = MigrationStep::Undo);
    assert!(!plan_volume(&mut aborted));

    // The first pass allows the second primary.
    plan_volume(&mut world);
    plan_volume(&mut world);
    assert_eq!(copies(&world), "on a c, current a, removing b, unconfirmed");
}

#[test]
fn the_failover_reservation_follows_the_secondary_until_the_vm_gives_up_ha() {
    let mut world = with_vm("restart");
    assert_eq!(allocated_memory(&world, "b"), VM_MEMORY);

    move_secondary(&mut world, "c");
    world.run_planners();
    assert_eq!(allocated_memory(&world, "b"), Bytes(0));
    assert_eq!(allocated_memory(&world, "c"), VM_MEMORY);

    world.set::<Vm>("web", &json!({"ha": "none"})).unwrap();
    world.run_planners();
    assert_eq!(allocated_memory(&world, "c"), Bytes(0));
    assert_eq!(world.get::<Vm>("web").status.failover_reservation, None);
}

#[test]
fn a_vm_that_does_not_fit_on_its_new_peer_loses_its_reservation_and_has_a_warning() {
    let mut world = with_vm("restart");
    world.add_node("d", 8, Bytes::gib(2));
    report_pool(&mut world, "d", None);

    move_secondary(&mut world, "d");
    set_current(&mut world, &["a", "d"]);
    world.run_planners();

    assert_eq!(allocated_memory(&world, "b"), Bytes(0));
    assert!(warning(&world).unwrap().contains("too little free CPU or memory"));
}

#[test]
fn only_a_running_ha_vm_warns_of_a_stale_copy() {
    let mut world = with_vm("restart");
    assert_eq!(warning(&world), None);

    set_current(&mut world, &["a"]);
    assert!(warning(&world).unwrap().contains("cannot fail over"));

    stop_vm(&mut world);
    assert_eq!(warning(&world), None);

    let mut without_ha = with_vm("none");
    set_current(&mut without_ha, &["a"]);
    assert_eq!(warning(&without_ha), None);
}
