//! When a copy becomes a primary, and when it steps down.

use super::*;

const PROMOTE: Option<Step> = Some(Step::Do(Action::Promote { is_forced: false }));
const DEMOTE: Option<Step> = Some(Step::Do(Action::Demote));

/// The target of a migration for which both nodes allow two primaries.
fn ready_target() -> Case {
    let target = secondary().migrating_to(HERE).allowing_two_primaries();
    target.with(|case| case.peer_report.allows_two_primaries = true)
}

#[test]
fn the_location_is_promoted_once_its_peer_has_stepped_down() {
    assert_eq!(unpromoted().apply(promote), PROMOTE);

    assert_eq!(unpromoted().peer_primary().apply(promote), None);
    assert_eq!(unpromoted().located_on_peer().apply(promote), None);
    assert_eq!(primary().apply(promote), None);
}

#[test]
fn a_copy_without_usable_data_is_not_promoted() {
    assert_eq!(unpromoted().stale().apply(promote), None);
    assert_eq!(unpromoted().current(&[]).apply(promote), None);
    assert_eq!(unpromoted().failed().apply(promote), None);
    for disk in [Diskless, Changing, Inconsistent, Outdated] {
        assert_eq!(unpromoted().disk(disk).apply(promote), None, "{disk:?}");
    }
}

#[test]
fn a_promotion_without_the_peer_needs_the_fence_and_no_other_connection() {
    let member = unpromoted().current(&[HERE]);
    assert_eq!(member.standalone().fenced().apply(promote), PROMOTE);

    assert_eq!(member.standalone().apply(promote), None);
    assert_eq!(member.peer_replaced().fenced().apply(promote), None);
}

#[test]
fn a_forced_promotion_accepts_an_outdated_disk_but_not_an_inconsistent_one() {
    let forced = unpromoted().current(&[HERE]).standalone().fenced().forced();

    let expected = Step::Do(Action::Promote { is_forced: true });
    assert_eq!(forced.disk(Outdated).apply(promote), Some(expected));
    assert_eq!(forced.disk(Inconsistent).apply(promote), None);
}

#[test]
fn a_second_primary_needs_a_migration_to_it_and_the_consent_of_both_nodes() {
    let target = ready_target();
    assert_eq!(target.apply(promote), PROMOTE);

    assert_eq!(target.migrating_to(PEER).apply(promote), None);
    let cancelled = target.with(|case| case.placement.migration_target = None);
    assert_eq!(cancelled.apply(promote), None);

    let refused_here = target.with(|case| case.resource().settings.allows_two_primaries = false);
    assert_eq!(refused_here.apply(promote), None);
    let refused_by_peer = target.with(|case| case.peer_report.allows_two_primaries = false);
    assert_eq!(refused_by_peer.apply(promote), None);
}

#[test]
fn a_second_primary_must_be_in_sync_or_serve_a_diskless_source() {
    let target = ready_target();
    assert_eq!(target.peer_disk(Diskless).apply(promote), PROMOTE);

    assert_eq!(target.peer_disk(Diskless).disk(Consistent).apply(promote), None);
    assert_eq!(target.peer_disk(Inconsistent).apply(promote), None);
    assert_eq!(target.activity(Activity::Resync).apply(promote), None);
    assert_eq!(target.connecting().apply(promote), None);
}

#[test]
fn a_primary_steps_down_when_the_volume_moves() {
    assert_eq!(primary().located_on_peer().apply(demote), DEMOTE);

    assert_eq!(primary().apply(demote), None);
    assert_eq!(secondary().apply(demote), None);
}

#[test]
fn a_stale_primary_on_the_location_keeps_holding_its_writes() {
    assert_eq!(primary().stale().standalone().suspended().apply(demote), None);
}

#[test]
fn a_deposed_or_removed_primary_disconnects_before_it_completes_its_held_writes() {
    let deposed = primary().located_on_peer().stale();
    let removed = primary().placed_on(&[]);

    for case in [deposed, removed] {
        assert_eq!(case.connecting().suspended().steps(), [Step::Do(Action::Disconnect)]);
        assert_eq!(case.standalone().suspended().steps(), [Step::Do(Action::Resume)]);
        assert_eq!(case.standalone().steps(), [Step::Do(Action::Demote)]);
    }
}

#[test]
fn a_current_primary_steps_down_without_resuming_its_held_writes() {
    let moved = primary().located_on_peer().suspended();

    assert_eq!(moved.connecting().apply(demote), DEMOTE);
    assert_eq!(moved.standalone().apply(demote), DEMOTE);
}

#[test]
fn a_migration_target_steps_down_once_it_is_stale_and_disconnected_with_an_intact_disk() {
    let target = primary().located_on_peer().migrating_to(HERE);
    assert_eq!(target.stale().standalone().apply(demote), DEMOTE);

    assert_eq!(target.apply(demote), None);
    assert_eq!(target.stale().apply(demote), None);
    assert_eq!(target.standalone().apply(demote), None);
    assert_eq!(target.stale().standalone().disk(Inconsistent).apply(demote), None);
}

#[test]
fn a_stale_diskless_primary_steps_down_once_no_guest_needs_it() {
    let in_use = primary().stale().disk(Diskless);
    let stopped = in_use.with(|case| case.has_guest = false);
    assert_eq!(stopped.apply(demote), DEMOTE);
    assert_eq!(in_use.located_on_peer().migrating_to(HERE).apply(demote), DEMOTE);

    assert_eq!(in_use.apply(demote), None);
    assert_eq!(in_use.migrating_to(HERE).apply(demote), None);
    assert_eq!(stopped.current(&[HERE, PEER]).apply(demote), None);
    assert_eq!(stopped.disk(Inconsistent).apply(demote), None);
}
