//! Failure detection: leases, planned absences and leader changes.

use std::time::Duration;

use novacron_control::cluster::health::{LeaseTable, is_current, start_tenure};
use novacron_model::cluster::member::MemberRole;
use novacron_model::cluster::node::NodeState::{self, Lost, Ready, Suspect, Unknown};
use novacron_model::cluster::node::PlannedRestart;
use novacron_model::{Member, Node, Seconds};
use novacron_store::{CommitError, Revision, Txn, object};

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
    world.commit(&start_tenure(leader, world.now).unwrap()).unwrap();
    let tenure: Revision = world.snapshot().get("leader/tenure").unwrap().revision;
    assert!(is_current(&world.snapshot(), tenure));
    LeaseTable::new(tenure, now)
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

fn states(world: &World) -> [NodeState; 3] {
    ["a", "b", "c"].map(|name| world.get::<Node>(name).status.state)
}

#[test]
fn silent_node_becomes_suspect_then_lost_then_ready_again() {
    let mut world = three_nodes();
    let mut leases = elect(&mut world, "a", secs(0));
    for second in 0..9 {
        assert!(leases.renew_lease(&world.snapshot(), "c", secs(second)).is_some());
        if second <= 1 {
            assert_eq!(leases.renew_lease(&world.snapshot(), "b", secs(second)), Some(0));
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
        leases.renew_lease(&world.snapshot(), "b", secs(9)),
        None,
        "the store still records it as lost"
    );
    update_health(&mut world, &mut leases, secs(9)).unwrap();
    assert_eq!(states(&world), [Ready; 3]);
    assert_eq!(
        leases.renew_lease(&world.snapshot(), "b", secs(9)),
        Some(1),
        "its earlier lease is invalid"
    );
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
    assert!(!is_current(&world.snapshot(), deposed.tenure()));
    let refused = update_health(&mut world, &mut deposed, secs(60));
    assert!(matches!(refused, Err(CommitError::Precondition { .. })), "{refused:?}");
    assert_eq!(states(&world), [Ready; 3]);
}

#[test]
fn renewal_is_denied_while_a_loss_may_still_commit() {
    let mut world = three_nodes();
    let mut leases = elect(&mut world, "a", secs(0));
    leases.renew_lease(&world.snapshot(), "c", secs(6));
    let lost = leases.evaluate_health(&world.snapshot(), "a", secs(6), world.now);
    assert_eq!(lost.iter().map(|change| change.state).collect::<Vec<_>>(), [Lost]);
    assert_eq!(leases.renew_lease(&world.snapshot(), "b", secs(6)), None);
    update_health(&mut world, &mut leases, secs(6)).unwrap();
    assert_eq!(leases.renew_lease(&world.snapshot(), "b", secs(6)), Some(0));
    assert!(world.commit(&lost[0].txn).is_err(), "the stale change is rejected");
}

#[test]
fn every_leader_honours_a_planned_absence() {
    let mut world = three_nodes();
    let mut leases = elect(&mut world, "a", secs(0));
    let lost = leases.evaluate_health(&world.snapshot(), "a", secs(6), world.now);
    let absence = PlannedRestart { seconds: Seconds(60) };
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
