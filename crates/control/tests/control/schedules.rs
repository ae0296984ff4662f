//! Scheduled snapshots: timing, catch-up and retention.

use std::collections::BTreeMap;

use expect_test::expect;
use novacron_control::compute::vm;
use novacron_control::plan_object;
use novacron_model::compute::vm::schedule::{Cadence, ScheduledRun};
use novacron_model::request::RestoreRequest;
use novacron_model::storage::snapshot::SnapshotState;
use novacron_model::{Code, Error, Name, Snapshot, Time, Vm};
use novacron_store::Key;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::agent;
use super::fixture::{World, error_text, variant_name};

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;

/// A stopped VM at eight in the morning of Friday, 2027-01-15.
fn world(schedule: &Value) -> World {
    let mut world = World::single();
    let disks = json!([{"name": "root", "size": 1 << 30}]);
    world.create::<Vm>("web", json!({"disks": disks, "snapshots": schedule})).unwrap();
    world.run_event_driven();
    world
}

/// Advances the clock to `time`, running the controller only at its requested wake times.
fn run_until(world: &mut World, time: &str) {
    let end: Time = time.parse().unwrap();
    let object_key = Key::from(world.key::<Vm>("web"));
    loop {
        let wake = plan_object(&world.snapshot(), &object_key, world.now).wake;
        let Some(wake) = wake.filter(|wake| *wake <= end) else { break };
        world.now = wake;
        world.plan(&object_key);
        world.run_event_driven();
    }
    world.now = end;
}

/// The daemon comes up at this time, after having been down.
fn restart_at(world: &mut World, time: &str) {
    world.now = time.parse().unwrap();
    world.run();
}

fn run(world: &World, cadence: Cadence) -> ScheduledRun {
    let runs = world.get::<Vm>("web").status.schedule.unwrap().runs;
    runs.into_iter().find(|run| run.cadence == cadence).unwrap()
}

fn snapshots(world: &World) -> String {
    let line = |snapshot: novacron_model::Object<Snapshot>| {
        format!("{} {}\n", snapshot.name(), variant_name(snapshot.status.state))
    };
    world.list::<Snapshot>().into_iter().map(line).collect()
}

/// Reports the result of a snapshot.
fn report_snapshot(world: &mut World, name: &str, error: Option<&Error>) {
    let data = json!({"taken": world.now.to_string(), "error": error});
    world.report(&world.key::<Snapshot>(name), "data", &data);
}

