//! Tiering policies on scripted metrics. The test plays the leader's service and the moves.

use async_trait::async_trait;
use novacron_analytics::tiering::{Context, HistoryCache, evaluate};
use novacron_control::Resource;
use novacron_control::storage::tiering;
use novacron_model::monitoring::query::{
    MetricsQuery, Point, Projects, Query, QueryResult, ResultType, Series,
};
use novacron_model::storage::tiering::report::TieringPlan;
use novacron_model::storage::tiering::{TieringMove, TieringMoveState};
use novacron_model::{Bytes, Error, Pool, Result, Task, TieringPolicy, Time, Volume, key};
use novacron_store::{Txn, object};
use serde_json::{Value, json};

use super::fixture::{World, error_text};

const HOUR: i64 = 3_600_000;

/// The operations per hour of a volume in an hour since the epoch.
struct Load(fn(&str, i64) -> u32);

#[async_trait]
impl MetricsQuery for Load {
    async fn query(&self, query: Query) -> Result<QueryResult> {
        let step = u32::try_from(query.step.unwrap().as_millis()).unwrap();
        let series = |volume: &str| {
            let point = |end: i64| {
                let hourly = f64::from(self.0(volume, (end - 1) / HOUR));
                Point { time: Time(end), value: hourly * f64::from(step) / 3_600_000.0 }
            };
            let labels = [("project", "default"), ("volume", volume)];
            Series {
                labels: labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
                points: (query.start.0..=query.end.0).step_by(step as usize).map(point).collect(),
            }
        };
        Ok(QueryResult { series: vec![series("a"), series("b")], ..QueryResult::default() })
    }

    async fn series(&self, _: Vec<String>, _: Time, _: Time, _: Projects) -> Result<QueryResult> {
        Ok(QueryResult::default())
    }

    fn validate(&self, _: &str) -> Result<ResultType> {
        Ok(ResultType::Vector)
    }
}

const BUSY_B: Load = Load(|volume, _| if volume == "b" { 50_000 } else { 10 });

/// Volume `a` fills the hot tier, and `b` is on the cold one. It is 08:00 UTC.
struct Site {
    world: World,
    load: Load,
    cache: HistoryCache,
    moves_fail: bool,
}

impl Site {
    fn new(load: Load, policy: &Value) -> Self {
        let mut world = World::single();
        for (pool, tier, volume) in [("fast", "hot", "a"), ("slow", "cold", "b")] {
            world.create::<Pool>(pool, json!({"tier": tier})).unwrap();
            let usage = json!({"path": "/srv", "total": 1_u64 << 40, "free": 1_u64 << 40});
            world.report(
                &world.key::<Pool>(pool),
                "nodes/n1",
                &json!({"node": "n1", "usage": usage}),
            );
            world.create::<Volume>(volume, json!({"size": 1 << 30, "pool": pool})).unwrap();
        }
        let spec = json!({"apply": true, "hot_capacity": Bytes::gib(2)});
        world.create::<TieringPolicy>("auto", spec).unwrap();
        world.set::<TieringPolicy>("auto", policy).unwrap();
        world.run_event_driven();
        Self { world, load, cache: HistoryCache::default(), moves_fail: false }
    }

    /// Runs for some steps, and returns the last plan.
    async fn run(&mut self, steps: usize) -> TieringPlan {
        let mut last = None;
        for _ in 0..steps {
            let policy = self.world.get::<TieringPolicy>("auto");
            self.world.advance_clock(policy.spec.step.0.cast_signed());
            let (state, now, cache) = (&self.world.snapshot(), self.world.now, &self.cache);
            let context = Context { metrics: &self.load, cache, state, check: tiering::check, now };
            let result = evaluate(context, policy.clone()).await.unwrap();
            let observed = tiering::observe(state, &policy, &result.measured, &[], now).unwrap();
            let queued = tiering::queue(state, &policy, &result.plan.moves, now).unwrap();
            self.world.commit(&observed).unwrap();
            self.world.commit(&queued).unwrap();
            assert!(queued.is_empty() || self.world.commit(&queued).is_err(), "a second leader");
            self.world.run_control_loop();
            while let Some(entry) = self.moves().iter().find(|it| it.finished.is_none()) {
                self.end_move(entry);
            }
            last = Some(result.plan);
        }
        last.unwrap()
    }

