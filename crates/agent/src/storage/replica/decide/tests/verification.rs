//! When the copies are compared, and when their differences are repaired.

use super::*;

const VERIFY: Option<Step> = Some(Step::Do(Action::Verify));
const REQUESTED_AT: Time = Time(50_000);

fn requested() -> Case {
    primary().with(|case| case.placement.verify_requested_at = Some(REQUESTED_AT))
}

impl Case {
    fn verify_interval(&self, seconds: u64) -> Self {
        self.with(|case| case.settings.verify_interval = Seconds(seconds))
    }

    fn verified_at(&self, finished_at: Time) -> Self {
        let result = ReplicaVerification { finished_at, mismatched_bytes: Bytes(0) };
        self.with(|case| case.set.verification = Some(result))
    }
}

#[test]
fn a_verification_is_due_one_interval_after_the_creation_or_the_last_one() {
    // The volume was created 100 seconds ago.
    assert_eq!(primary().verify_interval(100).apply(verify), VERIFY);
    assert_eq!(primary().verify_interval(101).apply(verify), None);

    let verified = primary().verified_at(Time(NOW.0 - 30_000));
    assert_eq!(verified.verify_interval(30).apply(verify), VERIFY);
    assert_eq!(verified.verify_interval(31).apply(verify), None);
}

#[test]
fn an_interval_of_zero_turns_off_only_scheduled_verifications() {
    assert_eq!(primary().verify_interval(0).apply(verify), None);
    assert_eq!(requested().verify_interval(0).apply(verify), VERIFY);
}

#[test]
fn a_request_is_served_once() {
    let pending = requested().verified_at(Time(REQUESTED_AT.0 - 1));
    assert_eq!(pending.apply(verify), VERIFY);

    assert_eq!(requested().verified_at(REQUESTED_AT).apply(verify), None);
    assert_eq!(requested().verified_at(NOW).apply(verify), None);

    // The request still looks newer if this node's clock is behind.
    let served = pending.with(|case| case.served_verify_request = Some(REQUESTED_AT));
    assert_eq!(served.apply(verify), None);
}

#[test]
fn only_two_current_copies_that_are_in_sync_are_compared() {
    assert_eq!(requested().current(&[HERE]).apply(verify), None);
    assert_eq!(requested().peer_disk(Diskless).apply(verify), None);
    assert_eq!(requested().connecting().apply(verify), None);
}

#[test]
fn a_verification_waits_for_a_migration_and_for_a_resize() {
    assert_eq!(requested().migrating_to(PEER).apply(verify), None);
    assert_eq!(requested().required_size(LARGER_SIZE).apply(verify), None);
}

#[test]
fn the_result_is_recorded_once_the_connection_is_idle_and_before_any_repair() {
    let finished = primary().verifying().with_differences();
    assert_eq!(finished.activity(Activity::Verify).steps(), []);

    let result = ReplicaVerification { finished_at: NOW, mismatched_bytes: DIFFERENCES };
    let expected = ReplicaSet { verification: Some(result), ..finished.set.clone() };
    assert_eq!(finished.steps(), [Step::Commit(expected)]);
}

#[test]
fn only_the_primary_on_the_location_repairs_and_only_on_an_idle_healthy_connection() {
    let repairing = primary().current(&[HERE]).fenced().with_differences();
    assert_eq!(repairing.apply(disconnect), Some(Step::Do(Action::Disconnect)));

    assert_eq!(repairing.located_on_peer().apply(disconnect), None);
    assert_eq!(repairing.with(|case| case.resource().is_primary = false).apply(disconnect), None);
    assert_eq!(repairing.peer_disk(Diskless).apply(disconnect), None);
    assert_eq!(repairing.activity(Activity::Verify).apply(disconnect), None);
    assert_eq!(repairing.activity(Activity::Resync).apply(disconnect), None);
}
