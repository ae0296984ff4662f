//! The decisions of scaling policies, and their replay on past load.

use novacron_control::autoscaling::evaluation::{Evaluator, Predictions};
use novacron_control::autoscaling::replay::simulate;
use novacron_control::autoscaling::signals::{self, Readings};
use novacron_control::monitoring::built_in::{self, Check};
use novacron_model::autoscaling::simulation::ScalingSimulation;
use novacron_model::monitoring::query::{Point, QueryResult, Series};
use novacron_model::{Bytes, Result, ScalingGroup, Vm};
use serde_json::{Value, json};

use super::fixture::World;
use super::scaling_groups::{pass, status, with_group};

struct Scaled {
    world: World,
    evaluator: Evaluator,
    /// The forecast of every signal.
    forecast: Option<f64>,
}

impl Scaled {
    fn new(policy: &Value) -> Self {
        let mut world = with_group(World::new(&[("n1", 64, 512)]), &json!({"policy": policy}));
        pass(&mut world, 60);
        Self { world, evaluator: Evaluator::default(), forecast: None }
    }

    /// Evaluates every 15 s. `load` gives a member's value from its position and the group's size.
    /// Returns the desired size.
    fn run(&mut self, seconds: u32, load: impl Fn(usize, f64) -> Option<f64>) -> u32 {
        for _ in 0..seconds / 15 {
            let (group, now) = (self.world.get::<ScalingGroup>("web"), self.world.now);
            let members = group.status.fleet.members.iter().enumerate();
            let series = members.filter_map(|(position, member)| {
                let value = load(position, f64::from(group.status.serving))?;
                let labels = [("vm".to_owned(), member.name.to_string())].into();
                Some(Series { labels, points: vec![Point { time: now, value }] })
            });
            let result = QueryResult { series: series.collect(), ..QueryResult::default() };
            let (mut readings, mut predictions) = (Readings::new(), Predictions::new());
            for signal in signals::all(&group.spec.policy) {
                predictions.extend(self.forecast.map(|peak| (signal.clone(), peak)));
                let reading = signals::read(&group, &signal, &result, now);
                readings.extend(reading.map(|reading| (signal, reading)));
            }
            let state = self.world.snapshot();
            let evaluation = self.evaluator.evaluate(&state, &group, &readings, &predictions, now);
            if let Some(txn) = evaluation.unwrap().txn {
                self.world.commit(&txn).unwrap();
            }
            pass(&mut self.world, 15);
        }
        status(&self.world).desired
    }

    /// Spreads a total load evenly.
    fn run_at(&mut self, seconds: u32, total: f64) -> u32 {
        self.run(seconds, |_, size| Some(total / size))
    }
}

fn tracking(fields: &Value) -> Scaled {
    let mut policy = json!({"min": 2, "max": 10, "targets": [{"metric": "cpu", "value": 50}]});
    for (field, value) in fields.as_object().unwrap() {
        policy[field] = value.clone();
    }
    Scaled::new(&policy)
}

#[test]
fn a_target_scales_out_at_once_and_in_after_the_stabilization_window() {
    let mut group = tracking(&json!({}));
    assert_eq!(group.run_at(15, 190.0), 4);
    let decision = status(&group.world).decisions.pop().unwrap();
    assert_eq!(decision.reason, "cpu is 95% per member, target 50%");
    assert_eq!((decision.from, decision.to, decision.inputs[0].value), (2, 4, Some(95.0)));
    assert_eq!(group.run_at(600, 190.0), 4);
    assert_eq!(group.run_at(285, 110.0), 4);
    assert_eq!(group.run_at(30, 110.0), 3);
    assert_eq!(status(&group.world).decisions.len(), 2, "steady load records nothing");
}

#[test]
fn missing_and_non_finite_metrics_never_cause_a_scale_in() {
    let mut group = tracking(&json!({"size": 5}));
    assert_eq!(group.run(1800, |_, _| None), 5);
    assert!(status(&group.world).reason.unwrap().contains("cpu is missing"));
    assert_eq!(group.run(1800, |position, _| (position > 0).then_some(1.0)), 5);
    assert_eq!(group.run(1800, |position, _| Some(if position == 0 { f64::NAN } else { 1.0 })), 5);
    assert_eq!(group.run(15, |position, _| (position > 0).then_some(100.0)), 8, "it still grows");
    assert_eq!(group.run(900, |_, _| Some(1.0)), 2);
    assert_eq!(status(&group.world).reason, None);
}

#[test]
fn a_group_whose_query_returns_nothing_raises_an_alert() {
    let rule = built_in::ALL.iter().find(|rule| rule.name == "scaling-group-stuck").unwrap();
    let Check::State(check) = rule.check else { panic!("it needs no metrics") };
    let targets = json!([{"metric": "query", "query": "sum(queue_lenght)", "value": 50}]);
    for min in [2, 0] {
        let mut group = tracking(&json!({"min": min, "size": min, "targets": targets}));
        let findings = |world: &World| check(&world.snapshot(), world.now);
        assert!(findings(&group.world).is_empty());
        group.run(300, |_, _| None);
        let summary = &findings(&group.world)[0].summary;
        assert!(
            summary.contains("cannot follow its load: the metric query is missing"),
            "{summary}"
        );
        if min > 0 {
            group.run_at(15, 60.0);
            assert!(findings(&group.world).is_empty());
        }
    }
}

