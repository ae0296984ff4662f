//! Failure detection: leases, planned absences and leader changes.

use std::time::Duration;

use novacron_control::cluster::health::{LeaseTable, start_tenure};
use novacron_control::cluster::{fence, ha_suspension, settings};
use novacron_model::cluster::ha::SuspendHaRequest;
use novacron_model::cluster::member::MemberRole;
use novacron_model::cluster::node::NodeState::{self, Lost, Ready, Suspect, Unknown};
use novacron_model::cluster::node::PlannedRestart;
use novacron_model::cluster::settings::ClusterSettingsPatch;
use novacron_model::{Member, Node, Seconds};
use novacron_store::{CommitError, Revision, Txn, object, version};

use super::fixture::World;

/// Nodes `a`, `b` and `c`, all of them members.
fn three_nodes() -> World {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 64), ("c", 8, 64)]);
    for (number, name) in (1..).zip(["a", "b", "c"]) {
        world.add_member(name, number, MemberRole::Auto);
    }
    world
}

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn elect(world: &mut World, leader: &str, now: Duration) -> LeaseTable {
    world.commit(&start_tenure(&world.snapshot(), leader, world.now, false).unwrap()).unwrap();
    let tenure: Revision = world.snapshot().get("leader/tenure").unwrap().revision;
    LeaseTable::new(&world.snapshot(), tenure, now).unwrap()
}

/// Commits the health changes that the leader `a` finds.
fn update_health(
    world: &mut World,
    leases: &mut LeaseTable,
    now: Duration,
) -> Result<(), CommitError> {
    for change in leases.evaluate_health(&world.snapshot(), "a", now, world.now) {
        world.commit(&change.txn)?;
        leases.mark_committed(&change);
    }
    Ok(())
}

/// The number of the granted lease.
fn renew(world: &World, leases: &mut LeaseTable, node: &str, now: Duration) -> Option<u64> {
    leases.renew_lease(&world.snapshot(), node, now).map(|grant| grant.number)
}

fn states(world: &World) -> [NodeState; 3] {
    ["a", "b", "c"].map(|name| world.get::<Node>(name).status.state)
}

#[test]
fn silent_node_becomes_suspect_then_lost_then_ready_again() {
    let mut world = three_nodes();
    let mut leases = elect(&mut world, "a", secs(0));
    for second in 0..9 {
        assert!(renew(&world, &mut leases, "c", secs(second)).is_some());
        if second <= 1 {
            assert_eq!(renew(&world, &mut leases, "b", secs(second)), Some(0));
        }
        update_health(&mut world, &mut leases, secs(second)).unwrap();
        let of_b = match second {
            0..3 => Ready,
            3..7 => Suspect,
            _ => Lost,
        };
        assert_eq!(states(&world), [Ready, of_b, Ready], "after {second} s");
    }
    assert_eq!(
        renew(&world, &mut leases, "b", secs(9)),
        None,
        "the store still records it as lost"
    );
    update_health(&mut world, &mut leases, secs(9)).unwrap();
    assert_eq!(states(&world), [Ready; 3]);
    assert_eq!(renew(&world, &mut leases, "b", secs(9)), Some(1), "its earlier lease is invalid");
}

#[test]
fn new_leader_waits_a_full_lease_before_declaring_nodes_lost() {
    let mut world = three_nodes();
    let mut leases = elect(&mut world, "a", secs(100));
    for second in 100..=105 {
        update_health(&mut world, &mut leases, secs(second)).unwrap();
        assert_ne!(states(&world)[1], Lost, "after {} s", second - 100);
    }
    update_health(&mut world, &mut leases, secs(106)).unwrap();
    assert_eq!(states(&world), [Ready, Lost, Lost]);
    // A new leader does not mark lost nodes as ready during its first lease period.
    let mut next = elect(&mut world, "a", secs(200));
    update_health(&mut world, &mut next, secs(201)).unwrap();
    assert_eq!(states(&world), [Ready, Lost, Lost]);
}

#[test]
fn deposed_leader_cannot_change_health() {
    let mut world = three_nodes();
    let mut deposed = elect(&mut world, "a", secs(0));
    elect(&mut world, "b", secs(1));
    assert!(!deposed.is_current(&world.snapshot()));
    let refused = update_health(&mut world, &mut deposed, secs(60));
    assert!(matches!(refused, Err(CommitError::Precondition { .. })), "{refused:?}");
    assert_eq!(states(&world), [Ready; 3]);
}

