//! Guest metrics: sampled while guests run, kept for an hour, never stored.

use std::time::Duration;

use novacron_model::Time;
use novacron_model::compute::vm::{RestartPolicy, VmState};
use novacron_model::monitoring::metrics::{POINTS, STEP, TREND};
use novacron_store::Store;
use tokio::time::sleep;

use crate::fixture::Fixture;

fn now(fixture: &Fixture) -> Time {
    fixture.user.clock.now()
}

#[tokio::test(start_paused = true)]
async fn metrics_are_sampled_only_while_the_guest_runs() {
    let fixture = Fixture::new().await;
    let begin = now(&fixture);
    let uid = fixture.launch("web", RestartPolicy::Never).await;
    let agent = fixture.agent.clone().unwrap();
    fixture
        .wait_until("a rate", |_| {
            agent.reading(uid).now.is_some_and(|now| now.cpu.is_some_and(|cpu| cpu.0 > 0))
        })
        .await;
    let revision = fixture.store.snapshot().revision();
    sleep(Duration::from_mins(20)).await;
    let reading = agent.reading(uid);
    let now_used = reading.now.unwrap();
    assert!(now_used.disk_read.is_some() && now_used.network_sent.is_some(), "{now_used:?}");
    assert!(now_used.cpu.unwrap().0 <= 1000, "one CPU has no more to give");
    assert_eq!(reading.trend.len(), TREND);
    assert!(reading.trend.iter().all(Option::is_some), "no gap: {:?}", reading.trend);
    let unstored = fixture.store.snapshot().revision() == revision;
    assert!(unstored, "metrics are not stored");
    fixture.stop("web", 60, true).await;
    fixture.wait_state("web", VmState::Stopped).await;
    let stopped = now(&fixture);
    assert_eq!(agent.reading(uid).now, None);
    sleep(Duration::from_mins(10)).await;
    let points = agent.history(uid, begin).points;
    let last = points.last().unwrap().time;
    assert!(last <= stopped, "{last} after {stopped}");
    assert!(points.len() >= 20 * 60 / usize::try_from(STEP).unwrap());
    sleep(Duration::from_mins(70)).await;
    assert!(agent.history(uid, begin).points.is_empty(), "an hour later nothing is left");
    assert_eq!(agent.node_history(begin).points.len(), POINTS, "the node is still sampled");
}

#[tokio::test(start_paused = true)]
async fn agent_restart_resets_the_metric_history() {
    let mut fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::Never).await;
    sleep(Duration::from_mins(5)).await;
    fixture.kill_agent().await;
    sleep(Duration::from_mins(5)).await;
    let begin = now(&fixture);
    fixture.start_agent();
    let agent = fixture.agent.clone().unwrap();
    fixture
        .wait_until("a rate", |_| agent.reading(uid).now.is_some_and(|now| now.cpu.is_some()))
        .await;
    let points = agent.history(uid, Time(0)).points;
    let first = points.first().unwrap().time;
    assert!(first.0 >= begin.0 - i64::try_from(STEP).unwrap() * 1000, "{first} before {begin}");
}

#[tokio::test(start_paused = true)]
async fn a_deleted_vm_leaves_nothing_behind() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::Never).await;
    let agent = fixture.agent.clone().unwrap();
    fixture.wait_until("a measurement", |_| agent.reading(uid).now.is_some()).await;
    fixture.user.delete::<novacron_model::Vm>("web", true).await.unwrap();
    fixture.wait_gone::<novacron_model::Vm>("web").await;
    assert!(agent.history(uid, Time(0)).points.is_empty());
}
