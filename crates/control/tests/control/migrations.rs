//! VMs go to other nodes: who may, where to, step by step, and back.

use expect_test::expect;
use novacron_control::compute::{capacity, vm};
use novacron_control::{Admitted, Request, task};
use novacron_model::compute::vm::migration::{ARRIVAL, DEPARTURE, Pace, SWITCH};
use novacron_model::compute::vm::{MigrationMode, MigrationSide, MigrationStep, SideState};
use novacron_model::request::{MigrateRequest, StopRequest};
use novacron_model::{Bytes, Error, Group, Name, Object, Result, Seconds, Task, Vm, key};
use novacron_store::{Key, Txn};
use serde_json::json;
use uuid::Uuid;

use super::fixture::{World, says};

/// A VM on n1, and two nodes with room.
fn running() -> World {
    let mut world = World::new(&[("n1", 8, 33), ("n2", 8, 17), ("n3", 8, 9)]);
    world.create::<Vm>("web", json!({"run": "running", "memory": Bytes::gib(4)})).unwrap();
    world.run();
    assert_eq!(node(&world), "n1");
    world
}

fn node(world: &World) -> String {
    world.get::<Vm>("web").status.placement.unwrap().node.unwrap().to_string()
}

fn to(node: &str) -> MigrateRequest {
    MigrateRequest { to: Name::new(node).ok(), ..MigrateRequest::default() }
}

fn migrate(world: &mut World, body: &MigrateRequest) -> Result<Option<Uuid>> {
    world.verb("web", |request, vm| vm::migrate(request, vm, body))
}

fn step(world: &World) -> Option<MigrationStep> {
    world.get::<Vm>("web").status.migration.map(|migration| migration.step)
}

/// What a node says of its side, after which planners look.
fn tell(world: &mut World, side: &str, state: SideState, error: Option<Error>) {
    let task = world.get::<Vm>("web").status.migration.unwrap().task;
    let told = MigrationSide { task, state, error, passage: None, pace: None };
    world.report(&world.key::<Vm>("web"), side, &told);
    world.settle();
}

fn both(world: &mut World, state: SideState) {
    tell(world, DEPARTURE, state, None);
    tell(world, ARRIVAL, state, None);
}

fn sound(world: &World) {
    for node in ["n1", "n2", "n3"] {
        assert_eq!(capacity::recount(&world.at(), node), [], "{node}");
    }
}

#[test]
fn a_guest_goes_step_by_step_and_its_share_goes_before_it() {
    let mut world = running();
    let task = migrate(&mut world, &MigrateRequest::default()).unwrap();
    world.settle();
    assert_eq!(step(&world), Some(MigrationStep::Prepare));
    assert_eq!(
        capacity::allocated(&world.at(), "n2").memory,
        Bytes::gib(4),
        "held before it comes"
    );
    sound(&world);
    tell(&mut world, DEPARTURE, SideState::Ready, None);
    assert_eq!(step(&world), Some(MigrationStep::Prepare), "the target does not wait yet");
    tell(&mut world, ARRIVAL, SideState::Ready, None);
    assert_eq!(step(&world), Some(MigrationStep::Copy));
    tell(&mut world, DEPARTURE, SideState::Done, None);
    assert_eq!((node(&world), step(&world)), ("n1".into(), Some(MigrationStep::Copy)));
    let epoch = world.get::<Vm>("web").status.placement.unwrap().epoch;
    tell(&mut world, ARRIVAL, SideState::Done, None);
    assert_eq!(node(&world), "n2");
    assert_eq!(world.get::<Vm>("web").status.placement.unwrap().epoch, epoch + 1);
    sound(&world);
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
    .assert_eq(&world.show());
}

#[test]
fn a_guest_stays_and_says_why_when_one_of_its_group_is_there_first() {
    let mut world = running();
    world.create::<Group>("apart", json!({"policy": "anti_affinity"})).unwrap();
    world.set::<Vm>("web", &json!({"groups": ["apart"]})).unwrap();
    world.run();
    let task = migrate(&mut world, &to("n2")).unwrap();
    world.settle();
    both(&mut world, SideState::Ready);
    world.create::<Vm>("db", json!({"groups": ["apart"], "memory": Bytes::gib(10)})).unwrap();
    world.settle();
    both(&mut world, SideState::Done);
    world.run();
    assert_eq!(node(&world), "n1");
    assert!(world.outcome(task).contains("its anti-affinity group"), "{}", world.outcome(task));
    sound(&world);
}