#[test]
fn renewal_is_denied_while_a_loss_may_still_commit() {
    let mut world = three_nodes();
    let mut leases = elect(&mut world, "a", secs(0));
    renew(&world, &mut leases, "c", secs(6));
    let lost = leases.evaluate_health(&world.snapshot(), "a", secs(6), world.now);
    assert_eq!(lost.iter().map(|change| change.state).collect::<Vec<_>>(), [Lost]);
    assert_eq!(renew(&world, &mut leases, "b", secs(6)), None);
    update_health(&mut world, &mut leases, secs(6)).unwrap();
    assert_eq!(renew(&world, &mut leases, "b", secs(6)), Some(0));
    assert!(world.commit(&lost[0].txn).is_err(), "the stale change is rejected");
}

#[test]
fn every_leader_honours_a_planned_absence() {
    let mut world = three_nodes();
    let mut leases = elect(&mut world, "a", secs(0));
    let lost = leases.evaluate_health(&world.snapshot(), "a", secs(6), world.now);
    let absence = PlannedRestart { seconds: Seconds(60), is_suspension: false };
    world.report(&world.key::<Node>("b"), "absence", &absence);
    let too_late = lost.iter().find(|change| change.node == "b").unwrap();
    assert!(world.commit(&too_late.txn).is_err(), "the absence was announced first");
    for (leader, started) in [("a", 10), ("c", 100)] {
        let mut leases = elect(&mut world, leader, secs(started));
        for second in [0, 5, 61] {
            update_health(&mut world, &mut leases, secs(started + second)).unwrap();
            assert_ne!(states(&world)[1], Lost, "after {second} s under {leader}");
        }
    }
    let mut leases = elect(&mut world, "a", secs(200));
    for second in [0, 62] {
        update_health(&mut world, &mut leases, secs(200 + second)).unwrap();
    }
    assert_eq!(states(&world)[1], Lost, "it has not come back");
}

#[test]
fn single_node_is_never_lost_and_non_member_is_unknown() {
    let mut world = World::new(&[("a", 8, 64)]);
    let mut leases = elect(&mut world, "a", secs(0));
    update_health(&mut world, &mut leases, secs(1000)).unwrap();
    assert_eq!(world.get::<Node>("a").status.state, Ready);

    let mut world = three_nodes();
    let member = world.get::<Member>("c");
    let mut txn = Txn::new();
    object::remove(&mut txn, &world.snapshot(), None, &member);
    world.commit(&txn).unwrap();
    let mut node = world.get::<Node>("c").status.report.unwrap();
    node.simulated = false;
    world.report(&world.key::<Node>("c"), "report", &node);
    let mut leases = elect(&mut world, "a", secs(0));
    update_health(&mut world, &mut leases, secs(1)).unwrap();
    assert_eq!(states(&world)[2], Unknown);
}

fn set_timeout(world: &mut World, seconds: u64) -> novacron_model::Result<()> {
    let ha_timeout_seconds = Some(Seconds(seconds));
    let patch = ClusterSettingsPatch { ha_timeout_seconds, ..ClusterSettingsPatch::default() };
    world.submit(|request| Ok(settings::update(request, patch)?.0)).map(drop)
}

/// The first second at which node `b` is lost, while only node `c` renews.
fn second_of_loss(world: &mut World, leases: &mut LeaseTable, from: u64) -> u64 {
    let is_lost = |second: &u64| {
        let now = secs(*second);
        renew(world, leases, "c", now);
        update_health(world, leases, now).unwrap();
        let checkpoint = leases.suspensions.checkpoint(&world.snapshot(), now, world.now).unwrap();
        world.commit(&checkpoint).unwrap();
        world.get::<Node>("b").status.is_lost()
    };
    (from..from + 1000).find(is_lost).unwrap()
}

#[test]
fn every_leader_waits_out_the_longest_lease_that_may_be_valid() {
    let mut world = three_nodes();
    world.activate_version(version::FROZEN_GUESTS - 1);
    assert!(set_timeout(&mut world, 60).unwrap_err().message.contains("version 6"));
    world.activate_version(version::FROZEN_GUESTS);
    assert!(set_timeout(&mut world, 4).is_err() && set_timeout(&mut world, 301).is_err());

    // A longer timeout is granted only once a tenure has recorded it.
    let mut first = elect(&mut world, "a", secs(0));
    set_timeout(&mut world, 60).unwrap();
    assert_eq!(first.renew_lease(&world.snapshot(), "b", secs(1)).unwrap().length, Seconds(5));
    assert!(first.is_outdated(&world.snapshot(), secs(1)));
    let mut second = elect(&mut world, "a", secs(1));
    assert_eq!(second.renew_lease(&world.snapshot(), "b", secs(2)).unwrap().length, Seconds(60));

    set_timeout(&mut world, 10).unwrap();
    elect(&mut world, "c", secs(3));
    let mut third = elect(&mut world, "a", secs(100));
    assert_eq!(third.renew_lease(&world.snapshot(), "b", secs(100)).unwrap().length, Seconds(10));
    assert_eq!(second_of_loss(&mut world, &mut third, 100), 162);
    assert!(third.is_outdated(&world.snapshot(), secs(162)), "the long leases have run out");
}

