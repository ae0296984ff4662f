//! The rules that decide which copies of a volume are current, and which backups are kept.

#![expect(clippy::unwrap_used, reason = "an invalid fixture fails the test")]

use std::collections::{BTreeMap, BTreeSet};

use novacron_model::backup::retention::BackupRetention;
use novacron_model::backup::schedule::BackupSchedule;
use novacron_model::storage::replication::{ReplicaReport, ReplicaSet};
use novacron_model::{Name, Time};
use serde_json::json;

const NOW: Time = Time(1_800_000_000_000);

fn node(name: &str) -> Name {
    Name::new(name).unwrap()
}

fn replica_set(nodes: &[&str]) -> ReplicaSet {
    ReplicaSet { current: nodes.iter().copied().map(node).collect(), ..ReplicaSet::default() }
}

fn peer_report(was_created: bool) -> ReplicaReport {
    let report = json!({"node": "b", "boot_id": "boot", "set_generation": 0, "disk": "absent",
        "was_created": was_created, "size": 0, "is_primary": false,
        "allows_two_primaries": false, "has_peer_failed": false});
    serde_json::from_value(report).unwrap()
}

#[test]
fn a_stale_copy_does_not_count_as_current() {
    let set = replica_set(&["a", "b"]).without(&node("b"), NOW);

    assert!(set.contains(&node("a")));
    assert!(!set.contains(&node("b")));

    assert!(set.has_other_than(&node("b")));
    assert!(!set.has_other_than(&node("a")));
}

#[test]
fn removing_one_of_two_copies_leaves_the_set_unconfirmed_until_its_members_are_set() {
    let set = replica_set(&["a", "b"]).without(&node("b"), NOW);
    assert!(set.is_unconfirmed);

    assert!(set.without(&node("b"), NOW).is_unconfirmed);
    assert!(!set.with_current(&[&node("a")], NOW).is_unconfirmed);
}

#[test]
fn removing_a_non_member_or_the_last_member_leaves_nothing_to_confirm() {
    let set = replica_set(&["a"]);

    assert!(!set.without(&node("b"), NOW).is_unconfirmed);
    assert!(!set.without(&node("a"), NOW).is_unconfirmed);
}

#[test]
fn an_unconfirmed_set_becomes_unknown_when_its_member_fails() {
    let set = ReplicaSet { is_unconfirmed: true, ..replica_set(&["a"]) };

    for is_primary in [true, false] {
        assert!(set.becomes_unknown_if_member_fails(is_primary, None));
    }
}

#[test]
fn a_confirmed_set_becomes_unknown_only_if_the_peer_may_have_taken_writes() {
    let set = replica_set(&["a"]);
    let peer = peer_report(true);
    assert!(set.becomes_unknown_if_member_fails(false, Some(&peer)));

    // The member is still the primary.
    assert!(!set.becomes_unknown_if_member_fails(true, Some(&peer)));

    // The peer has never reported a copy.
    assert!(!set.becomes_unknown_if_member_fails(false, Some(&peer_report(false))));
    assert!(!set.becomes_unknown_if_member_fails(false, None));
}

#[test]
fn a_set_stays_forced_only_while_its_members_are_unchanged() {
    let ordinary = replica_set(&["a"]);
    assert!(!ordinary.with_current(&[&node("a")], NOW).is_forced);

    let forced = ReplicaSet { is_forced: true, ..ordinary };
    assert!(forced.with_current(&[&node("a")], NOW).is_forced);
    assert!(!forced.with_current(&[&node("a"), &node("b")], NOW).is_forced);
}

#[test]
fn a_retention_rule_keeps_up_to_a_thousand_backups() {
    let keep = |daily| BackupRetention { daily, ..BackupRetention::default() };

    assert!(keep(1000).check().is_ok());
    assert!(keep(1001).check().is_err());
}

#[test]
fn a_backup_taken_now_counts_for_retention_and_a_later_one_does_not() {
    let keep = BackupRetention { last: 1, ..BackupRetention::default() };
    let future = Time(NOW.0 + 1);
    let times = BTreeSet::from([NOW, future]);

    let reasons = keep.select(&BackupSchedule::default(), &times, NOW).unwrap();
    let expected = BTreeMap::from([(NOW, vec!["last"]), (future, vec!["dated in the future"])]);
    assert_eq!(reasons, expected);
}
