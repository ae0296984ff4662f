//! When a copy connects and disconnects, and with which options.

use super::*;

const DISCONNECT: Option<Step> = Some(Step::Do(Action::Disconnect));

fn connect_step(discards_data: bool) -> Step {
    Step::Do(Action::Connect { peer: peer_on(PEER), allows_two_primaries: false, discards_data })
}

#[track_caller]
fn assert_connects_keeping_data(case: &Case) {
    assert_eq!(case.apply(connect), Some(connect_step(false)));
}

#[test]
fn only_a_standalone_copy_connects() {
    assert_connects_keeping_data(&secondary().standalone());
    assert_connects_keeping_data(&primary().standalone());

    assert_eq!(secondary().connecting().apply(connect), None);
    assert_eq!(secondary().apply(connect), None);
}

#[test]
fn only_a_stale_secondary_discards_its_data() {
    let alone = secondary().standalone();
    assert_eq!(alone.stale().apply(connect), Some(connect_step(true)));

    assert_connects_keeping_data(&alone.current(&[]));
    assert_connects_keeping_data(&alone.current(&[HERE]));
    assert_connects_keeping_data(&primary().standalone().stale().disk(Diskless));
}

#[test]
fn a_secondary_connects_only_with_a_disk_that_has_room_for_a_resync() {
    let alone = secondary().standalone();
    assert_eq!(alone.disk(Diskless).apply(connect), None);

    let too_small = alone.required_size(LARGER_SIZE);
    assert_eq!(too_small.stale().apply(connect), None);
    assert_connects_keeping_data(&too_small);
}

#[test]
fn a_deposed_primary_stays_disconnected() {
    let moved = primary().located_on_peer().standalone();
    assert_eq!(moved.stale().apply(connect), None);
    assert_eq!(moved.stale().disk(Diskless).apply(connect), None);

    assert_connects_keeping_data(&moved);
}

#[test]
fn a_stale_primary_with_a_disk_connects_only_after_the_set_has_become_unknown() {
    let alone = primary().standalone();

    assert_eq!(alone.stale().apply(connect), None);
    assert_connects_keeping_data(&alone.current(&[]));
}

#[test]
fn a_copy_that_can_take_over_connects_only_after_its_promotion() {
    let taking_over = unpromoted().current(&[HERE]).standalone();
    assert_eq!(taking_over.apply(connect), None);

    assert_connects_keeping_data(&primary().current(&[HERE]).standalone());
    assert_connects_keeping_data(&taking_over.disk(Outdated));
    assert_connects_keeping_data(&taking_over.current(&[HERE, PEER]));
    assert_connects_keeping_data(&taking_over.current(&[]));
}

#[test]
fn a_rebooted_secondary_leaves_the_set_before_it_connects_to_a_primary() {
    let rebooted = secondary().standalone().disk(Consistent);
    assert_eq!(rebooted.apply(connect), None);

    assert_eq!(rebooted.stale().apply(connect), Some(connect_step(true)));
    assert_connects_keeping_data(&rebooted.with(|case| case.is_location = true));
    assert_connects_keeping_data(&rebooted.with(|case| case.peer_report.is_primary = false));
}

#[test]
fn a_rebooted_member_connects_to_a_primary_that_has_failed_and_left_the_set() {
    let rebooted = secondary().standalone().disk(Consistent);
    let peer_failed = rebooted.with(|case| case.peer_report.disk = ReplicaDisk::Failed);
    assert_connects_keeping_data(&peer_failed.current(&[HERE]));

    assert_eq!(peer_failed.apply(connect), None);
    assert_eq!(rebooted.current(&[HERE]).apply(connect), None);
}

#[test]
fn a_link_to_a_replaced_copy_is_dropped() {
    let replaced = primary().peer_replaced();
    assert_eq!(replaced.apply(disconnect), DISCONNECT);
    assert_eq!(replaced.connecting().apply(disconnect), DISCONNECT);

    assert_eq!(replaced.standalone().apply(disconnect), None);
    assert_eq!(primary().connecting().apply(disconnect), None);
}

#[test]
fn a_new_address_restarts_an_attempt_but_ends_no_working_connection() {
    let moved =
        Case { peer: Peer { address: "new.test:7000".to_owned(), ..peer_on(PEER) }, ..primary() };

    assert_eq!(moved.connecting().apply(disconnect), DISCONNECT);
    assert_eq!(moved.apply(disconnect), None);
}

#[test]
fn a_primary_peer_is_disconnected_only_by_a_copy_that_takes_over() {
    let handover = unpromoted().peer_primary();
    assert_eq!(handover.current(&[HERE]).apply(disconnect), DISCONNECT);

    assert_eq!(handover.apply(disconnect), None);
    assert_eq!(handover.current(&[]).apply(disconnect), None);
    assert_eq!(secondary().current(&[HERE]).apply(disconnect), None);
    assert_eq!(primary().peer_primary().current(&[HERE]).apply(disconnect), None);
    assert_eq!(unpromoted().current(&[HERE]).apply(disconnect), None);
}

#[test]
fn a_copy_disconnects_from_an_inconsistent_primary_to_attach_its_disk() {
    let blocked = secondary().current(&[]).disk(Diskless).peer_disk(Inconsistent);
    assert_eq!(blocked.apply(disconnect), DISCONNECT);

    assert_eq!(blocked.disk(UpToDate).apply(disconnect), None);
    assert_eq!(blocked.peer_disk(UpToDate).apply(disconnect), None);
    let peer_demoted = blocked.with(|case| case.connection().is_peer_primary = false);
    assert_eq!(peer_demoted.apply(disconnect), None);
}

#[test]
fn a_suspended_connection_is_dropped_once_either_disk_is_up_to_date() {
    let both_failed = primary().disk(Diskless).peer_disk(Diskless).suspended();
    assert_eq!(both_failed.disk(UpToDate).apply(disconnect), DISCONNECT);
    assert_eq!(both_failed.peer_disk(UpToDate).apply(disconnect), DISCONNECT);

    assert_eq!(both_failed.apply(disconnect), None);
    assert_eq!(primary().connecting().suspended().apply(disconnect), None);
}

#[test]
fn a_migration_allows_two_primaries() {
    let source = primary().migrating_to(PEER);
    assert_eq!(source.apply(configure), Some(Step::Do(Action::AllowTwoPrimaries(true))));
    assert_eq!(source.allowing_two_primaries().apply(configure), None);

    let action =
        Action::Connect { peer: peer_on(PEER), allows_two_primaries: true, discards_data: false };
    assert_eq!(source.standalone().apply(connect), Some(Step::Do(action)));
    assert_eq!(source.standalone().apply(configure), None);
}

#[test]
fn two_primaries_stay_allowed_until_one_has_stepped_down() {
    assert_eq!(primary().peer_primary().allowing_two_primaries().apply(configure), None);

    let forbid = Some(Step::Do(Action::AllowTwoPrimaries(false)));
    assert_eq!(primary().allowing_two_primaries().apply(configure), forbid);
    assert_eq!(secondary().allowing_two_primaries().apply(configure), forbid);
}

#[test]
fn a_new_resync_rate_is_applied_to_an_attached_disk() {
    let rate = Bytes::mib(1);
    let changed = primary().with(|case| case.settings.resync_rate = rate);

    assert_eq!(changed.apply(configure), Some(Step::Do(Action::SetResyncRate(rate))));
    assert_eq!(changed.disk(Diskless).apply(configure), None);
}