#[test]
fn after_a_loss_of_quorum_only_nodes_that_have_not_returned_get_more_time() {
    for (has_returned, expected) in [(false, 111), (true, 107)] {
        let mut world = three_nodes();
        let mut leases = elect(&mut world, "a", secs(0));
        leases.quorum_returned_at(Some(secs(100)));
        if has_returned {
            renew(&world, &mut leases, "b", secs(101));
        }
        assert_eq!(second_of_loss(&mut world, &mut leases, 101), expected);
    }
}

#[test]
fn no_node_is_lost_during_a_suspension_unless_it_is_fenced() {
    for is_fenced in [false, true] {
        let mut world = three_nodes();
        world.activate_version(version::FROZEN_GUESTS);
        let body = SuspendHaRequest { duration_seconds: Seconds(200) };
        world.submit(|request| ha_suspension::suspend(request, body)).unwrap();
        let mut leases = elect(&mut world, "a", secs(0));
        let grant = leases.renew_lease(&world.snapshot(), "b", secs(0)).unwrap();
        assert_eq!(grant.suspension, Some(Seconds(200)));

        update_health(&mut world, &mut leases, secs(3)).unwrap();
        if is_fenced {
            let node = world.get::<Node>("b");
            world.submit(|request| fence::fence(request, &node)).unwrap();
        }
        let lost_at = second_of_loss(&mut world, &mut leases, 4);
        assert!(if is_fenced { lost_at == 6 } else { (200..=205).contains(&lost_at) }, "{lost_at}");
        assert_eq!(world.get::<Node>("b").status.is_off(), is_fenced);
    }
}

#[test]
fn a_tenure_lasts_until_another_leader_starts_one() {
    let mut world = three_nodes();
    let leases = elect(&mut world, "a", secs(0));
    assert!(!leases.is_outdated(&world.snapshot(), secs(0)));
    assert!(!leases.is_outdated(&world.snapshot(), secs(1000)));

    elect(&mut world, "b", secs(1000));
    assert!(leases.is_outdated(&world.snapshot(), secs(1000)));
}

#[test]
fn a_tenure_that_inherits_longer_leases_lasts_until_they_have_run_out() {
    let mut world = three_nodes();
    world.activate_version(version::FROZEN_GUESTS);
    set_timeout(&mut world, 60).unwrap();
    elect(&mut world, "a", secs(0));

    set_timeout(&mut world, 10).unwrap();
    let leases = elect(&mut world, "a", secs(100));

    // With the margin for clock drift, 60 s are 61.8 s.
    for (second, has_run_out) in [(161, false), (162, true)] {
        assert_eq!(leases.has_waited(secs(second)), has_run_out);
        assert_eq!(leases.is_outdated(&world.snapshot(), secs(second)), has_run_out);
    }
}

#[test]
fn under_a_new_leader_a_lost_node_stays_lost_until_it_renews() {
    let mut world = three_nodes();
    let mut first = elect(&mut world, "a", secs(0));
    update_health(&mut world, &mut first, secs(6)).unwrap();

    let mut next = elect(&mut world, "a", secs(100));
    assert_eq!(renew(&world, &mut next, "b", secs(103)), None);
    update_health(&mut world, &mut next, secs(103)).unwrap();

    assert_eq!(states(&world), [Ready, Ready, Lost]);
    assert_eq!(renew(&world, &mut next, "b", secs(103)), Some(1));
}

#[test]
fn a_node_is_indexed_for_fencing_only_while_it_is_lost() {
    let indexed = |world: &World| -> Vec<String> {
        let nodes = object::indexed::<Node>(&world.snapshot(), "lost", "open");
        nodes.into_iter().map(|node| node.meta.name).collect()
    };
    let mut world = three_nodes();
    let mut leases = elect(&mut world, "a", secs(0));

    update_health(&mut world, &mut leases, secs(3)).unwrap();
    assert!(indexed(&world).is_empty());

    update_health(&mut world, &mut leases, secs(6)).unwrap();
    assert_eq!(indexed(&world), ["b", "c"]);

    renew(&world, &mut leases, "b", secs(7));
    update_health(&mut world, &mut leases, secs(7)).unwrap();
    assert_eq!(indexed(&world), ["c"]);
}

