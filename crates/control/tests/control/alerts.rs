//! Alert rules, silences and the timing of notifications, with a manual clock.

use novacron_control::monitoring::evaluate::{self, ALERTS_MAX, RuleOutcome};
use novacron_control::monitoring::{Finding, built_in, notify};
use novacron_model::monitoring::alert::{AlertScope, AlertState};
use novacron_model::{Alert, AlertRoute, AlertRule, Pool, Seconds, Silence};
use novacron_store::{Txn, object, version};
use serde_json::{Value, json};

use crate::fixture::World;

fn world(rule: Value) -> World {
    let mut world = World::single();
    world.create::<AlertRule>("busy", rule).unwrap();
    world.create::<AlertRoute>("ops", json!({"url": "https://example.org/a"})).unwrap();
    world
}

fn plan(world: &mut World, rule: &str, findings: Vec<Finding>) -> Txn {
    let (state, rule, now) = (world.snapshot(), world.get::<AlertRule>(rule), world.now);
    let outcome = RuleOutcome { findings, ..RuleOutcome::default() };
    evaluate::apply(&state, &rule, &outcome, now, &mut || world.fresh_uid()).unwrap()
}

fn findings(vms: &[&str]) -> Vec<Finding> {
    vms.iter().map(|vm| Finding::new("busy").label("vm", vm)).collect()
}

/// Lets time pass, evaluates the rule, and returns the notifications that the route then sends.
fn step(world: &mut World, seconds: i64, vms: &[&str]) -> String {
    world.advance_clock(seconds);
    let txn = plan(world, "busy", findings(vms));
    world.commit(&txn).unwrap();
    world.commit(&evaluate::maintain(&world.snapshot(), world.now).unwrap()).unwrap();
    let mut sent = Vec::new();
    for notification in notify::due(&world.snapshot(), &world.get("ops"), world.now).unwrap() {
        let route = world.get("ops");
        let txn = notify::record(&world.snapshot(), &route, &notification, None, world.now);
        world.commit(&txn.unwrap()).unwrap();
        let alerts = notification.alerts.iter();
        sent.extend(alerts.map(|it| format!("{} {:?}", it.spec.labels["vm"], it.status.state)));
    }
    sent.sort();
    sent.join(", ")
}

fn states(world: &World) -> Vec<AlertState> {
    world.list::<Alert>().iter().map(|alert| alert.status.state).collect()
}

#[test]
fn an_alert_fires_only_after_an_unbroken_wait() {
    let mut world = world(json!({"expr": "x", "for": "5m"}));
    step(&mut world, 0, &["a"]);
    step(&mut world, 299, &["a"]);
    assert_eq!(states(&world), [AlertState::Pending]);
    step(&mut world, 1, &[]);
    assert_eq!(states(&world), []);
    step(&mut world, 1, &["a"]);
    step(&mut world, 300, &["a"]);
    assert_eq!(states(&world), [AlertState::Firing]);
    assert!(plan(&mut world, "busy", findings(&["a"])).is_empty());
}

#[test]
fn a_group_waits_then_reports_changes_and_repeats() {
    let mut world = world(json!({"expr": "x"}));
    assert_eq!(step(&mut world, 0, &["a"]), "");
    assert_eq!(step(&mut world, 30, &["a", "b"]), "a Firing, b Firing");
    assert_eq!(step(&mut world, 10, &["b"]), "");
    assert_eq!(step(&mut world, 290, &["b"]), "a Resolved, b Firing");
    assert_eq!(step(&mut world, 14_399, &["b"]), "");
    assert_eq!(step(&mut world, 1, &["b"]), "b Firing");
    assert_eq!(step(&mut world, 300, &[]), "b Resolved");
    // A second occurrence does not wait for the repeat interval.
    assert_eq!(step(&mut world, 300, &["b"]), "b Firing");
    assert_eq!(step(&mut world, -86_400, &[]), "b Resolved");
    step(&mut world, 2 * 86_400, &[]);
    assert_eq!(states(&world), []);
}

#[test]
fn a_flapping_condition_stays_one_alert() {
    let mut world = world(json!({"expr": "x", "keep_firing_for": "2m"}));
    for vms in [&["a"][..], &[], &[], &["a"], &[], &[]] {
        step(&mut world, 100, vms);
        assert_eq!(states(&world), [AlertState::Firing]);
    }
    step(&mut world, 20, &[]);
    assert_eq!(states(&world), [AlertState::Resolved]);
}

#[test]
fn a_silence_hides_new_alerts_but_not_the_end_of_a_reported_one() {
    let mut world = world(json!({"expr": "x"}));
    step(&mut world, 0, &["a"]);
    assert_eq!(step(&mut world, 30, &["a"]), "a Firing");
    let silence = json!({"matchers": {"vm": "*"}, "ends": world.now.plus(Seconds(1000))});
    world.create::<Silence>("quiet", silence).unwrap();
    assert_eq!(step(&mut world, 300, &["a", "b"]), "");
    assert_eq!(step(&mut world, 300, &[]), "a Resolved");
    assert_eq!(step(&mut world, 500, &[]), "");
    world.run_planners();
    assert!(world.find::<Silence>("quiet").is_none());
}

#[test]
fn an_alert_that_ended_while_the_receiver_was_down_is_still_reported() {
    let mut world = world(json!({"expr": "x"}));
    step(&mut world, 0, &["a"]);
    assert_eq!(step(&mut world, 600, &[]), "a Resolved");
}

