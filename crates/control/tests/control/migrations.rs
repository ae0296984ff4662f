//! Migration: admission, steps, rollback and post-copy.

use expect_test::expect;
use novacron_control::compute::{capacity, vm};
use novacron_control::{Admitted, Request, task};
use novacron_model::compute::vm::migration::{ARRIVAL, DEPARTURE, MigrationRates, SWITCH};
use novacron_model::compute::vm::{MigrationMode, MigrationSide, MigrationStep, SideState};
use novacron_model::request::{MigrateRequest, StopRequest};
use novacron_model::{Bytes, Error, Group, Name, Object, Result, Seconds, Task, Vm, key};
use novacron_store::{Key, Txn};
use serde_json::json;
use uuid::Uuid;

use super::fixture::{World, error_text};

/// A VM on n1, and two nodes with free capacity.
pub fn running() -> World {
    let mut world = World::new(&[("n1", 8, 33), ("n2", 8, 17), ("n3", 8, 9)]);
    world.create::<Vm>("web", json!({"run": "running", "memory": Bytes::gib(4)})).unwrap();
    world.run();
    assert_eq!(node(&world), "n1");
    world
}

fn node(world: &World) -> String {
    world.get::<Vm>("web").status.placement.unwrap().node.unwrap().to_string()
}

pub fn to(node: &str) -> MigrateRequest {
    MigrateRequest { to: Name::new(node).ok(), ..MigrateRequest::default() }
}

pub fn migrate(world: &mut World, body: &MigrateRequest) -> Result<Option<Uuid>> {
    world.vm_action("web", |request, vm| vm::migrate(request, vm, body))
}

fn step(world: &World) -> Option<MigrationStep> {
    world.get::<Vm>("web").status.migration.map(|migration| migration.step)
}

/// Reports the state of one side, then runs the planners.
fn report_side(world: &mut World, side: &str, state: SideState, error: Option<Error>) {
    let task = world.get::<Vm>("web").status.migration.unwrap().task;
    let report = MigrationSide { task, state, error, passage: None, pace: None };
    world.report(&world.key::<Vm>("web"), side, &report);
    world.run_planners();
}

pub fn report_both(world: &mut World, state: SideState) {
    report_side(world, DEPARTURE, state, None);
    report_side(world, ARRIVAL, state, None);
}

fn check_counters(world: &World) {
    for node in ["n1", "n2", "n3"] {
        assert_eq!(capacity::recount(&world.snapshot(), node), [], "{node}");
    }
}

