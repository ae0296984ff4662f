//! BMCs, power operations and power fencing.

mod outages;

use std::collections::BTreeSet;
use std::time::Duration;

use novacron_control::Resource;
use novacron_control::cluster::bmc::checks::{self, CheckInputs};
use novacron_control::cluster::bmc::fencing::{self, FencingTimers};
use novacron_control::cluster::bmc::power::{self, PendingOperation};
use novacron_control::cluster::{maintenance, member, node};
use novacron_model::cluster::bmc::BmcState;
use novacron_model::cluster::bmc::power::{PowerOffRequest, PowerState};
use novacron_model::cluster::member::MemberRole;
use novacron_model::cluster::node::NodeState::{Fenced, Lost, Ready, Suspect};
use novacron_model::cluster::node::PlannedRestart;
use novacron_model::request::{DrainRequest, StopRequest};
use novacron_model::{Bmc, Bytes, Error, Member, Name, Node, Object, Result, Seconds, Vm};
use novacron_store::{Txn, object};
use serde_json::{Value, json};
use uuid::Uuid;

use super::failover::set_health;
use super::fixture::{World, error_text};

const DELAY: u64 = 120;

/// The voters `a`, `b` and `c`, and the workers `d` and `e`.
fn cluster() -> World {
    let names = ["a", "b", "c", "d", "e"];
    let mut world = World::new(&names.map(|name| (name, 8, 64)));
    for (number, name) in (1..).zip(names) {
        let role = if number <= 3 { MemberRole::Voter } else { MemberRole::Worker };
        world.add_member(name, number, role);
    }
    world.activate_version(5);
    world
}

fn spec(node: &str) -> Value {
    json!({"url": format!("ipmi://{node}"), "user": "u", "password": "p", "fencing": true})
}

/// With a verified BMC and power fencing on every node.
fn fenced_cluster() -> World {
    let mut world = cluster();
    for name in ["a", "b", "c", "d", "e"] {
        world.create::<Bmc>(name, spec(name)).unwrap();
        check(&mut world, name, "a", &Ok(PowerState::On));
    }
    world
}

fn check(world: &mut World, node: &str, checker: &str, read: &Result<PowerState>) {
    let state = world.snapshot();
    let inputs = CheckInputs::of_bmc(&state, &world.get(node)).unwrap();
    let checker = Name::new(checker).unwrap();
    world
        .commit(&checks::record(&state, node, &checker, inputs, read, world.now).unwrap())
        .unwrap();
}

fn shown(world: &World, node: &str) -> Object<Bmc> {
    let mut bmc = world.get(node);
    Bmc::complete(&world.snapshot(), &mut bmc);
    bmc
}

fn due(world: &World, timers: &mut FencingTimers, second: u64) -> Vec<String> {
    timers.advance(&world.snapshot(), Duration::from_secs(second))
}

/// The nodes that are powered off if nothing changes for a day.
fn eventually_due(world: &World) -> Vec<String> {
    let mut timers = FencingTimers::default();
    due(world, &mut timers, 0);
    due(world, &mut timers, 86_400)
}

fn pending(world: &World, node: &str) -> PendingOperation {
    let mut all = PendingOperation::list(&world.snapshot()).into_iter();
    all.find(|pending| pending.bmc.name() == node).unwrap()
}

fn start_fencing(world: &mut World, node: &str) -> PendingOperation {
    world.commit(&fencing::start(&world.snapshot(), node, world.now).unwrap()).unwrap();
    pending(world, node)
}

fn may_power_off(world: &World, pending: &PendingOperation) -> Result<()> {
    pending.check_power_off(&world.snapshot(), &BTreeSet::from([1, 2, 3]), world.now)
}

fn record_off(world: &mut World, pending: &PendingOperation) {
    world.commit(&pending.record_off(&world.snapshot(), world.now).unwrap()).unwrap();
}

fn finish(world: &mut World, pending: &PendingOperation, outcome: Result<()>) {
    world.commit(&pending.finish(&world.snapshot(), outcome, world.now).unwrap()).unwrap();
}

fn request_off(world: &mut World, node: &str, force: bool) -> Result<Option<Uuid>> {
    let bmc = world.get(node);
    world.submit(|request| power::power_off(request, &bmc, PowerOffRequest { force }))
}

fn restart_daemon(world: &mut World, node: &str) {
    let mut report = world.get::<Node>(node).status.report.unwrap();
    report.started = report.started.plus(Seconds(1));
    world.report(&world.key::<Node>(node), "report", &report);
}

fn state(world: &World, node: &str) -> novacron_model::cluster::node::NodeState {
    world.get::<Node>(node).status.state
}