    fn end_move(&mut self, entry: &TieringMove) {
        assert_eq!(entry.state, TieringMoveState::Running);
        let (world, name) = (&mut self.world, entry.volume.name.as_str());
        let task = world.key::<Task>(&entry.task.unwrap().to_string());
        let moving = key::section(&world.key::<Volume>(name), "moving");
        let mut txn = Txn::new().delete(moving).delete(key::section(&task, "open"));
        let mut outcome = json!({"state": "succeeded", "finished": world.now});
        if self.moves_fail {
            outcome["state"] = json!("failed");
            outcome["error"] = json!(Error::unavailable("the target is full"));
        } else {
            let (old, scope) = (world.get::<Volume>(name), Some(world.project().meta.uid));
            let mut new = old.clone();
            new.spec.pool = entry.to.clone();
            object::update(&mut txn, &world.snapshot(), scope, &old, &new, Vec::new()).unwrap();
        }
        world.commit(&txn).unwrap();
        world.report(&task, "outcome", &outcome);
        world.run_control_loop();
    }

    fn moves(&self) -> Vec<TieringMove> {
        self.world.get::<TieringPolicy>("auto").status.moves
    }

    fn hot(&self) -> Vec<String> {
        let volumes = self.world.list::<Volume>().into_iter();
        volumes.filter(|it| it.spec.pool.as_str() == "fast").map(|it| it.meta.name).collect()
    }
}

#[tokio::test]
async fn an_exchange_records_its_reasons_and_gains() {
    let mut site = Site::new(BUSY_B, &json!({}));
    assert!(site.run(1).await.blocked[0].reason.contains("minimum stay"));
    site.run(3).await;
    let describe = |it: &TieringMove| (it.reason.clone(), it.predicted_gain, it.measured_gain);
    let expected = [
        ("makes space for \"b\": only 20 operations predicted in 2 h".to_owned(), -20, Some(-20)),
        ("busy: 100000 operations predicted in 2 h".to_owned(), 100_000, Some(100_000)),
    ];
    assert_eq!(site.moves().iter().map(describe).collect::<Vec<_>>(), expected);
    assert_eq!(site.hot(), ["b"]);
}

#[tokio::test]
async fn a_dry_run_a_window_and_a_budget_each_hold_moves_back() {
    for (policy, summary) in [
        (json!({"apply": false}), "2 moves of 2 GiB; dry run"),
        (json!({"windows": [{"from": "22:00", "to": "06:00"}]}), "waiting for a time window"),
        (json!({"daily_budget": Bytes::mib(2047)}), "no move is planned"),
    ] {
        let mut site = Site::new(BUSY_B, &policy);
        assert!(site.run(4).await.summary.ends_with(summary), "{summary}");
        assert_eq!(site.moves(), []);
    }
}

#[tokio::test]
async fn a_failed_demotion_skips_its_promotion_and_is_not_repeated_at_once() {
    let mut site = Site::new(BUSY_B, &json!({}));
    site.moves_fail = true;
    site.run(3).await;
    let states: Vec<_> = site.moves().iter().map(|entry| entry.state).collect();
    assert_eq!(states, [TieringMoveState::Failed, TieringMoveState::Skipped]);
    site.moves_fail = false;
    site.run(1).await;
    assert_eq!(site.hot(), ["b"]);
}

#[tokio::test]
async fn a_nightly_job_is_promoted_before_it_starts() {
    let nightly = Load(|volume, hour| match volume {
        "b" if (2..5).contains(&(hour % 24)) => 200_000,
        "b" => 0,
        _ => 30_000,
    });
    let mut site = Site::new(nightly, &json!({}));
    site.run(4 * 24 + 14).await;
    assert_eq!(site.hot(), ["a"], "at 22:00");
    assert_eq!(site.run(4).await.method, "learned");
    assert_eq!(site.hot(), ["b"], "at 02:00");
}

