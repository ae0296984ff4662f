//! Tests of guests that need their node's lease, and of state left by a previous node.

use novacron_model::cluster::lease::Lease;
use novacron_model::compute::vm::Ha;

use super::*;
use crate::cluster::lease::LeaseState;
use crate::compute::vm::initial_runtime;
use crate::compute::vm::lease::for_guest;

fn leased(needed: bool, held: Option<u64>, guarded: bool) -> GuestLease {
    GuestLease { needed, held, guarded }
}

#[test]
fn ha_guest_does_not_start_without_a_lease() {
    let mut fixture = new();
    fixture.vm.spec.ha = Ha::Restart;
    fixture.lease = leased(true, None, false);
    let Decision { runtime, then } = fixture.decide();
    assert_eq!((runtime.state, then), (VmState::Starting, Step::Wait(None)));
    assert!(runtime.reason.unwrap().contains("leader") && runtime.leased, "no guest starts");
    fixture.lease.held = Some(4);
    let Decision { runtime, then } = fixture.decide();
    assert_eq!(then, Step::Do(Effect::Start { paused: false }));
    assert_eq!((runtime.epoch, runtime.leased), (3, true));
}

#[test]
fn guest_is_registered_before_it_is_reported_as_leased() {
    let mut fixture = running();
    fixture.lease = leased(true, None, false);
    assert_eq!((fixture.step(), fixture.decide().runtime.leased), (Step::Wait(None), false));
    fixture.lease.held = Some(1);
    assert_eq!(
        (fixture.step(), fixture.decide().runtime.leased),
        (Step::Do(Effect::RegisterWithWatchdog), false)
    );
    fixture.lease.guarded = true;
    assert!(fixture.decide().runtime.leased);
}

#[test]
fn guest_is_reported_as_unleased_before_it_is_unregistered() {
    let mut fixture = running();
    fixture.runtime.leased = true;
    fixture.lease = leased(false, Some(1), true);
    assert_eq!(
        (fixture.step(), fixture.decide().runtime.leased),
        (Step::Do(Effect::UnregisterFromWatchdog), false)
    );
}

#[test]
fn guest_killed_by_lease_expiry_restarts_under_any_policy() {
    let mut fixture =
        Fixture { lease_expired: true, lease: leased(true, Some(2), false), ..vanished() };
    fixture.vm.spec.restart = RestartPolicy::Never;
    let Decision { runtime, then } = fixture.decide();
    assert_eq!(then, Step::Do(Effect::Start { paused: false }));
    assert_eq!(runtime.exit.map(|exit| exit.cause), Some(ExitCause::Lease));
}

#[test]
fn failover_resets_failures_and_keeps_completed_commands() {
    let mut fixture = running();
    fixture.runtime.restarts = 5;
    fixture.runtime.retry_at = Some(NOW.plus(Seconds(60)));
    fixture.runtime.done =
        CompletedRequests { restore: 1, hold: 7, ..CompletedRequests::default() };
    fixture.vm.status.runtime = Some(fixture.runtime.clone());
    assert_eq!(initial_runtime::for_vm(&fixture.vm), fixture.runtime);
    let here = fixture.vm.status.placement.clone().unwrap();
    fixture.vm.status.placement = Some(Placement { epoch: 4, ..here });
    fixture.runtime = initial_runtime::for_vm(&fixture.vm);
    fixture.vm.status.orders.restore = 1;
    fixture.guest = None;
    let Decision { runtime, then } = fixture.decide();
    assert_eq!(then, Step::Do(Effect::Start { paused: false }), "at once, and nothing restored");
    assert_eq!((runtime.exit, runtime.restarts, runtime.done.hold), (None, 0, 0));
}

#[test]
fn guest_needs_a_lease_only_if_another_node_may_restart_it() {
    let valid = LeaseState::Leased(Lease { number: 4, until: Duration::from_secs(5) });
    assert_eq!(for_guest(valid, true, true), leased(true, Some(4), true));
    assert_eq!(for_guest(LeaseState::Missing, true, false), leased(true, None, false));

    assert!(!for_guest(LeaseState::Alone, true, false).needed, "there is no other node");
    assert!(!for_guest(valid, false, false).needed, "the VM does not fail over");
}