#[test]
fn a_new_leader_waits_a_whole_window_before_a_scale_in() {
    let mut group = tracking(&json!({"size": 5}));
    assert_eq!(group.run_at(240, 10.0), 5);
    group.evaluator = Evaluator::default();
    assert_eq!(group.run_at(240, 10.0), 5);
    assert_eq!(group.run_at(90, 10.0), 2);
}

#[test]
fn the_forecast_adds_members_but_never_removes_needed_ones() {
    let mut group = tracking(&json!({"predictive": "on"}));
    group.forecast = Some(300.0);
    assert_eq!(group.run_at(15, 60.0), 6);
    group.forecast = Some(0.0);
    assert_eq!(group.run_at(900, 180.0), 4);
    let mut watching = tracking(&json!({"predictive": "forecast_only"}));
    watching.forecast = Some(300.0);
    assert_eq!(watching.run_at(15, 130.0), 3);
    assert_eq!(status(&watching.world).decisions[0].predicted, Some(6));
}

#[test]
fn a_member_is_kept_while_the_forecast_is_just_below_its_need() {
    let mut group = tracking(&json!({"predictive": "on"}));
    for (forecast, size) in [(245.0, 5), (255.0, 6), (245.0, 6), (235.0, 5)] {
        group.forecast = Some(forecast);
        assert_eq!(group.run_at(600, 60.0), size, "{forecast}");
    }
}

#[test]
fn steps_wait_for_their_effect_and_obey_cooldowns() {
    let step = |bound: &str, value: u32, change: i32| {
        let metric = "cpu";
        json!({"metric": metric, bound: value, "change": change})
    };
    let steps = [step("above", 70, 1), step("above", 90, 3), step("below", 30, -1)];
    let policy =
        json!({"min": 2, "max": 10, "steps": steps, "stabilization": 0, "scale_in_cooldown": 300});
    let mut group = Scaled::new(&policy);
    assert_eq!(group.run(60, |_, _| Some(95.0)), 5);
    assert_eq!(group.run(15, |_, _| Some(75.0)), 6);
    assert_eq!(group.run(600, |_, _| Some(50.0)), 6);
    assert_eq!(group.run(300, |_, _| Some(10.0)), 5);
    assert_eq!(group.run(15, |_, _| Some(10.0)), 4);
}

#[test]
fn a_schedule_raises_the_minimum_during_its_period() {
    // The world begins at 08:00.
    let schedules = json!([{"days": ["fri"], "from": "08:10", "until": "08:20", "min": 4}]);
    let mut group = Scaled::new(&json!({"max": 5, "schedules": schedules}));
    assert_eq!(group.run(480, |_, _| None), 1);
    assert_eq!(group.run(600, |_, _| None), 4);
    assert_eq!(group.run(120, |_, _| None), 1);
}

#[test]
fn members_grow_within_their_bounds_once_the_group_is_at_its_maximum() {
    let vertical = json!({"max_cpus": 2, "max_memory": 1_u64 << 31, "utilization": 50});
    let mut group = tracking(&json!({"max": 3, "vertical": vertical}));
    let sizes = |group: &Scaled| {
        let vms = group.world.list::<Vm>();
        vms.iter().map(|vm| (vm.spec.cpus, vm.spec.memory)).collect::<Vec<_>>()
    };
    assert_eq!(group.run(120, |_, _| Some(45.0)), 2);
    assert_eq!(sizes(&group), [(1, Bytes::gib(1)); 2]);
    assert_eq!(group.run(600, |_, _| Some(99.0)), 3);
    assert_eq!(sizes(&group), [(2, Bytes::gib(2)); 3]);
    assert_eq!(group.run(1200, |_, _| Some(5.0)), 2);
    assert_eq!(sizes(&group), [(1, Bytes::gib(1)); 2]);
}

fn replay(values: &Value, predictive: &str, peak: Option<f64>) -> Result<ScalingSimulation> {
    let targets = json!([{"metric": "requests", "value": 10}]);
    let policy = json!({"max": 50, "targets": targets, "predictive": predictive});
    let request = json!({"policy": policy, "values": values, "step": 60, "startup": 120});
    simulate(&serde_json::from_value(request).unwrap(), &mut |_, _| peak)
}

#[test]
fn a_replay_counts_the_time_until_new_members_serve() {
    let jump = json!([10, 10, 10, 10, 10, 30, 30, 30, 30, 30]);
    let rounded = |result: ScalingSimulation| {
        format!("{:.0}% {:.0} min", result.policy.under_provisioned, result.policy.vm_hours * 60.0)
    };
    // The jump is seen after one minute, and the new members serve two minutes later.
    assert_eq!(rounded(replay(&jump, "off", None).unwrap()), "30% 18 min");
    assert_eq!(rounded(replay(&jump, "on", Some(30.0)).unwrap()), "0% 28 min");
}

#[test]
fn empty_constant_and_invalid_series_give_a_clear_result() {
    let constant = replay(&json!([25, null, 25, 25]), "off", None).unwrap();
    assert_eq!((constant.policy.scale_outs, constant.policy.scale_ins), (0, 0));
    assert!(constant.policy.under_provisioned.abs() < 1e-9);
    for (values, expected) in
        [(json!([]), "no values"), (json!([null]), "no values"), (json!([1, -1]), "value 2")]
    {
        assert!(replay(&values, "off", None).unwrap_err().message.contains(expected), "{values}");
    }
}