#[test]
fn newest_snapshots_are_kept_and_the_first_is_taken_when_next_due() {
    let mut world = world(&json!({"daily": 2, "weekly": 1, "at": "02:00"}));
    expect![[r#""#]].assert_eq(&snapshots(&world));
    assert_eq!(run(&world, Cadence::Daily).next.to_string(), "2027-01-16T02:00:00Z");
    run_until(&mut world, "2027-01-16T01:59:59Z");
    expect![[r#""#]].assert_eq(&snapshots(&world));
    run_until(&mut world, "2027-01-16T02:00:00Z");
    expect![[r#"
        web.auto-daily-20270116 ready
    "#]]
    .assert_eq(&snapshots(&world));
    run_until(&mut world, "2027-01-20T12:00:00Z");
    expect![[r#"
        web.auto-daily-20270119 ready
        web.auto-daily-20270120 ready
        web.auto-weekly-20270118 ready
    "#]]
    .assert_eq(&snapshots(&world));
    let daily = run(&world, Cadence::Daily);
    assert_eq!(daily.last.as_deref(), Some("web.auto-daily-20270120"));
    assert_eq!((daily.open, daily.error), (false, None));
    let snapshot = world.get::<Snapshot>("web.auto-daily-20270120");
    assert_eq!(snapshot.meta.owner, "schedule");
    assert_eq!(snapshot.meta.labels["schedule"], "daily");
}

#[test]
fn missed_periods_are_caught_up_once() {
    let mut world = world(&json!({"hourly": 24, "daily": 7, "weekly": 4, "monthly": 12}));
    restart_at(&mut world, "2027-03-09T10:30:00Z");
    expect![[r#"
        web.auto-daily-20270309 ready
        web.auto-hourly-20270309-10 ready
        web.auto-monthly-20270301 ready
        web.auto-weekly-20270308 ready
    "#]]
    .assert_eq(&snapshots(&world));
    assert_eq!(run(&world, Cadence::Daily).next.to_string(), "2027-03-10T00:00:00Z");
}

#[test]
fn pending_snapshot_covers_all_missed_periods() {
    let mut world = world(&json!({"daily": 7}));
    for day in 16..20 {
        world.now = format!("2027-01-{day}T00:00:00Z").parse().unwrap();
        world.run_planners();
    }
    expect![[r#"
        web.auto-daily-20270116 creating
    "#]]
    .assert_eq(&snapshots(&world));
    world.run();
    expect![[r#"
        web.auto-daily-20270116 ready
    "#]]
    .assert_eq(&snapshots(&world));
    run_until(&mut world, "2027-01-20T00:00:00Z");
    expect![[r#"
        web.auto-daily-20270116 ready
        web.auto-daily-20270120 ready
    "#]]
    .assert_eq(&snapshots(&world));
}

#[test]
fn old_snapshot_is_pruned_only_after_the_new_one_is_ready() {
    let mut world = world(&json!({"daily": 1}));
    run_until(&mut world, "2027-01-16T08:00:00Z");
    world.now = "2027-01-17T00:00:00Z".parse().unwrap();
    world.run_planners();
    expect![[r#"
        web.auto-daily-20270116 ready
        web.auto-daily-20270117 creating
    "#]]
    .assert_eq(&snapshots(&world));
    report_snapshot(&mut world, "web.auto-daily-20270117", None);
    world.run_control_loop();
    expect![[r#"
        web.auto-daily-20270116 deleting
        web.auto-daily-20270117 ready
    "#]]
    .assert_eq(&snapshots(&world));
}

#[test]
fn snapshot_being_restored_is_not_pruned() {
    let mut world = world(&json!({"daily": 1}));
    run_until(&mut world, "2027-01-16T08:00:00Z");
    let body = RestoreRequest::of(Name::new("auto-daily-20270116").unwrap(), false);
    world.now = "2027-01-17T00:00:00Z".parse().unwrap();
    world.vm_action("web", |request, vm| vm::restore(request, vm, &body)).unwrap();
    world.run_planners();
    report_snapshot(&mut world, "web.auto-daily-20270117", None);
    world.run_planners();
    expect![[r#"
        web.auto-daily-20270116 ready
        web.auto-daily-20270117 ready
    "#]]
    .assert_eq(&snapshots(&world));
    world.run();
    expect![[r#"
        web.auto-daily-20270117 ready
    "#]]
    .assert_eq(&snapshots(&world));
}

#[test]
fn failed_run_is_reported_once_and_retried_with_backoff() {
    let mut world = world(&json!({"daily": 7}));
    let before = world.events().lines().count();
    world.now = "2027-01-16T00:00:00Z".parse().unwrap();
    for pause in [60, 300, 900, 3600, 3600] {
        world.run_planners();
        let full = Error::new(Code::StorageFull, "the pool is full");
        report_snapshot(&mut world, "web.auto-daily-20270116", Some(&full));
        world.run();
        expect![[r#""#]].assert_eq(&snapshots(&world));
        let run = run(&world, Cadence::Daily);
        assert_eq!(run.retry_at.unwrap().since(world.now), pause * 1000);
        world.now = Time(run.retry_at.unwrap().0 - 1);
        world.run_planners();
        expect![[r#""#]].assert_eq(&snapshots(&world));
        world.now = run.retry_at.unwrap();
    }
    world.run();
    expect![[r#"
        web.auto-daily-20270116 ready
    "#]]
    .assert_eq(&snapshots(&world));
    let run = run(&world, Cadence::Daily);
    assert_eq!((run.error, run.retry_at, run.attempts, run.open), (None, None, 0, false));
    let events: Vec<_> = world.events().lines().skip(before).map(str::to_owned).collect();
    let failures = events.iter().filter(|event| event.contains("schedule.failed"));
    expect![[r#"schedule schedule.failed: no daily snapshot of VM "web": the pool is full; it will be retried"#]].assert_eq(&failures.cloned().collect::<Vec<_>>().join("\n"));
}

#[test]
fn permanent_failure_waits_for_the_next_period() {
    let mut world = world(&json!({"hourly": 7}));
    world.now = "2027-01-15T09:00:00Z".parse().unwrap();
    world.run_planners();
    let raw = Error::unsupported("disk \"root\" is raw and cannot hold snapshots");
    report_snapshot(&mut world, "web.auto-hourly-20270115-09", Some(&raw));
    world.run();
    let first = run(&world, Cadence::Hourly);
    assert_eq!((first.open, first.retry_at), (false, None));
    assert!(first.error.unwrap().message.contains("raw"));
    run_until(&mut world, "2027-01-15T10:00:00Z");
    expect![[r#"
        web.auto-hourly-20270115-10 ready
    "#]]
    .assert_eq(&snapshots(&world));
}

#[test]
fn schedule_survives_clock_jumps() {
    let mut world = world(&json!({"daily": 2}));
    run_until(&mut world, "2027-01-20T12:00:00Z");
    let before = snapshots(&world);
    restart_at(&mut world, "2027-01-19T23:59:00Z");
    restart_at(&mut world, "2027-01-11T12:00:00Z");
    assert_eq!(snapshots(&world), before);
    run_until(&mut world, "2027-01-12T12:00:00Z");
    expect![[r#"
        web.auto-daily-20270112 ready
        web.auto-daily-20270120 ready
    "#]]
    .assert_eq(&snapshots(&world));
    // Far ahead for a moment.
    restart_at(&mut world, "2099-01-01T12:00:00Z");
    restart_at(&mut world, "2027-01-20T12:00:00Z");
    run_until(&mut world, "2027-01-21T12:00:00Z");
    expect![[r#"
        web.auto-daily-20270120 ready
        web.auto-daily-20270121 ready
    "#]]
    .assert_eq(&snapshots(&world));
}

#[test]
fn only_scheduled_snapshots_are_pruned() {
    let mut world = world(&json!({"daily": 3}));
    world.create::<Snapshot>("web.mine", json!({"vm": "web"})).unwrap();
    world.run();
    run_until(&mut world, "2027-01-18T12:00:00Z");
    let kept = world.get::<Snapshot>("web.auto-daily-20270116");
    let mut free = kept.clone();
    free.meta.labels.clear();
    world
        .submit(|request| <Snapshot as novacron_control::Resource>::update(request, &kept, free))
        .unwrap();
    world.set::<Vm>("web", &json!({"snapshots": {"daily": 1}})).unwrap();
    world.run_event_driven();
    expect![[r#"
        web.auto-daily-20270116 ready
        web.auto-daily-20270118 ready
        web.mine ready
    "#]]
    .assert_eq(&snapshots(&world));
    world.set::<Vm>("web", &json!({"snapshots": null})).unwrap();
    world.run_event_driven();
    run_until(&mut world, "2027-01-25T12:00:00Z");
    expect![[r#"
        web.auto-daily-20270116 ready
        web.auto-daily-20270118 ready
        web.mine ready
    "#]]
    .assert_eq(&snapshots(&world));
    assert_eq!(world.get::<Vm>("web").status.schedule, None);
    world.delete::<Vm>("web", true).unwrap();
    world.run_event_driven();
    expect![[r#""#]].assert_eq(&snapshots(&world));
}

#[test]
fn deleted_snapshot_is_not_retaken() {
    let mut world = world(&json!({"daily": 3}));
    world.now = "2027-01-16T00:00:00Z".parse().unwrap();
    world.run_planners();
    world.delete::<Snapshot>("web.auto-daily-20270116", false).unwrap();
    world.run_event_driven();
    expect![[r#""#]].assert_eq(&snapshots(&world));
    run_until(&mut world, "2027-01-17T00:00:00Z");
    expect![[r#"
        web.auto-daily-20270117 ready
    "#]]
    .assert_eq(&snapshots(&world));
}

#[test]
fn changing_the_time_takes_no_second_snapshot_that_day() {
    let mut world = world(&json!({"daily": 3, "at": "02:00"}));
    run_until(&mut world, "2027-01-16T03:00:00Z");
    world.set::<Vm>("web", &json!({"snapshots": {"daily": 3, "at": "04:00"}})).unwrap();
    world.run_event_driven();
    run_until(&mut world, "2027-01-17T05:00:00Z");
    expect![[r#"
        web.auto-daily-20270116 ready
        web.auto-daily-20270117 ready
    "#]]
    .assert_eq(&snapshots(&world));
    assert_eq!(run(&world, Cadence::Daily).next.to_string(), "2027-01-18T04:00:00Z");
}

#[test]
fn changing_the_time_takes_no_immediate_snapshot() {
    let mut world = world(&json!({"daily": 3, "weekly": 1}));
    world
        .set::<Vm>("web", &json!({"snapshots": {"daily": 3, "weekly": 1, "at": "02:00"}}))
        .unwrap();
    world.run_event_driven();
    expect![[r#""#]].assert_eq(&snapshots(&world));
    assert_eq!(run(&world, Cadence::Daily).next.to_string(), "2027-01-16T02:00:00Z");
    run_until(&mut world, "2027-01-16T02:00:00Z");
    expect![[r#"
        web.auto-daily-20270116 ready
    "#]]
    .assert_eq(&snapshots(&world));
}

#[test]
fn recreated_schedule_adopts_the_snapshot_of_its_period() {
    let mut world = world(&json!({"daily": 3, "at": "02:00"}));
    run_until(&mut world, "2027-01-16T03:00:00Z");
    world.set::<Vm>("web", &json!({"snapshots": null})).unwrap();
    world.run_event_driven();
    world.set::<Vm>("web", &json!({"snapshots": {"daily": 3, "at": "04:00"}})).unwrap();
    world.run_event_driven();
    run_until(&mut world, "2027-01-16T05:00:00Z");
    let daily = run(&world, Cadence::Daily);
    assert_eq!(daily.last.as_deref(), Some("web.auto-daily-20270116"));
    assert_eq!(daily.last_taken.unwrap().to_string(), "2027-01-16T02:00:00Z");
}

#[test]
fn failed_snapshot_of_an_older_schedule_is_replaced() {
    let mut world = world(&json!({"daily": 3}));
    world.now = "2027-01-16T00:00:00Z".parse().unwrap();
    world.run_planners();
    world.set::<Vm>("web", &json!({"snapshots": {"weekly": 1}})).unwrap();
    world.run_planners();
    report_snapshot(&mut world, "web.auto-daily-20270116", Some(&Error::unavailable("no")));
    world.run();
    expect![[r#"
        web.auto-daily-20270116 failed
    "#]]
    .assert_eq(&snapshots(&world));
    world.set::<Vm>("web", &json!({"snapshots": {"daily": 3, "at": "04:00"}})).unwrap();
    world.run();
    run_until(&mut world, "2027-01-16T04:00:00Z");
    expect![[r#"
        web.auto-daily-20270116 ready
    "#]]
    .assert_eq(&snapshots(&world));
}

#[test]
fn invalid_schedules_are_rejected() {
    let mut world = world(&Value::Null);
    let mut refused = |schedule: Value| {
        error_text(world.set::<Vm>("web", &json!({"snapshots": schedule})).map(|()| "taken"))
    };
    expect!["invalid spec.snapshots: the schedule takes no snapshots; specify how many snapshots to keep, such as 7 daily, or omit the schedule"].assert_eq(&refused(json!({"at": "02:00"})));
    expect!["invalid spec.snapshots.daily: at most 1000 daily snapshots can be kept"]
        .assert_eq(&refused(json!({"daily": 1001})));
    assert_eq!(world.get::<Vm>("web").spec.snapshots, None);
}

#[derive(Debug, Clone)]
enum Operation {
    /// Seconds; the clock may go back.
    Pass(i64),
    /// Run the planners and agents.
    Run,
    /// Planners only.
    Converge,
    Fail(usize),
    Delete(usize),
    Keep(Value),
}

fn operation() -> impl Strategy<Value = Operation> {
    let schedule = (0_u32..4, 0_u32..4, 0_u32..3, 0_u32..3, 0_u32..24).prop_map(
        |(hourly, daily, weekly, monthly, hour)| {
            let at = format!("{hour:02}:15");
            json!({"hourly": hourly, "daily": daily, "weekly": weekly, "monthly": monthly, "at": at})
        },
    );
    prop_oneof![
        4 => (0_i64..3 * HOUR).prop_map(Operation::Pass),
        3 => (0_i64..3 * DAY).prop_map(Operation::Pass),
        1 => (0_i64..90 * DAY).prop_map(Operation::Pass),
        1 => (-20 * DAY..0).prop_map(Operation::Pass),
        4 => Just(Operation::Run),
        3 => Just(Operation::Converge),
        1 => (0_usize..8).prop_map(Operation::Fail),
        1 => (0_usize..8).prop_map(Operation::Delete),
        1 => schedule.prop_map(Operation::Keep),
    ]
}

fn perform(world: &mut World, operation: Operation) {
    match operation {
        Operation::Pass(seconds) => world.advance_clock(seconds),
        Operation::Run => world.run(),
        Operation::Converge => world.run_planners(),
        Operation::Fail(n) => {
            let open = |snapshot: &novacron_model::Object<Snapshot>| {
                snapshot.status.state == SnapshotState::Creating
            };
            let creating = world.list::<Snapshot>().into_iter().filter(open).nth(n);
            if let Some(snapshot) = creating {
                report_snapshot(world, snapshot.name(), Some(&Error::unavailable("no")));
            }
        }
        Operation::Delete(n) => {
            if let Some(snapshot) = agent::pick::<Snapshot>(world, n) {
                let _ = world.delete::<Snapshot>(snapshot.name(), false);
            }
        }
        // One without any counts is refused.
        Operation::Keep(schedule) => drop(world.set::<Vm>("web", &json!({"snapshots": schedule}))),
    }
}

/// The number of snapshots in a state, by cadence.
fn count(world: &World, state: SnapshotState) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for snapshot in world.list::<Snapshot>() {
        if snapshot.status.state == state {
            *counts.entry(snapshot.meta.labels["schedule"].clone()).or_default() += 1;
        }
    }
    counts
}

proptest! {
    #[test]
    fn one_snapshot_runs_at_a_time_and_retention_holds(
        operations in proptest::collection::vec(operation(), 1..60)
    ) {
        let mut world = world(&json!({"hourly": 2, "daily": 2, "weekly": 1, "monthly": 1}));
        for operation in operations {
            let passes = matches!(operation, Operation::Pass(_));
            let before = world.list::<Snapshot>();
            perform(&mut world, operation);
            let new = world.list::<Snapshot>().into_iter().filter(|snapshot| {
                before.iter().all(|old| old.meta.uid != snapshot.meta.uid)
            });
            let new: Vec<_> = new.map(|snapshot| snapshot.meta.labels["schedule"].clone()).collect();
            prop_assert!(!passes || new.is_empty());
            for (cadence, open) in count(&world, SnapshotState::Creating) {
                prop_assert!(open <= 1, "{open} {cadence} at once: {}", snapshots(&world));
            }
            for cadence in ["hourly", "daily", "weekly", "monthly"] {
                let made = new.iter().filter(|new| *new == cadence).count();
                prop_assert!(made <= 1, "{made} {cadence} in one turn");
            }
        }
        world.run();
        let schedule = world.get::<Vm>("web").spec.snapshots.unwrap();
        for cadence in Cadence::ALL {
            let ready = count(&world, SnapshotState::Ready).get(cadence.as_str()).copied();
            let keep = usize::try_from(schedule.keep(cadence)).unwrap();
            prop_assert!(keep == 0 || ready.unwrap_or(0) <= keep, "{}", snapshots(&world));
        }
        // The schedule continues: every cadence has a newer run afterwards.
        let now = world.now;
        world.advance_clock(32 * DAY);
        world.run();
        for run in world.get::<Vm>("web").status.schedule.unwrap().runs {
            prop_assert!(run.due > now && !run.open && run.next > world.now, "{run:?}");
            prop_assert_eq!(run.error, None);
        }
    }
}
