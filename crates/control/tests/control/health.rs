//! Nodes that answer, nodes that do not, and leaders that come and go.

use std::time::Duration;

use novacron_control::cluster::health::{LeaseTable, begin, is_current};
use novacron_model::cluster::member::{MemberRole, MemberSpec, MemberStatus};
use novacron_model::cluster::node::Absence;
use novacron_model::cluster::node::NodeState::{self, Lost, Ready, Suspect, Unknown};
use novacron_model::{Member, Node, Object, Seconds};
use novacron_store::{CommitError, Revision, Txn, object};
use serde_json::json;

use super::fixture::World;

/// Nodes `a`, `b` and `c`, all of them members.
fn three() -> World {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 64), ("c", 8, 64)]);
    for (number, name) in (1..).zip(["a", "b", "c"]) {
        let meta = json!({
            "name": name, "uid": world.fresh_uid(), "owner": "test", "revision": 0, "generation": 1,
            "created": world.now.to_string(),
        });
        let spec =
            MemberSpec { number, address: String::new(), role: MemberRole::Auto, replica: true };
        let meta = serde_json::from_value(meta).unwrap();
        let member = Object::<Member> { meta, spec, status: MemberStatus::default() };
        let mut txn = Txn::new();
        object::create(&mut txn, None, &member, Vec::new()).unwrap();
        world.commit(&txn).unwrap();
    }
    world
}

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn elect(world: &mut World, leader: &str, now: Duration) -> LeaseTable {
    world.commit(&begin(leader, world.now).unwrap()).unwrap();
    let tenure: Revision = world.at().get("leader/tenure").unwrap().revision;
    assert!(is_current(&world.at(), tenure));
    LeaseTable::new(tenure, now)
}

/// Carries out what `a`, the leader, finds.
fn judge(world: &mut World, roster: &mut LeaseTable, now: Duration) -> Result<(), CommitError> {
    for verdict in roster.judge(&world.at(), "a", now, world.now) {
        world.commit(&verdict.txn)?;
        roster.stored(&verdict);
    }
    Ok(())
}

fn states(world: &World) -> [NodeState; 3] {
    ["a", "b", "c"].map(|name| world.get::<Node>(name).status.state)
}

#[test]
fn a_silent_node_is_suspect_then_lost_and_back_once_the_store_says_so() {
    let mut world = three();
    let mut roster = elect(&mut world, "a", at(0));
    for second in 0..9 {
        assert!(roster.ask(&world.at(), "c", at(second)).is_some());
        if second <= 1 {
            assert_eq!(roster.ask(&world.at(), "b", at(second)), Some(0));
        }
        judge(&mut world, &mut roster, at(second)).unwrap();
        let of_b = match second {
            0..3 => Ready,
            3..7 => Suspect,
            _ => Lost,
        };
        assert_eq!(states(&world), [Ready, of_b, Ready], "after {second} s");
    }
    assert_eq!(roster.ask(&world.at(), "b", at(9)), None, "it is lost as far as others know");
    judge(&mut world, &mut roster, at(9)).unwrap();
    assert_eq!(states(&world), [Ready; 3]);
    assert_eq!(roster.ask(&world.at(), "b", at(9)), Some(1), "what it had before is void");
}

#[test]
fn a_new_leader_waits_a_whole_lease_before_it_calls_anybody_lost() {
    let mut world = three();
    let mut roster = elect(&mut world, "a", at(100));
    for second in 100..=105 {
        judge(&mut world, &mut roster, at(second)).unwrap();
        assert_ne!(states(&world)[1], Lost, "after {} s", second - 100);
    }
    judge(&mut world, &mut roster, at(106)).unwrap();
    assert_eq!(states(&world), [Ready, Lost, Lost]);
    // The next one does not take them for well because it has not waited yet.
    let mut next = elect(&mut world, "a", at(200));
    judge(&mut world, &mut next, at(201)).unwrap();
    assert_eq!(states(&world), [Ready, Lost, Lost]);
}

#[test]
fn a_deposed_leader_judges_nobody() {
    let mut world = three();
    let mut deposed = elect(&mut world, "a", at(0));
    elect(&mut world, "b", at(1));
    assert!(!is_current(&world.at(), deposed.tenure()));
    let refused = judge(&mut world, &mut deposed, at(60));
    assert!(matches!(refused, Err(CommitError::Precondition { .. })), "{refused:?}");
    assert_eq!(states(&world), [Ready; 3]);
}

#[test]
fn whoever_asks_while_its_loss_is_on_its_way_waits_until_that_cannot_come_any_more() {
    let mut world = three();
    let mut roster = elect(&mut world, "a", at(0));
    roster.ask(&world.at(), "c", at(6));
    let lost = roster.judge(&world.at(), "a", at(6), world.now);
    assert_eq!(lost.iter().map(|verdict| verdict.state).collect::<Vec<_>>(), [Lost]);
    assert_eq!(roster.ask(&world.at(), "b", at(6)), None);
    judge(&mut world, &mut roster, at(6)).unwrap();
    assert_eq!(roster.ask(&world.at(), "b", at(6)), Some(0));
    assert!(world.commit(&lost[0].txn).is_err(), "it comes too late");
}

#[test]
fn a_node_that_has_announced_its_absence_is_waited_for_by_every_leader() {
    let mut world = three();
    let mut roster = elect(&mut world, "a", at(0));
    let lost = roster.judge(&world.at(), "a", at(6), world.now);
    let absence = Absence { seconds: Seconds(60) };
    world.report(&world.key::<Node>("b"), "absence", &absence);
    let too_late = lost.iter().find(|verdict| verdict.node == "b").unwrap();
    assert!(world.commit(&too_late.txn).is_err(), "it was announced before");
    for (leader, begun) in [("a", 10), ("c", 100)] {
        let mut roster = elect(&mut world, leader, at(begun));
        for second in [0, 5, 61] {
            judge(&mut world, &mut roster, at(begun + second)).unwrap();
            assert_ne!(states(&world)[1], Lost, "after {second} s under {leader}");
        }
    }
    let mut roster = elect(&mut world, "a", at(200));
    for second in [0, 62] {
        judge(&mut world, &mut roster, at(200 + second)).unwrap();
    }
    assert_eq!(states(&world)[1], Lost, "it has not come back");
}

#[test]
fn a_node_that_is_alone_is_never_lost_and_a_stranger_is_not_known() {
    let mut world = World::new(&[("a", 8, 64)]);
    let mut roster = elect(&mut world, "a", at(0));
    judge(&mut world, &mut roster, at(1000)).unwrap();
    assert_eq!(world.get::<Node>("a").status.state, Ready);

    let mut world = three();
    let member = world.get::<Member>("c");
    let mut txn = Txn::new();
    object::remove(&mut txn, &world.at(), None, &member);
    world.commit(&txn).unwrap();
    let mut node = world.get::<Node>("c").status.report.unwrap();
    node.simulated = false;
    world.report(&world.key::<Node>("c"), "report", &node);
    let mut roster = elect(&mut world, "a", at(0));
    judge(&mut world, &mut roster, at(1)).unwrap();
    assert_eq!(states(&world)[2], Unknown);
}