#[test]
fn a_lost_node_is_fenced_after_the_delay_and_only_once_its_bmc_reports_off() {
    let mut world = fenced_cluster();
    let mut timers = FencingTimers::default();
    set_health(&mut world, "b", Suspect);
    assert!(eventually_due(&world).is_empty());
    set_health(&mut world, "b", Lost);
    assert!(due(&world, &mut timers, 1000).is_empty());
    assert!(due(&world, &mut timers, 1000 + DELAY - 1).is_empty());
    assert_eq!(due(&world, &mut timers, 1000 + DELAY), ["b"]);

    for _ in 0..2 {
        let attempt = start_fencing(&mut world, "b");
        assert_eq!(may_power_off(&world, &attempt), Ok(()));
        assert!(eventually_due(&world).is_empty(), "one attempt at a time");
        finish(&mut world, &attempt, Err(Error::unavailable("it stays on")));
        assert_eq!(state(&world, "b"), Lost);
    }
    assert_eq!(world.events().matches("is being powered off").count(), 1);
    assert_eq!(world.events().matches("was not fenced: it stays on").count(), 1);

    let attempt = start_fencing(&mut world, "b");
    record_off(&mut world, &attempt);
    assert_eq!(state(&world, "b"), Fenced);
    assert!(eventually_due(&world).is_empty());
}

#[test]
fn the_same_failure_is_reported_again_for_a_later_loss() {
    let mut world = fenced_cluster();
    for count in 1..=2 {
        set_health(&mut world, "b", Lost);
        let attempt = start_fencing(&mut world, "b");
        finish(&mut world, &attempt, Err(Error::unavailable("no answer")));
        assert_eq!(world.events().matches("was not fenced").count(), count);
        world.advance_clock(60);
        set_health(&mut world, "b", Ready);
    }
}

#[test]
fn a_bmc_that_stays_off_while_its_node_responds_is_no_longer_trusted() {
    for is_lost in [true, false] {
        let mut world = fenced_cluster();
        check(&mut world, "d", "a", &Ok(PowerState::Off));
        check(&mut world, "d", "a", &Ok(PowerState::Off));
        assert!(world.get::<Bmc>("d").status.verified_at.is_some(), "it may just have lost power");
        world.advance_clock(60);
        if is_lost {
            set_health(&mut world, "d", Lost);
        }
        check(&mut world, "d", "a", &Ok(PowerState::Off));
        assert_eq!(world.get::<Bmc>("d").status.verified_at.is_some(), is_lost);
    }
}

#[test]
fn a_restored_state_contacts_no_bmc() {
    let mut world = fenced_cluster();
    let mut report = world.get::<Node>("b").status.report.unwrap();
    report.simulated = false;
    world.report(&world.key::<Node>("b"), "report", &report);
    let uid = world.fresh_uid();
    let restored =
        member::start_over(&world.snapshot(), world.now, uid, &Name::new("a").unwrap(), 1);
    world.commit(&restored.unwrap()).unwrap();
    assert_eq!(CheckInputs::of_bmc(&world.snapshot(), &world.get("a")), None);
    assert_eq!(CheckInputs::of_bmc(&world.snapshot(), &world.get("b")), None);
}

#[test]
fn a_corrected_url_does_not_wait_for_the_boot_of_the_wrong_machine() {
    let mut world = fenced_cluster();
    let bmc = world.get("d");
    world.submit(|request| power::power_on(request, &bmc)).unwrap();
    let operation = pending(&world, "d");
    record_off(&mut world, &operation);
    finish(&mut world, &operation, Ok(()));
    world.set::<Bmc>("d", &json!({"url": "ipmi://right", "password": "p"})).unwrap();
    check(&mut world, "d", "a", &Ok(PowerState::On));
    assert_eq!(shown(&world, "d").status.fencing_suspended, None);
}

#[test]
fn a_node_that_returned_is_neither_powered_off_nor_fenced_by_the_old_attempt() {
    let mut world = fenced_cluster();
    set_health(&mut world, "b", Lost);
    let attempt = start_fencing(&mut world, "b");
    let stale = attempt.record_off(&world.snapshot(), world.now).unwrap();
    for health in [Ready, Lost] {
        set_health(&mut world, "b", health);
        assert!(error_text(may_power_off(&world, &attempt)).contains("has come back"));
        assert!(world.commit(&stale).is_err());
    }
    record_off(&mut world, &attempt);
    assert_eq!(state(&world, "b"), Lost);
}