#[tokio::test]
async fn a_load_that_flips_every_hour_causes_no_thrashing() {
    for (step, hours, limit) in [(3600, 48, 2), (900, 24, 10)] {
        let flipping = Load(|volume, hour| u32::from((volume == "a") == (hour % 2 == 0)) * 90_000);
        let mut site = Site::new(flipping, &json!({"step": step}));
        site.run(hours * 3600 / step).await;
        assert!(site.moves().len() <= limit, "{} moves at {step} s", site.moves().len());
    }
}

#[tokio::test]
async fn an_idle_volume_is_demoted_although_its_mean_is_high() {
    // Only the first hour has I/O.
    let once = Load(|volume, hour| u32::from(volume == "a" && hour == 500_000) * 900_000);
    let mut site = Site::new(once, &json!({"idle_after": 4 * 3600}));
    site.run(4).await;
    assert_eq!(site.hot(), ["a"]);
    assert_eq!(site.run(1).await.method, "LFU");
    assert_eq!(site.moves()[0].reason, "idle: no I/O for 4 h");
}

#[tokio::test]
async fn an_idle_time_may_be_longer_than_the_history() {
    // The history covers 8.4 hours.
    let once = Load(|volume, hour| u32::from(volume == "a" && hour == 500_005) * 900_000);
    let mut site = Site::new(once, &json!({"step": 60, "idle_after": 12 * 3600}));
    site.world.advance_clock(17 * 3600);
    assert_eq!(site.run(1).await.moves, [], "11 hours after its last I/O");
    site.world.advance_clock(2 * 3600);
    assert_eq!(site.run(1).await.moves[0].reason, "idle: no I/O for 12 h");
}

#[tokio::test]
async fn a_plan_explains_unmet_pins_and_volumes_above_the_budget() {
    let pin = |tier| json!([{"label": "app", "value": "db", "tier": tier}]);
    for (policy, reason) in [
        (json!({"pins": pin("warm")}), "has no pool that it can use"),
        (json!({"pins": pin("hot"), "hot_capacity": Bytes::mib(9)}), "has no space"),
        (json!({"daily_budget": Bytes::mib(512)}), "1 GiB exceed the daily budget of 512 MiB"),
    ] {
        let mut site = Site::new(BUSY_B, &policy);
        let old = site.world.get::<Volume>("b");
        let mut new = old.clone();
        new.meta.labels.insert("app".into(), "db".into());
        site.world.submit(|request| Volume::update(request, &old, new)).unwrap();
        let blocked = site.run(1).await.blocked;
        let found = blocked.iter().find(|it| it.volume.name == "b");
        assert!(found.is_some_and(|it| it.reason.contains(reason)), "{blocked:?}");
    }
}

#[test]
fn invalid_policies_are_rejected() {
    for (spec, field) in [
        (json!({"step": 7}), "spec.step"),
        (json!({"step": 0}), "spec.step"),
        (json!({"low_watermark": 90}), "spec.low_watermark"),
        (json!({"high_watermark": 101}), "spec.high_watermark"),
        (json!({"time_zone": "Mars"}), "spec.time_zone"),
        (json!({"windows": [{"from": "02:00", "to": "02:00"}]}), "spec.windows"),
        (json!({"pins": [{"label": "", "value": "", "tier": "hot"}]}), "spec.pins"),
        (json!({"archive_to": "nowhere"}), "spec.archive_to"),
        (json!({"projects": ["nobody"]}), "spec.projects"),
    ] {
        assert!(error_text(World::single().create::<TieringPolicy>("p", spec)).contains(field));
    }
}

#[test]
fn contradictory_settings_are_explained() {
    let pin = |tier: &str| json!({"label": "app", "value": "db", "tier": tier});
    for (spec, expected) in [
        (json!({"pins": [pin("hot"), pin("cold")]}), "two tiers"),
        (json!({"high_watermark": 50}), "(50), but is 75"),
    ] {
        assert!(error_text(World::single().create::<TieringPolicy>("p", spec)).contains(expected));
    }
}
