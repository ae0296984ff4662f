//! When a copy's disk is created, attached, grown and deleted.

use super::*;

#[track_caller]
fn assert_creates(case: &Case, content: InitialContent) {
    assert_eq!(case.steps(), [Step::Do(Action::Create { size: SIZE, content })]);
}

#[track_caller]
fn assert_attaches(case: &Case, condition: Option<AttachCondition>) {
    let action = Action::Attach { resync_rate: RATE, condition };
    assert_eq!(attach_disk(&case.view()), Some(Step::Do(action)));
}

#[track_caller]
fn assert_does_not_attach(case: &Case) {
    assert_eq!(attach_disk(&case.view()), None);
}

/// A primary whose device has yet to be resized, after both nodes have extended their disks.
fn extended() -> Case {
    primary().required_size(LARGER_SIZE).with(|case| {
        case.copy.size = Some(LARGER_SIZE);
        case.peer_report.size = LARGER_SIZE;
    })
}

#[test]
fn only_a_new_copy_of_a_new_volume_skips_the_resync() {
    let lost = secondary().stale().without_copy();
    let fresh = lost.with(|case| case.was_created = false);
    let skip_sync = |case: &mut Case| case.placement.skips_initial_sync = true;
    assert_creates(&fresh.with(skip_sync), InitialContent::Zeros);

    assert_creates(&fresh, InitialContent::Unknown);
    assert_creates(&lost.with(skip_sync), InitialContent::Unknown);
}

#[test]
fn an_empty_disk_never_replaces_a_copy_that_may_be_current() {
    let lost = secondary().without_copy();

    assert_eq!(lost.steps(), []);
    assert_creates(&lost.current(&[HERE]), InitialContent::Existing);
    assert_creates(&lost.current(&[]), InitialContent::Existing);
}

#[test]
fn an_intact_copy_is_attached_after_a_boot() {
    assert_attaches(&secondary().without_resource(), None);

    assert_does_not_attach(&secondary());
    assert_does_not_attach(&secondary().stale().without_copy());
}

#[test]
fn a_failed_copy_leaves_the_set_before_it_is_attached() {
    let failed = secondary().without_resource().failed();
    assert_does_not_attach(&failed);
    assert_does_not_attach(&primary().disk(Diskless).connecting());

    assert_attaches(&failed.stale(), None);
    assert_attaches(&failed.current(&[]), None);
}

#[test]
fn the_only_member_attaches_its_failed_disk_unless_the_peer_may_have_written_alone() {
    let still_primary = primary().current(&[HERE]).disk(Diskless).standalone();
    assert_attaches(&still_primary, None);
    assert_does_not_attach(&still_primary.unconfirmed());

    let demoted = unpromoted().current(&[HERE]).disk(Diskless).standalone();
    assert_does_not_attach(&demoted);
    assert_attaches(&demoted.with(|case| case.peer_report.was_created = false), None);
}

#[test]
fn a_primary_does_not_attach_its_disk_while_it_works_on_that_of_its_peer() {
    let diskless = primary().disk(Diskless);
    assert_does_not_attach(&diskless.stale());
    assert_does_not_attach(&diskless.stale().connecting());
    assert_does_not_attach(&diskless.current(&[]));

    assert_attaches(&diskless.current(&[]).peer_disk(Diskless), None);
}

#[test]
fn a_stale_standalone_primary_attaches_only_a_disk_with_an_unfinished_resync() {
    let refused = primary().stale().disk(Diskless).standalone();

    assert_attaches(&refused, Some(AttachCondition::UnfinishedResync));
}

#[test]
fn a_copy_that_is_resynced_at_once_needs_free_space() {
    let diskless = secondary().disk(Diskless);
    assert_attaches(&diskless.stale(), Some(AttachCondition::FreeSpace));

    assert_attaches(&diskless.stale().standalone(), None);
    assert_attaches(&diskless.current(&[]), None);
}

#[test]
fn a_disk_is_extended_but_never_shrunk() {
    let too_small = secondary().required_size(LARGER_SIZE);
    assert_eq!(too_small.steps(), [Step::Do(Action::Extend(LARGER_SIZE))]);

    assert_eq!(secondary().required_size(Bytes::gib(2)).steps(), []);
}

#[test]
fn a_full_device_gets_a_larger_size_in_an_otherwise_unchanged_set() {
    let full = primary().with(|case| case.image_end = SIZE);

    let Some(Step::Commit(set)) = full.apply(grow_device) else { panic!("no size is committed") };

    assert!(set.device_size > SIZE);
    assert_eq!(ReplicaSet { device_size: SIZE, ..set }, full.set);
}

#[test]
fn a_connected_device_is_resized_once_both_disks_are_ready() {
    let ready = extended();
    assert_eq!(ready.apply(grow_device), Some(Step::Do(Action::Resize { is_alone: false })));

    assert_eq!(ready.with(|case| case.copy.size = Some(SIZE)).apply(grow_device), None);
    assert_eq!(ready.with(|case| case.peer_report.size = SIZE).apply(grow_device), None);
    assert_eq!(ready.disk(Diskless).apply(grow_device), None);
    assert_eq!(ready.activity(Activity::Resync).apply(grow_device), None);
}

#[test]
fn a_disconnected_device_is_resized_only_while_it_can_write_alone() {
    let alone = extended().current(&[HERE]).connecting();
    let expected = Step::Do(Action::Resize { is_alone: true });
    assert_eq!(alone.fenced().apply(grow_device), Some(expected));

    assert_eq!(alone.apply(grow_device), None);
    assert_eq!(alone.fenced().suspended().apply(grow_device), None);
}

#[test]
fn a_replaced_copy_is_deleted_only_once_the_set_is_complete_and_confirmed() {
    let superseded = secondary().placed_on(&[PEER, THIRD]).current(&[PEER, THIRD]);
    assert_eq!(superseded.steps(), [Step::Do(Action::Delete)]);

    assert_eq!(superseded.current(&[PEER]).steps(), []);
    assert_eq!(superseded.current(&[]).steps(), []);
    assert_eq!(superseded.without_copy().steps(), []);
}

#[test]
fn a_copy_without_a_successor_is_deleted_only_once_the_set_is_confirmed() {
    let removed = secondary().placed_on(&[PEER]).stale();

    assert_eq!(removed.steps(), [Step::Do(Action::Delete)]);
    assert_eq!(removed.unconfirmed().steps(), []);
}

#[test]
fn a_copy_is_demoted_and_deleted_when_its_volume_leaves_the_pool() {
    assert_eq!(primary().placed_on(&[]).steps(), [Step::Do(Action::Demote)]);
    assert_eq!(unpromoted().placed_on(&[]).steps(), [Step::Do(Action::Delete)]);
}