#[test]
fn a_planned_outage_is_never_fenced() {
    let plans: [fn(&mut World, &Object<Node>); 3] = [
        |world, _| {
            let restart = PlannedRestart { seconds: Seconds(120), is_suspension: false };
            world.report(&world.key::<Node>("b"), "absence", &restart);
        },
        |world, b| {
            world.submit(|request| node::stop_guests(request, b, &StopRequest::default())).unwrap();
        },
        |world, b| {
            let body = DrainRequest::default();
            world.submit(|request| maintenance::drain(request, b, &body)).unwrap();
        },
    ];
    for plan in plans {
        let mut world = fenced_cluster();
        let b = world.get("b");
        plan(&mut world, &b);
        set_health(&mut world, "b", Lost);
        assert!(eventually_due(&world).is_empty());
        assert!(shown(&world, "b").status.fencing_suspended.is_some());
    }
}

#[test]
fn a_node_that_died_during_a_suspension_of_ha_is_fenced_afterwards() {
    let mut world = fenced_cluster();
    let extension = PlannedRestart { seconds: Seconds(1800), is_suspension: true };
    world.report(&world.key::<Node>("b"), "absence", &extension);

    set_health(&mut world, "b", Lost);
    assert_eq!(eventually_due(&world), ["b"]);
}

#[test]
fn a_general_outage_suspends_fencing_and_restarts_the_delay() {
    let mut world = fenced_cluster();
    let mut timers = FencingTimers::default();
    set_health(&mut world, "d", Lost);
    due(&world, &mut timers, 0);
    set_health(&mut world, "e", Suspect);
    assert!(due(&world, &mut timers, DELAY).is_empty());
    let reason = shown(&world, "d").status.fencing_suspended.unwrap();
    assert!(reason.starts_with("2 of 5 nodes are not responding"), "{reason}");
    set_health(&mut world, "e", Ready);
    assert!(due(&world, &mut timers, 2 * DELAY).is_empty(), "d may be about to return too");
    assert_eq!(due(&world, &mut timers, 3 * DELAY), ["d"]);

    let attempt = start_fencing(&mut world, "d");
    set_health(&mut world, "e", Lost);
    assert!(error_text(may_power_off(&world, &attempt)).contains("2 of 5 nodes"));
}

#[test]
fn turning_fencing_off_stops_an_attempt() {
    let mut world = fenced_cluster();
    set_health(&mut world, "b", Lost);
    let attempt = start_fencing(&mut world, "b");
    world.set::<Bmc>("b", &json!({"fencing": false})).unwrap();
    assert!(error_text(may_power_off(&world, &attempt)).contains("was turned off"));
    finish(&mut world, &attempt, Err(Error::conflict("off")));
    assert!(eventually_due(&world).is_empty());
}

#[test]
fn the_bmc_of_a_machine_that_is_off_fences_no_other() {
    let mut world = fenced_cluster();
    world.set::<Bmc>("b", &json!({"url": "ipmi://spare", "password": "p"})).unwrap();
    check(&mut world, "b", "a", &Ok(PowerState::Off));
    assert!(shown(&world, "b").status.reason.unwrap().contains("but the node is responding"));
    set_health(&mut world, "b", Lost);
    check(&mut world, "b", "a", &Ok(PowerState::On));
    assert!(eventually_due(&world).is_empty());
    request_off(&mut world, "b", false).unwrap();
    let operation = pending(&world, "b");
    record_off(&mut world, &operation);
    assert_eq!(state(&world, "b"), Lost);
}

#[test]
fn another_machine_with_the_same_name_does_not_inherit_the_bmc() {
    let mut world = fenced_cluster();
    let mut txn = Txn::new();
    object::remove(&mut txn, &world.snapshot(), None, &world.get::<Member>("d"));
    world.commit(&txn).unwrap();
    world.add_member("d", 9, MemberRole::Worker);
    assert_eq!(CheckInputs::of_bmc(&world.snapshot(), &world.get("d")), None);
    assert!(error_text(request_off(&mut world, "d", true)).contains("may be another machine"));
    world.set::<Bmc>("d", &json!({"password": "p"})).unwrap();
    assert_eq!(world.get::<Bmc>("d").status.verified_at, None);
    request_off(&mut world, "d", true).unwrap();

    world.delete::<Member>("e", true).unwrap();
    assert!(world.find::<Bmc>("e").is_none());
}

