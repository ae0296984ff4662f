//! The autoscaler with real planners and agents: leader changes, and a periodic load.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_leader::Autoscaler;
use novacron_model::autoscaling::group::ScalingGroupStatus;
use novacron_model::autoscaling::template::TemplateSpec;
use novacron_model::monitoring::query::{
    MetricsQuery, Point, Projects, Query, QueryResult, ResultType, Series,
};
use novacron_model::{Result, ScalingGroup, Template, Time, Vm};
use novacron_sim::SimUser;
use novacron_store::{Store, object};
use serde_json::{Value, json};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::fixture::{Fixture, spec};
use crate::test_cluster::{TestCluster, run_simulated};

/// Serves the query `load` from a function of the time in seconds, and has no other series.
struct Load(fn(i64) -> f64);

#[async_trait]
impl MetricsQuery for Load {
    async fn query(&self, query: Query) -> Result<QueryResult> {
        let points = vec![Point { time: query.end, value: self.0(query.end.0 / 1000) }];
        let series = (query.expression == "load").then(|| Series { points, ..Series::default() });
        Ok(QueryResult { series: series.into_iter().collect(), ..QueryResult::default() })
    }

    async fn series(&self, _: Vec<String>, _: Time, _: Time, _: Projects) -> Result<QueryResult> {
        Ok(QueryResult::default())
    }

    fn validate(&self, _: &str) -> Result<ResultType> {
        Ok(ResultType::Vector)
    }
}

/// Creates the group `web`, whose members carry a load of 10 each.
async fn create_group(user: &SimUser, mut policy: Value) {
    user.create::<Template>("app", TemplateSpec { vm: spec(), ..TemplateSpec::default() })
        .await
        .unwrap();
    policy["targets"] = json!([{"metric": "query", "query": "load", "value": 10}]);
    let health = json!({"check": "running", "warm_up": 20});
    let group = json!({"template": "app", "policy": policy, "health": health});
    user.create::<ScalingGroup>("web", serde_json::from_value(group).unwrap()).await.unwrap();
}

fn start_autoscaler(user: &SimUser, load: fn(i64) -> f64) {
    let autoscaler = Autoscaler::new(user.store.clone(), user.clock.clone(), Arc::new(Load(load)));
    tokio::spawn(async move { autoscaler.run(&|| true, CancellationToken::new()).await });
}

fn status(user: &SimUser) -> ScalingGroupStatus {
    user.get::<ScalingGroup>("web").unwrap().unwrap().status
}

/// Two autoscalers run at once, as they do while a deposed leader has not noticed yet.
#[test]
fn a_leader_change_during_a_scale_out_creates_no_extra_member() {
    for (seed, delay_ms) in [(1, 0), (2, 10), (3, 25), (4, 50), (5, 120)] {
        run_simulated(async move {
            let mut cluster = TestCluster::seeded(3, seed, None).await;
            cluster.activate_version().await;
            create_group(&cluster.user, json!({"max": 10})).await;
            cluster.wait_until("a member", |cluster| status(&cluster.user).serving == 1).await;
            start_autoscaler(&cluster.user, |_| 60.0);
            start_autoscaler(&cluster.user, |_| 60.0);
            sleep(Duration::from_millis(delay_ms)).await;
            let leader = cluster.store.leader().unwrap().number();
            cluster.kill(leader).await;
            sleep(Duration::from_secs(5)).await;
            cluster.start(leader).await;
            cluster.wait_until("six members", |cluster| status(&cluster.user).serving == 6).await;
            sleep(Duration::from_secs(30)).await;
            let vms = object::list::<Vm>(&cluster.store.snapshot(), None);
            let status = status(&cluster.user);
            assert_eq!((vms.len(), status.fleet.sequence), (6, 6), "seed {seed}");
            assert_eq!(status.decisions.len(), 1, "seed {seed}");
        });
    }
}

/// The number of members that serve just before the fourth peak and in the trough before it.
async fn before_the_fourth_peak(mode: &str) -> (u32, u32) {
    let fixture = Fixture::new().await;
    let policy = json!({
        "max": 6, "predictive": mode, "season": 240, "interval": 4, "window": 4, "stabilization": 8,
    });
    create_group(&fixture.user, policy).await;
    // The clock starts at a multiple of 240 s, and each peak lasts from second 160 to 240.
    start_autoscaler(&fixture.user, |second| if second % 240 >= 160 { 35.0 } else { 5.0 });
    let until = |second: i64| {
        let elapsed = fixture.user.clock.now().0 - 1_800_000_000_000;
        sleep(Duration::from_millis((second * 1000 - elapsed).unsigned_abs()))
    };
    until(3 * 240 + 100).await;
    let trough = status(&fixture.user).serving;
    until(3 * 240 + 160).await;
    (trough, status(&fixture.user).serving)
}

#[test]
fn only_a_predictive_group_has_grown_when_the_fourth_peak_begins() {
    let (trough, peak) = run_simulated(before_the_fourth_peak("on"));
    assert!(trough == 1 && peak >= 4, "{trough} in the trough, {peak} at the peak");
    assert_eq!(run_simulated(before_the_fourth_peak("forecast_only")), (1, 1));
}