#[test]
fn migration_reserves_the_target_and_advances_step_by_step() {
    let mut world = running();
    let task = migrate(&mut world, &MigrateRequest::default()).unwrap();
    world.run_planners();
    assert_eq!(step(&world), Some(MigrationStep::Prepare));
    assert_eq!(
        capacity::allocated(&world.snapshot(), "n2").memory,
        Bytes::gib(4),
        "reserved in advance"
    );
    check_counters(&world);
    report_side(&mut world, DEPARTURE, SideState::Ready, None);
    assert_eq!(step(&world), Some(MigrationStep::Prepare), "the target is not ready yet");
    report_side(&mut world, ARRIVAL, SideState::Ready, None);
    assert_eq!(step(&world), Some(MigrationStep::Copy));
    report_side(&mut world, DEPARTURE, SideState::Done, None);
    assert_eq!((node(&world), step(&world)), ("n1".into(), Some(MigrationStep::Copy)));
    let epoch = world.get::<Vm>("web").status.placement.unwrap().epoch;
    report_side(&mut world, ARRIVAL, SideState::Done, None);
    assert_eq!(node(&world), "n2");
    assert_eq!(world.get::<Vm>("web").status.placement.unwrap().epoch, epoch + 1);
    check_counters(&world);
    world.run();
    assert_eq!(world.outcome(task), "succeeded");
    assert_eq!(step(&world), None);
    assert_eq!(world.get::<Vm>("web").status.left, [], "n1 has cleaned up");
    expect![[r#"
        vm web running on n2
        cpu/n2 = 2000
        memory/n2 = 4294967296
        vms/n2 = 1
    "#]]
    .assert_eq(&world.summary());
}

#[test]
fn migration_fails_if_a_group_member_takes_the_target_first() {
    let mut world = running();
    world.create::<Group>("apart", json!({"policy": "anti_affinity"})).unwrap();
    world.set::<Vm>("web", &json!({"groups": ["apart"]})).unwrap();
    world.run();
    let task = migrate(&mut world, &to("n2")).unwrap();
    world.run_planners();
    report_both(&mut world, SideState::Ready);
    world.create::<Vm>("db", json!({"groups": ["apart"], "memory": Bytes::gib(10)})).unwrap();
    world.run_planners();
    report_both(&mut world, SideState::Done);
    world.run();
    assert_eq!(node(&world), "n1");
    assert!(world.outcome(task).contains("its anti-affinity group"), "{}", world.outcome(task));
    check_counters(&world);
}

/// The switch transaction prepared for the target.
fn prepared(world: &World) -> Txn {
    let key = key::section(&world.key::<Vm>("web"), SWITCH);
    serde_json::from_str(world.snapshot().get(&key).unwrap().value.get()).unwrap()
}

#[test]
fn prepared_switch_is_valid_only_for_its_step() {
    let mut world = running();
    migrate(&mut world, &to("n3")).unwrap();
    world.run_planners();
    report_both(&mut world, SideState::Ready);
    let switch = prepared(&world);
    let task = world.get::<Vm>("web").status.migration.unwrap().task;
    world.submit(|request| cancel(request, task)).unwrap();
    world.run_planners();
    assert_eq!(step(&world), Some(MigrationStep::Undo));
    assert!(world.commit(&switch).is_err(), "the rollback invalidates the switch");
    world.run();
    assert_eq!((node(&world), world.outcome(Some(task))), ("n1".into(), "cancelled".into()));
    check_counters(&world);

    migrate(&mut world, &to("n3")).unwrap();
    world.run_planners();
    report_both(&mut world, SideState::Ready);
    let switch = prepared(&world);
    world.commit(&switch).unwrap();
    assert_eq!((node(&world), step(&world)), ("n3".into(), Some(MigrationStep::Resume)));
    let task = world.get::<Vm>("web").status.migration.unwrap().task;
    expect!["conflict the migration cannot be cancelled any more"]
        .assert_eq(&error_text(world.submit(|request| cancel(request, task))));
    check_counters(&world);
    world.run();
    assert_eq!(world.outcome(Some(task)), "succeeded");
}

fn cancel(request: &mut Request<'_>, task: Uuid) -> Result<Admitted> {
    let scope = request.project.map(|project| project.meta.uid);
    let found = novacron_store::object::expect(request.state, scope, &task.to_string())?;
    task::cancel(request, &found)
}

#[test]
fn rollback_runs_on_the_target_then_on_the_source() {
    let mut world = running();
    let task = migrate(&mut world, &to("n2")).unwrap();
    world.run_planners();
    report_both(&mut world, SideState::Ready);
    report_side(
        &mut world,
        DEPARTURE,
        SideState::Ready,
        Some(Error::unavailable("connection lost")),
    );
    assert_eq!(step(&world), Some(MigrationStep::Undo));
    report_side(&mut world, DEPARTURE, SideState::Back, None);
    assert_eq!(step(&world), Some(MigrationStep::Undo), "the target may still have the guest");
    report_side(&mut world, ARRIVAL, SideState::Back, None);
    assert_eq!((step(&world), node(&world)), (None, "n1".into()));
    assert_eq!(world.outcome(task), "failed: connection lost");
    check_counters(&world);
}

#[test]
fn rollback_does_not_wait_for_failed_cleanup() {
    let mut world = running();
    let task = migrate(&mut world, &to("n2")).unwrap();
    world.run_planners();
    report_side(
        &mut world,
        DEPARTURE,
        SideState::Ready,
        Some(Error::unavailable("connection lost")),
    );
    report_side(
        &mut world,
        ARRIVAL,
        SideState::Back,
        Some(Error::unavailable("a disk is read-only")),
    );
    assert_eq!(step(&world), Some(MigrationStep::Release));
    report_side(&mut world, DEPARTURE, SideState::Back, None);
    assert_eq!((step(&world), world.outcome(task)), (None, "failed: connection lost".into()));
    assert_eq!(world.get::<Vm>("web").status.left[0].node.as_str(), "n2", "it cleans up later");
}

/// Reports both sides as ready, with the source's memory (MiB), dirty rate and bandwidth (MiB/s).
fn report_measurements(world: &mut World, [memory, changes, line]: [u64; 3]) {
    let [memory, changes, line] = [memory, changes, line].map(Bytes::mib);
    let task = world.get::<Vm>("web").status.migration.unwrap().task;
    let (pace, state) =
        (Some(MigrationRates { memory, changes, line, disks: Bytes(0) }), SideState::Ready);
    let report = MigrationSide { task, state, error: None, passage: None, pace };
    world.report(&world.key::<Vm>("web"), DEPARTURE, &report);
    report_side(world, ARRIVAL, SideState::Ready, None);
}

#[test]
fn unreachable_limits_fail_before_the_copy() {
    let mut world = running();
    let body = MigrateRequest { deadline: Some(Seconds(60)), ..to("n2") };
    let task = migrate(&mut world, &body).unwrap();
    world.run_planners();
    report_measurements(&mut world, [4000, 100, 50]);
    assert_eq!(step(&world), Some(MigrationStep::Undo));
    world.run();
    assert_eq!(node(&world), "n1");
    let measurements = "memory 3.9 GiB, dirty rate 100 MiB/s, bandwidth 50 MiB/s";
    let reason = "it would take 688 s, with only 60 s left";
    let message = format!(
        "failed: the guest cannot migrate to node \"n2\" within its limits: {reason} \
         ({measurements})"
    );
    assert_eq!(world.outcome(task), message);
    let report = world.get::<Task>(&task.unwrap().to_string()).status.migration.unwrap();
    assert!(report.forecast.unwrap().total_ms > 60_000 && report.measured.is_none(), "{report:?}");
    check_counters(&world);

    migrate(&mut world, &body).unwrap();
    world.run_planners();
    report_measurements(&mut world, [500, 10, 50]);
    let migration = world.get::<Vm>("web").status.migration.unwrap();
    assert_eq!((migration.step, migration.calm), (MigrationStep::Copy, true));
    let report = world.get::<Task>(&migration.task.to_string()).status.migration.unwrap();
    assert_eq!(report.forecast, migration.forecast, "the task records the forecast");
}

#[test]
fn migration_fails_at_its_deadline() {
    let mut world = running();
    let body = MigrateRequest { deadline: Some(Seconds(30)), ..to("n2") };
    let task = migrate(&mut world, &body).unwrap();
    world.run_planners();
    let object_key = Key::from(world.key::<Vm>("web"));
    let wake =
        novacron_control::plan_object(&world.snapshot(), &object_key, world.now).wake.unwrap();
    assert_eq!(wake, world.now.plus(Seconds(30)));
    world.advance_clock(30);
    world.run();
    assert_eq!(world.outcome(task), "failed: the guest did not arrive on node \"n2\" within 30 s");
}

#[test]
fn migrating_vm_rejects_other_requests() {
    let mut world = running();
    let before = world.get::<Vm>("web");
    migrate(&mut world, &to("n2")).unwrap();
    let message = error_text(world.vm_action("web", vm::pause));
    let task = world.get::<Vm>("web").status.migration.unwrap().task;
    let prefix = "conflict VM \"web\" is migrating to node \"n2\"; \
               wait for the migration to finish, or run ";
    assert_eq!(message, format!("{prefix}`novacron task cancel {task}`"));
    let stop =
        |request: &mut Request<'_>, vm: &Object<Vm>| vm::stop(request, vm, &StopRequest::default());
    assert!(error_text(world.vm_action("web", stop)).starts_with(prefix));
    assert!(error_text(migrate(&mut world, &to("n3"))).starts_with(prefix));
    assert!(error_text(world.set::<Vm>("web", &json!({"cpus": 4}))).starts_with(prefix));
    assert!(error_text(world.delete::<Vm>("web", true)).starts_with(prefix));
    // A request admitted on the older VM is rejected at commit.
    let late = world.submit(|request| stop(request, &before));
    assert!(error_text(late).starts_with("precondition_failed"));
}

#[test]
fn rejected_migration_explains_why() {
    let mut world = running();
    world
        .create::<Vm>("disk", json!({"run": "running", "disks": [{"name": "a", "size": 1 << 30}]}))
        .unwrap();
    world.run();
    let mut refused = |vm: &str, body: &MigrateRequest| {
        error_text(world.vm_action(vm, |request, vm| vm::migrate(request, vm, body)))
    };
    let message = [
        refused("web", &to("n9")),
        refused("web", &to("n1")),
        refused("disk", &to("n3")),
        refused("disk", &MigrateRequest::default()),
        refused("web", &MigrateRequest { max_downtime_ms: Some(0), ..to("n2") }),
    ];
    let hint = "; choose the destination pool for its disks (CLI: `--pool`)";
    let no_pool = "it cannot access pool \"default\"";
    let same_node = "it is there already";
    let fits = format!("no node fits: n1: {no_pool}; n2: {same_node}; n3: {no_pool}");
    let wanted = [
        "not_found to: node \"n9\" does not exist".to_owned(),
        format!("conflict to: VM \"web\" cannot migrate to node \"n1\": {same_node}"),
        format!("conflict to: VM \"disk\" cannot migrate to node \"n3\": {no_pool}{hint}"),
        format!("conflict VM \"disk\" cannot migrate: {fits}"),
        "invalid max_downtime_ms: the downtime limit must be between 1 and 60000 ms".to_owned(),
    ];
    assert_eq!(message, wanted);
    world.create::<Vm>("large", json!({"memory": Bytes::gib(14)})).unwrap();
    world.run();
    let message =
        error_text(world.vm_action("large", |request, vm| vm::migrate(request, vm, &to("n3"))));
    expect![[
        r#"conflict to: VM "large" cannot migrate to node "n3": it has less than 14 GiB of memory left"#
    ]]
    .assert_eq(&message);
}

#[test]
fn stopped_vm_moves_immediately() {
    let mut world = running();
    world.vm_action("web", |request, vm| vm::stop(request, vm, &StopRequest::default())).unwrap();
    world.run();
    let task = migrate(&mut world, &to("n3")).unwrap();
    assert_eq!(node(&world), "n3");
    assert_eq!(world.get::<Vm>("web").status.left[0].node.as_str(), "n1");
    let message = error_text(migrate(&mut world, &to("n1")));
    assert!(message.contains("it has not finished cleaning up after this VM"), "{message}");
    world.run();
    assert_eq!(world.outcome(task), "succeeded");
    check_counters(&world);
    let started = world.vm_action("web", vm::start).unwrap();
    world.run();
    assert_eq!((world.outcome(started), node(&world)), ("succeeded".into(), "n3".into()));
}

#[test]
fn least_risky_method_within_the_limits_is_chosen() {
    let chosen = |mode, pace| {
        let mut world = running();
        let body = MigrateRequest { deadline: Some(Seconds(200)), mode, ..to("n2") };
        migrate(&mut world, &body).unwrap();
        report_measurements(&mut world, pace);
        let migration = world.get::<Vm>("web").status.migration.unwrap();
        let method = migration.method;
        migration.failure.is_none().then_some((
            method.post_copy,
            method.channels,
            method.compressed,
        ))
    };
    let (calm, busy) = ([4000, 10, 50], [4000, 100, 50]);
    assert_eq!(chosen(None, [4000, 10, 1000]), Some((false, 1, false)));
    assert_eq!(chosen(None, calm), Some((false, 1, true)), "the link is slow");
    assert_eq!(chosen(None, busy), Some((true, 0, false)));
    assert_eq!(chosen(Some(MigrationMode::PreCopy), busy), None);
    assert_eq!(chosen(Some(MigrationMode::PostCopy), calm), Some((true, 0, false)));
}

/// At step `post_copy`.
fn in_post_copy() -> (World, Option<Uuid>) {
    let mut world = running();
    let body = MigrateRequest { mode: Some(MigrationMode::PostCopy), ..to("n2") };
    let task = migrate(&mut world, &body).unwrap();
    report_both(&mut world, SideState::Ready);
    report_side(&mut world, DEPARTURE, SideState::Behind, None);
    assert_eq!(step(&world), Some(MigrationStep::PostCopy));
    (world, task)
}

#[test]
fn post_copy_ignores_cancel_and_deadline_until_memory_is_complete() {
    let (mut world, task) = in_post_copy();
    let running = world.task(task);
    let message = error_text(world.submit(|request| task::cancel(request, &running)));
    assert!(message.contains("cannot be cancelled any more"), "{message}");
    world.advance_clock(3600);
    world.run();
    assert_eq!((node(&world), step(&world)), ("n2".into(), Some(MigrationStep::Resume)));
    report_side(&mut world, ARRIVAL, SideState::Whole, None);
    assert_eq!(world.outcome(task), "succeeded");
    check_counters(&world);
}

#[test]
fn failed_post_copy_restarts_the_guest_in_a_new_epoch() {
    for switched in [false, true] {
        let (mut world, task) = in_post_copy();
        let epoch = |world: &World| world.get::<Vm>("web").status.placement.unwrap().epoch;
        let error = Some(Error::conflict("the guest has ended"));
        if switched {
            report_both(&mut world, SideState::Done);
        }
        let before = (node(&world), epoch(&world));
        report_side(&mut world, ARRIVAL, SideState::Ready, error.clone());
        if !switched {
            report_side(&mut world, ARRIVAL, SideState::Back, None);
            report_side(&mut world, DEPARTURE, SideState::Back, error);
        }
        assert_eq!((node(&world), epoch(&world) - 1), before);
        assert!(world.outcome(task).ends_with("restarts from its disks"));
        check_counters(&world);
    }
}

fn install_qemu(world: &mut World, node: &str, version: &str) {
    let mut report = world.get::<novacron_model::Node>(node).status.report.unwrap();
    let driver = &mut report.hypervisors[0];
    "qemu".clone_into(&mut driver.driver);
    version.clone_into(&mut driver.version);
    driver.machine_types = vec!["pc-q35-10.0".to_owned()];
    world.report(&world.key::<novacron_model::Node>(node), "report", &report);
}

/// A guest with a SATA disk on n1, whose QEMU has this version. That of n2 hangs on TRIM.
fn trimming_guest(version: &str) -> World {
    let mut world = World::new(&[("n1", 8, 33), ("n2", 8, 17)]);
    for node in ["n1", "n2"] {
        super::storage_migration::report_pool(&mut world, "default", node, Bytes::gib(100));
    }

    let disk = json!({"name": "root", "size": "1GiB"});
    world
        .create::<Vm>("web", json!({"run": "running", "preset": "windows", "disks": [disk]}))
        .unwrap();
    world.run();
    install_qemu(&mut world, "n1", version);
    install_qemu(&mut world, "n2", "10.0.2");
    world
}

#[test]
fn a_guest_that_trims_moves_to_a_qemu_that_hangs_on_it_only_on_request() {
    let mut world = trimming_guest("10.0.13");
    for body in [MigrateRequest::default(), to("n2")] {
        let refused = error_text(migrate(&mut world, &body));
        assert!(refused.contains("sata-trim-deadlock"), "{refused}");
    }
    migrate(&mut world, &MigrateRequest { allow_qemu_defects: true, ..to("n2") }).unwrap();
}

#[test]
fn a_guest_that_is_exposed_already_or_cannot_trim_moves_to_any_qemu() {
    migrate(&mut trimming_guest("10.0.2"), &to("n2")).unwrap();

    let mut world = trimming_guest("10.0.13");
    let mut runtime = world.get::<Vm>("web").status.runtime.unwrap();
    let platform = json!({
        "machine_type": "pc-q35-10.0", "pvpanic_pci": true, "disabled_features": ["sata_trim"],
    });
    runtime.hardware.as_mut().unwrap().platform = serde_json::from_value(platform).unwrap();
    world.report(&world.key::<Vm>("web"), "runtime", &runtime);
    migrate(&mut world, &to("n2")).unwrap();
}