/// The transaction that lies ready for the target.
fn prepared(world: &World) -> Txn {
    let key = key::section(&world.key::<Vm>("web"), SWITCH);
    serde_json::from_str(world.at().get(&key).unwrap().value.get()).unwrap()
}

#[test]
fn the_target_takes_over_with_one_transaction_that_is_good_for_this_step_alone() {
    let mut world = running();
    migrate(&mut world, &to("n3")).unwrap();
    world.settle();
    both(&mut world, SideState::Ready);
    let switch = prepared(&world);
    let task = world.get::<Vm>("web").status.migration.unwrap().task;
    world.ask(|request| cancel(request, task)).unwrap();
    world.settle();
    assert_eq!(step(&world), Some(MigrationStep::Undo));
    assert!(world.commit(&switch).is_err(), "there was no way back from here");
    world.run();
    assert_eq!((node(&world), world.outcome(Some(task))), ("n1".into(), "cancelled".into()));
    sound(&world);

    migrate(&mut world, &to("n3")).unwrap();
    world.settle();
    both(&mut world, SideState::Ready);
    let switch = prepared(&world);
    world.commit(&switch).unwrap();
    assert_eq!((node(&world), step(&world)), ("n3".into(), Some(MigrationStep::Resume)));
    let task = world.get::<Vm>("web").status.migration.unwrap().task;
    expect!["conflict the migration cannot be cancelled any more"]
        .assert_eq(&says(world.ask(|request| cancel(request, task))));
    sound(&world);
    world.run();
    assert_eq!(world.outcome(Some(task)), "succeeded");
}

fn cancel(request: &mut Request<'_>, task: Uuid) -> Result<Admitted> {
    let scope = request.project.map(|project| project.meta.uid);
    let found = novacron_store::object::expect(request.at, scope, &task.to_string())?;
    task::cancel(request, &found)
}

#[test]
fn what_fails_is_undone_first_on_the_target_then_on_the_source() {
    let mut world = running();
    let task = migrate(&mut world, &to("n2")).unwrap();
    world.settle();
    both(&mut world, SideState::Ready);
    tell(&mut world, DEPARTURE, SideState::Ready, Some(Error::unavailable("the line broke")));
    assert_eq!(step(&world), Some(MigrationStep::Undo));
    tell(&mut world, DEPARTURE, SideState::Back, None);
    assert_eq!(step(&world), Some(MigrationStep::Undo), "the target may have the guest still");
    tell(&mut world, ARRIVAL, SideState::Back, None);
    assert_eq!((step(&world), node(&world)), (None, "n1".into()));
    assert_eq!(world.outcome(task), "failed: the line broke");
    sound(&world);
}

#[test]
fn a_guest_does_not_wait_for_what_cannot_be_removed() {
    let mut world = running();
    let task = migrate(&mut world, &to("n2")).unwrap();
    world.settle();
    tell(&mut world, DEPARTURE, SideState::Ready, Some(Error::unavailable("the line broke")));
    tell(&mut world, ARRIVAL, SideState::Back, Some(Error::unavailable("a disk is read-only")));
    assert_eq!(step(&world), Some(MigrationStep::Release));
    tell(&mut world, DEPARTURE, SideState::Back, None);
    assert_eq!((step(&world), world.outcome(task)), (None, "failed: the line broke".into()));
    assert_eq!(world.get::<Vm>("web").status.left[0].node.as_str(), "n2", "it sees to it later");
}

/// Both sides are ready, and the source has measured: MiB that the guest holds, changes and can send.
fn measured(world: &mut World, [memory, changes, line]: [u64; 3]) {
    let [memory, changes, line] = [memory, changes, line].map(Bytes::mib);
    let task = world.get::<Vm>("web").status.migration.unwrap().task;
    let (pace, state) = (Some(Pace { memory, changes, line, disks: Bytes(0) }), SideState::Ready);
    let told = MigrationSide { task, state, error: None, passage: None, pace };
    world.report(&world.key::<Vm>("web"), DEPARTURE, &told);
    tell(world, ARRIVAL, SideState::Ready, None);
}

