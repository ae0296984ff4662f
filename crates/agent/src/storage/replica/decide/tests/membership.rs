//! When copies leave and join the replica set.

use super::*;

#[track_caller]
fn assert_set_becomes(case: &Case, nodes: &[&str]) {
    assert_eq!(update_set(&case.view()), Some(Step::Commit(case.next_set(nodes))));
}

#[track_caller]
fn assert_set_becomes_unconfirmed(case: &Case, nodes: &[&str]) {
    let expected = ReplicaSet { is_unconfirmed: true, ..case.next_set(nodes) };
    assert_eq!(update_set(&case.view()), Some(Step::Commit(expected)));
}

#[track_caller]
fn assert_set_stays(case: &Case) {
    assert_eq!(update_set(&case.view()), None);
}

#[test]
fn a_copy_is_stale_only_outside_a_known_set() {
    assert!(secondary().current(&[PEER]).view().is_stale());

    assert!(!secondary().view().is_stale());
    assert!(!secondary().current(&[HERE]).view().is_stale());
    assert!(!secondary().current(&[]).view().is_stale());
}

#[test]
fn only_the_location_changes_the_set() {
    assert_set_stays(&secondary().peer_disk(Diskless));
    assert_set_stays(&secondary().stale());
}

#[test]
fn a_peer_that_is_behind_leaves_the_set() {
    for disk in [Diskless, Inconsistent, Outdated] {
        assert_set_becomes(&primary().peer_disk(disk), &[HERE]);
    }

    for disk in [Changing, Consistent, UpToDate] {
        assert_set_stays(&primary().peer_disk(disk));
    }
}

#[test]
fn a_copy_that_is_behind_leaves_the_set_unconfirmed() {
    for disk in [Diskless, Inconsistent, Outdated] {
        assert_set_becomes_unconfirmed(&primary().disk(disk), &[PEER]);
    }
    assert_set_becomes_unconfirmed(&unpromoted().without_resource().failed(), &[PEER]);
    assert_set_becomes_unconfirmed(&unpromoted().without_copy(), &[PEER]);
}

#[test]
fn a_copy_that_has_yet_to_be_created_or_attached_stays_in_the_set() {
    assert_set_stays(&unpromoted().without_copy().with(|case| case.was_created = false));
    assert_set_stays(&unpromoted().without_resource());
}

#[test]
fn the_set_becomes_unknown_when_both_copies_are_behind() {
    assert_set_becomes(&primary().disk(Diskless).peer_disk(Diskless), &[]);
}

#[test]
fn the_set_becomes_unknown_when_a_stale_primary_with_a_disk_loses_the_only_member() {
    let catching_up = primary().stale().disk(Inconsistent);
    assert_set_becomes(&catching_up.connecting(), &[]);

    assert_set_stays(&catching_up);
    assert_set_stays(&catching_up.connecting().disk(Diskless));
    assert_set_stays(&unpromoted().stale().connecting());
    assert_set_stays(&primary().current(&[HERE]).connecting());
}

#[test]
fn copies_that_are_in_sync_both_become_current() {
    assert_set_becomes(&primary().current(&[HERE]), &[HERE, PEER]);
    assert_set_becomes(&primary().current(&[PEER]), &[HERE, PEER]);
    assert_set_becomes(&primary().current(&[]), &[HERE, PEER]);
    assert_set_becomes(&unpromoted().current(&[HERE]), &[HERE, PEER]);
}

#[test]
fn a_copy_that_may_lack_writes_does_not_rejoin() {
    let degraded = primary().current(&[HERE]);
    assert_set_stays(&degraded.fenced());
    assert_set_stays(&degraded.peer_disk(Inconsistent));
    assert_set_stays(&degraded.activity(Activity::Resync));
    assert_set_stays(&degraded.with_differences());

    assert_set_stays(&primary().stale().disk(Consistent));
    assert_set_stays(&primary().stale().failed());
}

#[test]
fn a_connection_to_a_replaced_copy_does_not_make_its_successor_current() {
    let degraded = primary().current(&[HERE]);

    assert_set_stays(&degraded.peer_replaced());
    assert_set_stays(&degraded.with(|case| case.peer.endpoint = endpoint("recreated")));
}

#[test]
fn an_up_to_date_peer_replaces_a_copy_that_is_behind() {
    let diskless = primary().disk(Diskless);
    assert_set_becomes(&diskless.current(&[HERE]), &[PEER]);
    assert_set_becomes(&diskless.current(&[]), &[PEER]);

    assert_set_stays(&diskless.current(&[PEER]));
    assert_set_stays(&diskless.current(&[HERE]).peer_disk(Inconsistent));
    assert_set_stays(&diskless.current(&[HERE]).connecting());
}

#[test]
fn an_up_to_date_copy_takes_over_an_unknown_set_from_a_peer_that_is_behind() {
    let newer = unpromoted().current(&[]).peer_disk(Inconsistent);
    assert_set_becomes(&newer, &[HERE]);

    assert_set_stays(&newer.disk(Consistent));
    assert_set_stays(&newer.failed());
    assert_set_stays(&newer.peer_disk(Consistent));
    assert_set_stays(&newer.stale());
}

#[test]
fn a_disconnected_copy_takes_over_an_unknown_set_only_if_it_was_writing_alone() {
    let alone = primary().current(&[]).connecting();
    assert_set_becomes(&alone.fenced(), &[HERE]);

    assert_set_stays(&alone);
    assert_set_stays(&unpromoted().current(&[]).connecting().fenced());
}

#[test]
fn the_set_stays_unconfirmed_while_a_replaced_copy_can_get_writes() {
    let is_unconfirmed_after_fencing = |case: &Case| match case.apply(fence_peer) {
        Some(Step::FencePeer(set)) => set.is_unconfirmed,
        other => panic!("the peer is not fenced: {other:?}"),
    };
    let confirmed = primary().current(&[HERE]);
    let linked = confirmed.unconfirmed().peer_replaced();

    assert!(is_unconfirmed_after_fencing(&linked));
    assert!(is_unconfirmed_after_fencing(&linked.connecting()));

    assert!(!is_unconfirmed_after_fencing(&linked.standalone()));
    assert!(!is_unconfirmed_after_fencing(&confirmed.unconfirmed().connecting()));
    assert!(!is_unconfirmed_after_fencing(&confirmed.peer_replaced()));
}