#[test]
fn a_power_cycle_fences_a_lost_node_and_lets_it_boot() {
    for is_lost in [true, false] {
        let mut world = fenced_cluster();
        if is_lost {
            set_health(&mut world, "d", Lost);
        }
        let bmc = world.get("d");
        let body = PowerOffRequest::default();
        let task = world.submit(|request| power::power_cycle(request, &bmc, body)).unwrap();
        let operation = pending(&world, "d");
        assert!(operation.needs_power_off());
        record_off(&mut world, &operation);
        assert_eq!(state(&world, "d"), if is_lost { Fenced } else { Ready });
        assert!(!pending(&world, "d").needs_power_off(), "a new leader only powers it on");
        finish(&mut world, &operation, Ok(()));
        world.run_control_loop();
        assert_eq!(world.outcome(task), "succeeded");

        set_health(&mut world, "d", Lost);
        assert!(eventually_due(&world).is_empty(), "it is booting");
        restart_daemon(&mut world, "d");
        assert_eq!(eventually_due(&world), ["d"]);
    }
}

#[test]
fn power_is_not_cut_under_guests_without_force_nor_at_the_cost_of_the_quorum() {
    let mut world = fenced_cluster();
    let vm = json!({"run": "running", "cpus": 1, "memory": Bytes::gib(1), "nics": []});
    world.create::<Vm>("web", vm).unwrap();
    world.run();
    assert!(error_text(request_off(&mut world, "a", false)).contains("runs 1 VM"));
    request_off(&mut world, "a", true).unwrap();
    assert!(error_text(request_off(&mut world, "a", true)).contains("is being powered"));
    let first = pending(&world, "a");
    assert_eq!(may_power_off(&world, &first), Ok(()));
    record_off(&mut world, &first);
    request_off(&mut world, "b", true).unwrap();
    let second = pending(&world, "b");
    assert!(error_text(may_power_off(&world, &second)).contains("would lose its quorum"));
    world.advance_clock(20);
    assert_eq!(may_power_off(&world, &second), Ok(()));
    world.advance_clock(301);
    assert!(error_text(may_power_off(&world, &second)).contains("expired"));
}

#[test]
fn a_check_waits_for_every_responding_voter_and_names_the_one_that_fails() {
    let mut world = fenced_cluster();
    let bmc = world.get("d");
    let task = world.submit(|request| checks::request_check(request, &bmc)).unwrap();
    check(&mut world, "d", "a", &Ok(PowerState::On));
    check(&mut world, "d", "b", &Err(Error::unavailable("no route")));
    world.run_control_loop();
    assert!(world.task(task).status.outcome.is_none());
    set_health(&mut world, "c", Suspect);
    world.run_control_loop();
    assert!(world.outcome(task).contains("from node \"b\": no route"), "{}", world.outcome(task));
    assert_eq!(shown(&world, "d").status.state, BmcState::Error);
    set_health(&mut world, "b", Lost);
    assert_eq!(shown(&world, "d").status.state, BmcState::Ready);

    let state = world.snapshot();
    let inputs = CheckInputs::of_bmc(&state, &world.get("d")).unwrap();
    let later = world.now.plus(Seconds(300));
    let same =
        checks::record(&state, "d", &Name::new("a").unwrap(), inputs, &Ok(PowerState::On), later);
    assert!(same.unwrap().is_empty(), "periodic checks do not fill the log");
}

#[test]
fn invalid_bmcs_are_refused() {
    let mut world = cluster();
    world.create::<Bmc>("a", spec("a")).unwrap();
    for (change, expected) in [
        (json!({"url": "ipmi://A:623"}), "is the BMC of node \"a\""),
        (json!({"url": "redfish://a/redfish/v1/Systems/1"}), "is the BMC of node \"a\""),
        (json!({"url": "https://b"}), "must be redfish://"),
        (json!({"password": null}), "the password is required"),
        (json!({"password": "x".repeat(21)}), "at most 20 bytes"),
        (json!({"user": "x".repeat(17)}), "1 to 16 bytes"),
        (json!({"cipher_suite": 0}), "must be 3 or 17"),
        (json!({"fingerprint": "a".repeat(64)}), "IPMI has no certificate"),
        (json!({"url": "redfish://b", "user": "a:b"}), "cannot contain a colon"),
        (json!({"fencing_delay": 9}), "between 10 seconds and one day"),
    ] {
        let mut spec = spec("b");
        spec.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        let error = error_text(world.create::<Bmc>("b", spec));
        assert!(error.contains(expected), "{error}");
    }
    assert!(error_text(world.create::<Bmc>("z", spec("z"))).contains("node \"z\""));
    let moved = world.set::<Bmc>("a", &json!({"url": "ipmi://other"}));
    assert!(error_text(moved).contains("password"), "the stored one is not sent elsewhere");
    world.activate_version(4);
    assert!(error_text(world.create::<Bmc>("b", spec("b"))).contains("version 5"));
}
