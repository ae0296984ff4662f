//! Tests of guests that need their node's lease, and of state left by a previous node.

use novacron_model::compute::vm::Ha;

use super::*;
use crate::compute::vm::initial_runtime;

fn leased(needed: bool, held: Option<u64>, guarded: bool) -> GuestLease {
    GuestLease { needed, held, guarded }
}

#[test]
fn without_a_lease_no_guest_starts_that_might_run_elsewhere() {
    let mut scene = new();
    scene.vm.spec.ha = Ha::Restart;
    scene.lease = leased(true, None, false);
    let Decision { runtime, then } = scene.decide();
    assert_eq!((runtime.state, then), (VmState::Starting, Step::Wait(None)));
    assert!(runtime.reason.unwrap().contains("leader") && runtime.leased, "nothing runs here");
    scene.lease.held = Some(4);
    let Decision { runtime, then } = scene.decide();
    assert_eq!(then, Step::Do(Effect::Start { paused: false }));
    assert_eq!((runtime.epoch, runtime.leased), (3, true));
}

#[test]
fn a_running_guest_is_bound_before_that_is_said() {
    let mut scene = running();
    scene.lease = leased(true, None, false);
    assert_eq!((scene.step(), scene.decide().runtime.leased), (Step::Wait(None), false));
    scene.lease.held = Some(1);
    assert_eq!((scene.step(), scene.decide().runtime.leased), (Step::Do(Effect::Guard), false));
    scene.lease.guarded = true;
    assert!(scene.decide().runtime.leased);
}

#[test]
fn that_a_guest_is_free_is_said_before_it_is() {
    let mut scene = running();
    scene.runtime.leased = true;
    scene.lease = leased(false, Some(1), true);
    assert_eq!((scene.step(), scene.decide().runtime.leased), (Step::Do(Effect::Release), false));
}

#[test]
fn a_guest_that_ended_with_the_lease_starts_again_at_once_under_any_policy() {
    let mut scene = Fixture { lapsed: true, lease: leased(true, Some(2), false), ..vanished() };
    scene.vm.spec.restart = RestartPolicy::Never;
    let Decision { runtime, then } = scene.decide();
    assert_eq!(then, Step::Do(Effect::Start { paused: false }));
    assert_eq!(runtime.exit.map(|exit| exit.cause), Some(ExitCause::Lease));
}

#[test]
fn a_former_nodes_process_and_failures_are_forgotten_and_what_was_done_is_not() {
    let mut scene = running();
    scene.runtime.restarts = 5;
    scene.runtime.retry_at = Some(NOW.plus(Seconds(60)));
    scene.runtime.done = OrdersDone { restore: 1, hold: 7, ..OrdersDone::default() };
    scene.vm.status.runtime = Some(scene.runtime.clone());
    assert_eq!(initial_runtime::begin(&scene.vm), scene.runtime);
    let here = scene.vm.status.placement.clone().unwrap();
    scene.vm.status.placement = Some(Placement { epoch: 4, ..here });
    scene.runtime = initial_runtime::begin(&scene.vm);
    scene.vm.status.orders.restore = 1;
    scene.guest = None;
    let Decision { runtime, then } = scene.decide();
    assert_eq!(then, Step::Do(Effect::Start { paused: false }), "at once, and nothing restored");
    assert_eq!((runtime.exit, runtime.restarts, runtime.done.hold), (None, 0, 0));
}