#[test]
fn a_goal_that_cannot_be_met_is_refused_before_the_copy_begins() {
    let mut world = running();
    let body = MigrateRequest { deadline: Some(Seconds(60)), ..to("n2") };
    let task = migrate(&mut world, &body).unwrap();
    world.settle();
    measured(&mut world, [4000, 100, 50]);
    assert_eq!(step(&world), Some(MigrationStep::Undo));
    world.run();
    assert_eq!(node(&world), "n1");
    let figures = "memory 3.9 GiB, dirty rate 100 MiB/s, bandwidth 50 MiB/s";
    let why = "it would take 688 s, with only 60 s left";
    let said = format!(
        "failed: the guest cannot migrate to node \"n2\" within its limits: {why} ({figures})"
    );
    assert_eq!(world.outcome(task), said);
    let told = world.get::<Task>(&task.unwrap().to_string()).status.migration.unwrap();
    assert!(told.forecast.unwrap().total_ms > 60_000 && told.measured.is_none(), "{told:?}");
    sound(&world);

    migrate(&mut world, &body).unwrap();
    world.settle();
    measured(&mut world, [500, 10, 50]);
    let migration = world.get::<Vm>("web").status.migration.unwrap();
    assert_eq!((migration.step, migration.calm), (MigrationStep::Copy, true));
    let told = world.get::<Task>(&migration.task.to_string()).status.migration.unwrap();
    assert_eq!(told.forecast, migration.forecast, "the task tells it from now on");
}

#[test]
fn a_guest_that_does_not_arrive_in_time_stays() {
    let mut world = running();
    let body = MigrateRequest { deadline: Some(Seconds(30)), ..to("n2") };
    let task = migrate(&mut world, &body).unwrap();
    world.settle();
    let family = Key::from(world.key::<Vm>("web"));
    let wake = novacron_control::plan_all(&world.at(), &family, world.now).wake.unwrap();
    assert_eq!(wake, world.now.plus(Seconds(30)));
    world.pass(30);
    world.run();
    assert_eq!(world.outcome(task), "failed: the guest did not arrive on node \"n2\" within 30 s");
}

#[test]
fn a_vm_on_its_way_takes_no_orders() {
    let mut world = running();
    let before = world.get::<Vm>("web");
    migrate(&mut world, &to("n2")).unwrap();
    let said = says(world.verb("web", vm::pause));
    let task = world.get::<Vm>("web").status.migration.unwrap().task;
    let way = "conflict VM \"web\" is migrating to node \"n2\"; \
               wait for the migration to finish, or run ";
    assert_eq!(said, format!("{way}`novacron task cancel {task}`"));
    let stop =
        |request: &mut Request<'_>, vm: &Object<Vm>| vm::stop(request, vm, &StopRequest::default());
    assert!(says(world.verb("web", stop)).starts_with(way));
    assert!(says(migrate(&mut world, &to("n3"))).starts_with(way));
    assert!(says(world.set::<Vm>("web", &json!({"cpus": 4}))).starts_with(way));
    assert!(says(world.delete::<Vm>("web", true)).starts_with(way));
    // Decided before, committed after: the world has changed.
    let late = world.ask(|request| stop(request, &before));
    assert!(says(late).starts_with("precondition_failed"));
}

#[test]
fn who_cannot_go_is_told_why() {
    let mut world = running();
    world
        .create::<Vm>("disk", json!({"run": "running", "disks": [{"name": "a", "size": 1 << 30}]}))
        .unwrap();
    world.run();
    let mut refused = |vm: &str, body: &MigrateRequest| {
        says(world.verb(vm, |request, vm| vm::migrate(request, vm, body)))
    };
    let said = [
        refused("web", &to("n9")),
        refused("web", &to("n1")),
        refused("disk", &to("n3")),
        refused("disk", &MigrateRequest::default()),
        refused("web", &MigrateRequest { max_downtime_ms: Some(0), ..to("n2") }),
    ];
    let along = "; choose the destination pool for its disks with `--pool`";
    let lies = "it cannot access pool \"default\"";
    let there = "it is there already";
    let fits = format!("no node fits: n1: {lies}; n2: {there}; n3: {lies}");
    let wanted = [
        "not_found to: node \"n9\" does not exist".to_owned(),
        format!("conflict to: VM \"web\" cannot migrate to node \"n1\": {there}"),
        format!("conflict to: VM \"disk\" cannot migrate to node \"n3\": {lies}{along}"),
        format!("conflict VM \"disk\" cannot migrate: {fits}"),
        "invalid max_downtime_ms: the downtime limit must be between 1 and 60000 ms".to_owned(),
    ];
    assert_eq!(said, wanted);
    world.create::<Vm>("large", json!({"memory": Bytes::gib(14)})).unwrap();
    world.run();
    let said = says(world.verb("large", |request, vm| vm::migrate(request, vm, &to("n3"))));
    expect![[
        r#"conflict to: VM "large" cannot migrate to node "n3": it has less than 14 GiB of memory left"#
    ]]
    .assert_eq(&said);
}