#[test]
fn a_second_absence_counts_from_its_own_announcement() {
    let mut world = three_nodes();
    let mut leases = elect(&mut world, "a", secs(0));
    let absence = PlannedRestart { seconds: Seconds(60), is_suspension: false };

    for second in [0, 50] {
        world.report(&world.key::<Node>("b"), "absence", &absence);
        update_health(&mut world, &mut leases, secs(second)).unwrap();
    }

    assert_eq!(second_of_loss(&mut world, &mut leases, 51), 112);
}

#[test]
fn a_renewal_from_before_a_loss_of_quorum_does_not_count_as_a_return() {
    let mut world = three_nodes();
    let mut leases = elect(&mut world, "a", secs(0));
    renew(&world, &mut leases, "b", secs(50));

    leases.quorum_returned_at(Some(secs(100)));

    assert_eq!(second_of_loss(&mut world, &mut leases, 101), 111);
}

/// Renews the leases of these nodes every second, and returns whether the leader `a` was reachable
/// throughout.
fn run_leader(
    world: &mut World,
    leases: &mut LeaseTable,
    seconds: std::ops::Range<u64>,
    renewing: &[&str],
) -> bool {
    let voters = ["b".to_owned(), "c".to_owned()];
    let mut is_reachable = true;
    for now in seconds.map(secs) {
        for node in renewing {
            renew(world, leases, node, now);
        }
        is_reachable &= leases.check_reachability(&world.snapshot(), "a", &voters, now);
        update_health(world, leases, now).unwrap();
    }
    is_reachable
}

#[test]
fn a_leader_that_no_voter_reaches_declares_nobody_lost() {
    let mut world = three_nodes();
    let mut leases = elect(&mut world, "a", secs(0));
    assert!(run_leader(&mut world, &mut leases, 0..5, &["b", "c"]));

    assert!(!run_leader(&mut world, &mut leases, 5..20, &[]));
    leases.record_failed_resignation();
    assert!(!run_leader(&mut world, &mut leases, 20..60, &[]));
    assert_eq!(states(&world), [Ready, Suspect, Suspect]);

    // The first node that gets through leaves the other a whole lease to follow.
    assert!(run_leader(&mut world, &mut leases, 60..64, &["b"]));
    assert_eq!(states(&world), [Ready, Ready, Suspect]);
    assert!(run_leader(&mut world, &mut leases, 64..70, &["b"]));
    assert_eq!(states(&world), [Ready, Ready, Lost]);
}

#[test]
fn the_workers_of_a_dead_rack_are_lost_under_the_next_leader() {
    let names = ["a", "b", "c", "d", "e", "f"];
    let mut world = World::new(&names.map(|name| (name, 8, 64)));
    for (number, name) in (1..).zip(names) {
        world.add_member(name, number, MemberRole::Auto);
    }
    let mut first = elect(&mut world, "a", secs(0));
    assert!(run_leader(&mut world, &mut first, 0..5, &names[1..]));
    assert!(!run_leader(&mut world, &mut first, 5..9, &["b", "c"]));

    let mut second = elect(&mut world, "a", secs(10));
    assert!(run_leader(&mut world, &mut second, 10..20, &["b", "c"]));
    assert_eq!(world.get::<Node>("f").status.state, Lost);
}

#[test]
fn a_node_that_keeps_lacking_the_state_gets_a_failed_condition() {
    let mut world = three_nodes();
    world.activate_version(version::NODE_CONDITIONS);
    let mut leases = elect(&mut world, "a", secs(0));
    let mut say = |world: &mut World, receives_state, seconds: std::ops::Range<u64>| {
        for now in seconds.map(secs) {
            renew(world, &mut leases, "b", now);
            leases.record_reception("b", receives_state, now);
            world.commit(&leases.update_state_conditions(&world.snapshot(), world.now)).unwrap();
        }
        world.get::<Node>("b").status.failed_conditions().count()
    };

    assert_eq!(say(&mut world, false, 0..2), 0);
    assert_eq!(say(&mut world, false, 60..62), 0, "an outage lay between the renewals");
    assert_eq!(say(&mut world, false, 62..64), 1);
    assert_eq!(say(&mut world, true, 64..68), 0);
}
