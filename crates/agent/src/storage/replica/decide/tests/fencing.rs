//! When a node may write without its peer.

use super::*;

#[track_caller]
fn assert_fences(case: &Case) {
    assert_eq!(case.apply(fence_peer), Some(Step::FencePeer(case.next_set(&[HERE]))));
}

impl Case {
    fn last_secondary_in(&self, boot: &str) -> Self {
        self.with(|case| case.own_report.secondary_boot_id = Some(boot.to_owned()))
    }
}

#[test]
fn a_primary_fences_a_lost_peer_at_once() {
    assert_fences(&primary().connecting().suspended());
    assert_fences(&primary().standalone().suspended());

    assert_eq!(primary().apply(fence_peer), None);
}

#[test]
fn only_a_location_with_usable_data_fences_its_peer() {
    let alone = primary().connecting().suspended();

    assert_eq!(alone.located_on_peer().apply(fence_peer), None);
    assert_eq!(alone.stale().apply(fence_peer), None);
    assert_eq!(alone.current(&[]).apply(fence_peer), None);
    assert_eq!(alone.failed().apply(fence_peer), None);
    for disk in [Diskless, Changing, Inconsistent, Outdated] {
        assert_eq!(alone.disk(disk).apply(fence_peer), None, "{disk:?}");
    }
}

#[test]
fn held_writes_resume_only_while_the_fenced_peer_is_out_of_the_set() {
    let fenced = primary().current(&[HERE]).connecting().fenced();
    assert_eq!(fenced.suspended().apply(fence_peer), Some(Step::Do(Action::Resume)));

    assert_eq!(fenced.apply(fence_peer), None);
    assert_eq!(fenced.suspended().current(&[HERE, PEER]).apply(fence_peer), None);
}

#[test]
fn a_secondary_gives_a_current_peer_time_to_connect() {
    let alone = unpromoted().connecting();
    assert_eq!(alone.apply(fence_peer), None);

    assert_fences(&alone.with(|case| case.has_waited_for_peer = true));
    assert_fences(&alone.current(&[HERE]));
}

#[test]
fn a_rebooted_secondary_takes_over_alone_only_if_it_is_forced() {
    let alone = unpromoted().current(&[HERE]).standalone();
    let rebooted = alone.last_secondary_in(EARLIER_BOOT);
    assert_eq!(rebooted.steps(), [Step::Commit(rebooted.next_set(&[]))]);

    assert_fences(&rebooted.forced());
    assert_fences(&alone.last_secondary_in(THIS_BOOT));
}

#[test]
fn a_secondary_records_a_new_boot_only_once_it_is_in_sync_or_stale() {
    let rebooted = secondary().last_secondary_in(EARLIER_BOOT);
    assert_eq!(rebooted.connecting().view().secondary_boot_id(), Some(EARLIER_BOOT));

    assert_eq!(rebooted.view().secondary_boot_id(), Some(THIS_BOOT));
    assert_eq!(rebooted.connecting().stale().view().secondary_boot_id(), Some(THIS_BOOT));
}

#[test]
fn only_the_primary_on_the_location_forgets_its_boot_as_a_secondary() {
    let promoted = primary().last_secondary_in(THIS_BOOT);
    assert_eq!(promoted.view().secondary_boot_id(), None);

    let target = promoted.located_on_peer().migrating_to(HERE);
    assert_eq!(target.view().secondary_boot_id(), Some(THIS_BOOT));
}

#[test]
fn the_fence_stays_until_the_volume_moves_or_the_peer_is_current_or_in_sync() {
    let clear = Some(Step::Do(Action::SetPeerFenced(false)));
    let in_sync = primary().current(&[HERE]).fenced();
    let alone = in_sync.connecting();

    assert_eq!(clear_fence(&alone.view()), None);
    assert_eq!(clear_fence(&in_sync.peer_disk(Inconsistent).view()), None);

    assert_eq!(clear_fence(&alone.located_on_peer().view()), clear);
    assert_eq!(clear_fence(&alone.current(&[HERE, PEER]).view()), clear);
    assert_eq!(clear_fence(&in_sync.view()), clear);
}