#[test]
fn a_stopped_vm_is_there_at_once() {
    let mut world = running();
    world.verb("web", |request, vm| vm::stop(request, vm, &StopRequest::default())).unwrap();
    world.run();
    let task = migrate(&mut world, &to("n3")).unwrap();
    assert_eq!(node(&world), "n3");
    assert_eq!(world.get::<Vm>("web").status.left[0].node.as_str(), "n1");
    let said = says(migrate(&mut world, &to("n1")));
    assert!(said.contains("it has not finished cleaning up after this VM"), "{said}");
    world.run();
    assert_eq!(world.outcome(task), "succeeded");
    sound(&world);
    let started = world.verb("web", vm::start).unwrap();
    world.run();
    assert_eq!((world.outcome(started), node(&world)), ("succeeded".into(), "n3".into()));
}

#[test]
fn the_least_risky_method_that_meets_the_goal_is_chosen() {
    let chosen = |mode, pace| {
        let mut world = running();
        let body = MigrateRequest { deadline: Some(Seconds(200)), mode, ..to("n2") };
        migrate(&mut world, &body).unwrap();
        measured(&mut world, pace);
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
    assert_eq!(chosen(None, calm), Some((false, 1, true)), "the line is slow");
    assert_eq!(chosen(None, busy), Some((true, 0, false)));
    assert_eq!(chosen(Some(MigrationMode::PreCopy), busy), None);
    assert_eq!(chosen(Some(MigrationMode::PostCopy), calm), Some((true, 0, false)));
}

/// At step `post_copy`.
fn split() -> (World, Option<Uuid>) {
    let mut world = running();
    let body = MigrateRequest { mode: Some(MigrationMode::PostCopy), ..to("n2") };
    let task = migrate(&mut world, &body).unwrap();
    both(&mut world, SideState::Ready);
    tell(&mut world, DEPARTURE, SideState::Behind, None);
    assert_eq!(step(&world), Some(MigrationStep::PostCopy));
    (world, task)
}

#[test]
fn a_post_copy_knows_neither_cancel_nor_deadline_and_lasts_until_all_is_there() {
    let (mut world, task) = split();
    let running = world.task(task);
    let said = says(world.ask(|request| task::cancel(request, &running)));
    assert!(said.contains("cannot be cancelled any more"), "{said}");
    world.pass(3600);
    world.run();
    assert_eq!((node(&world), step(&world)), ("n2".into(), Some(MigrationStep::Resume)));
    tell(&mut world, ARRIVAL, SideState::Whole, None);
    assert_eq!(world.outcome(task), "succeeded");
    sound(&world);
}

#[test]
fn a_guest_that_loses_a_half_starts_anew_in_a_further_epoch() {
    for switched in [false, true] {
        let (mut world, task) = split();
        let epoch = |world: &World| world.get::<Vm>("web").status.placement.unwrap().epoch;
        let gone = Some(Error::conflict("the guest has ended"));
        if switched {
            both(&mut world, SideState::Done);
        }
        let before = (node(&world), epoch(&world));
        tell(&mut world, ARRIVAL, SideState::Ready, gone.clone());
        if !switched {
            tell(&mut world, ARRIVAL, SideState::Back, None);
            tell(&mut world, DEPARTURE, SideState::Back, gone);
        }
        assert_eq!((node(&world), epoch(&world) - 1), before);
        assert!(world.outcome(task).ends_with("restarts from its disks"));
        sound(&world);
    }
}
