//! Snapshots by schedule on a whole node, over days.

use std::time::Duration;

use novacron_control::Resource;
use novacron_model::compute::vm::schedule::{ScheduledRun, SnapshotSchedule};
use novacron_model::compute::vm::{RestartPolicy, Vm};
use novacron_model::storage::snapshot::{Consistency, SnapshotState};
use novacron_model::{Object, Snapshot};
use novacron_store::object;

use crate::fixture::Fixture;

const DAY: Duration = Duration::from_hours(24);

async fn keep_daily(fixture: &Fixture, daily: u32) {
    let schedule = SnapshotSchedule { daily, ..SnapshotSchedule::default() };
    let keep = |request: &mut novacron_control::Request<'_>, vm: &Object<Vm>| {
        let mut new = vm.clone();
        new.spec.snapshots = Some(schedule);
        Vm::update(request, vm, new)
    };
    fixture.user.act::<Vm>("web", keep).await.unwrap();
    fixture.wait_until("a schedule", |fixture| daily_run(fixture).is_some()).await;
}

fn daily_run(fixture: &Fixture) -> Option<ScheduledRun> {
    fixture.vm("web").status.schedule?.runs.pop()
}

fn snapshots(fixture: &Fixture) -> Vec<Object<Snapshot>> {
    object::list::<Snapshot>(&novacron_store::Store::snapshot(&*fixture.store), None)
}

/// The clock jumps to the moment at which the next run is due.
async fn until_due(fixture: &Fixture) -> novacron_model::Time {
    let due = daily_run(fixture).unwrap().next;
    tokio::time::advance(Duration::from_millis(due.since(fixture.user.clock.now()))).await;
    due
}

/// The run of `due` has ended well, and the oldest have gone.
async fn settled(fixture: &Fixture, due: novacron_model::Time, kept: usize) {
    fixture
        .wait_until("the day's snapshot", |fixture| {
            let run = daily_run(fixture).unwrap();
            run.due >= due && !run.open && run.error.is_none() && snapshots(fixture).len() == kept
        })
        .await;
    for snapshot in snapshots(fixture) {
        assert_eq!(snapshot.status.state, SnapshotState::Ready);
        let data = snapshot.status.data.unwrap();
        assert_eq!(data.consistency, Some(Consistency::Filesystem));
    }
}

#[tokio::test(start_paused = true)]
async fn wherever_the_daemon_dies_each_day_has_its_snapshot() {
    let mut fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    keep_daily(&fixture, 3).await;
    for day in 0_usize..60 {
        let due = until_due(&fixture).await;
        tokio::time::sleep(Duration::from_millis(day as u64 * 7)).await;
        fixture.kill_agent().await;
        fixture.restart_planners();
        fixture.start_agent();
        settled(&fixture, due, (day + 1).min(3)).await;
        assert!(fixture.machine.world.frozen().is_empty());
    }
    let mut names: Vec<_> = snapshots(&fixture).iter().map(|it| it.name().to_owned()).collect();
    names.sort();
    names.dedup();
    assert_eq!(names.len(), 3, "{names:?}");
}

#[tokio::test(start_paused = true)]
async fn a_daemon_that_was_down_for_days_takes_one() {
    let mut fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    keep_daily(&fixture, 7).await;
    let due = until_due(&fixture).await;
    settled(&fixture, due, 1).await;
    fixture.kill_agent().await;
    fixture.kill_planners();
    tokio::time::advance(DAY * 9).await;
    fixture.restart_planners();
    fixture.start_agent();
    settled(&fixture, due.plus(novacron_model::Seconds(9 * 24 * 3600)), 2).await;
}

#[tokio::test(start_paused = true)]
async fn full_store_postpones_the_snapshot() {
    let fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    keep_daily(&fixture, 2).await;
    fixture.store.set_full(true);
    let due = until_due(&fixture).await;
    tokio::time::sleep(Duration::from_mins(5)).await;
    assert!(snapshots(&fixture).is_empty());
    fixture.store.set_full(false);
    settled(&fixture, due, 1).await;
}