#[test]
fn two_leaders_cannot_raise_the_same_alert() {
    let mut world = world(json!({"expr": "x"}));
    let first = plan(&mut world, "busy", findings(&["a"]));
    let second = plan(&mut world, "busy", findings(&["a"]));
    world.commit(&first).unwrap();
    assert!(world.commit(&second).is_err());
}

#[test]
fn a_label_of_a_rule_can_copy_a_label_of_the_series_but_not_its_value() {
    let mut world = world(json!({"expr": "x", "labels": {"host": "vm-{{ $labels.vm }}"}}));
    step(&mut world, 0, &["a"]);
    assert_eq!(world.list::<Alert>()[0].spec.labels["host"], "vm-a");
    assert!(world.set::<AlertRule>("busy", &json!({"labels": {"host": "{{ $value }}"}})).is_err());
}

#[test]
fn a_rule_reports_series_that_share_one_alert() {
    let mut world = world(json!({"expr": "x"}));
    step(&mut world, 0, &["a", "a"]);
    assert_eq!(states(&world), [AlertState::Firing]);
    assert!(world.get::<AlertRule>("busy").status.error.unwrap().contains("share one alert"));
    step(&mut world, 15, &["a", "b"]);
    assert_eq!(world.get::<AlertRule>("busy").status.error, None);
}

#[test]
fn a_rule_has_a_limited_number_of_alerts_which_end_with_it() {
    let mut world = world(json!({"expr": "x"}));
    let names: Vec<String> = (0..=ALERTS_MAX).map(|number| format!("vm-{number}")).collect();
    step(&mut world, 0, &names.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(states(&world), [AlertState::Firing; ALERTS_MAX]);
    assert!(world.get::<AlertRule>("busy").status.error.unwrap().contains("dropped"));
    world.delete::<AlertRule>("busy", false).unwrap();
    world.commit(&evaluate::maintain(&world.snapshot(), world.now).unwrap()).unwrap();
    assert_eq!(states(&world), [AlertState::Resolved; ALERTS_MAX]);
}

#[test]
fn a_built_in_rule_gives_the_project_only_its_own_summary() {
    let mut world = World::single();
    let (state, now) = (world.snapshot(), world.now);
    let txn = built_in::install(&state, now, &mut || world.fresh_uid()).unwrap();
    world.commit(&txn).unwrap();
    assert!(world.delete::<AlertRule>("node-down", false).is_err());
    assert!(world.set::<AlertRule>("node-down", &json!({"expr": "x"})).is_err());
    world.set::<AlertRule>("node-down", &json!({"severity": "info"})).unwrap();
    let finding = Finding::new("names a neighbour").in_project("default").tenant_summary("slow");
    let txn = plan(&mut world, "node-down", vec![finding]);
    world.commit(&txn).unwrap();
    let alerts = object::list::<Alert>(&world.snapshot(), None);
    assert_eq!(alerts.len(), 2);
    for alert in alerts {
        let is_project = alert.spec.scope == AlertScope::Project;
        assert_eq!(alert.status.evaluation.summary == "slow", is_project);
    }
}

#[test]
fn the_rule_for_replicated_volumes_comes_with_their_pool_whatever_names_users_have_taken() {
    let install = |world: &mut World| {
        let (state, now) = (world.snapshot(), world.now);
        let txn = built_in::install(&state, now, &mut || world.fresh_uid()).unwrap();
        world.commit(&txn).unwrap();
        let mut rules = world.list::<AlertRule>();
        rules.retain(|rule| {
            built_in::find(rule).is_some_and(|known| known.name == "volume-degraded")
        });
        rules.into_iter().map(|rule| rule.meta.name).collect::<Vec<_>>()
    };
    let mut world = World::single();
    world.activate_version(version::KNOWN);
    assert!(install(&mut world).is_empty());
    let own = json!({"expr": "x", "scope": "cluster"});
    world.create::<AlertRule>("volume-degraded", own).unwrap();
    let pool = json!({"kind": "drbd", "lvm": {"volume_group": "vg0", "thin_pool": "thin"}});
    world.create::<Pool>("mirror", pool).unwrap();
    assert_eq!(install(&mut world.fork()), ["volume-degraded-2"]);
    world.delete::<AlertRule>("volume-degraded", false).unwrap();
    assert_eq!(install(&mut world), ["volume-degraded"]);
    assert_eq!(install(&mut world), ["volume-degraded"]);
}

#[test]
fn a_password_does_not_follow_a_route_to_another_host() {
    let mut world = world(json!({"expr": "x"}));
    world.set::<AlertRoute>("ops", &json!({"password": "secret"})).unwrap();
    world.set::<AlertRoute>("ops", &json!({"url": "https://example.org/b"})).unwrap();
    let moved = world.set::<AlertRoute>("ops", &json!({"url": "https://example.com/b"}));
    assert_eq!(moved.unwrap_err().field.as_deref(), Some("spec.password"));
    assert_eq!(world.get::<AlertRoute>("ops").status.endpoint, "https://example.org");
}

#[test]
fn a_rule_that_cannot_be_decoded_resolves_no_alert() {
    let mut world = world(json!({"expr": "x"}));
    step(&mut world, 0, &["a"]);
    let damaged = world.key::<AlertRule>("busy");
    crate::undecodable::damage(&mut world, &damaged);

    world.commit(&evaluate::maintain(&world.snapshot(), world.now).unwrap()).unwrap();

    assert_eq!(states(&world), [AlertState::Firing]);
}
