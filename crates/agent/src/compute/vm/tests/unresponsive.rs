//! Tests of guests whose hypervisor process does not answer.

use super::*;
use crate::compute::vm::unresponsive::stop_timer;

/// The decision once the process has been silent for `seconds`.
fn after_silence(mut fixture: Fixture, seconds: u64) -> Decision {
    let handle = fixture.guest.take().unwrap().handle;
    fixture.local_state.power_button_press =
        stop_timer(&View { unresponsive: Some(&handle), ..fixture.view() });

    fixture.uptime += Duration::from_secs(seconds);
    decide(&View { unresponsive: Some(&handle), ..fixture.view() })
}

#[test]
fn silence_is_reported_and_ends_no_guest() {
    let Decision { runtime, then } = after_silence(running(), 86_400);
    assert!(matches!(then, Step::Wait(Some(_))));
    assert_eq!(runtime.state, VmState::Running);
    assert!(runtime.reason.unwrap().contains("not responding"));
}

#[test]
fn a_forced_stop_kills_a_silent_process_after_its_timeout() {
    assert_ne!(after_silence(to_stop(60, true), 59).then, destroy());
    assert_eq!(after_silence(to_stop(60, true), 60).then, destroy());
}

#[test]
fn a_stop_without_force_fails() {
    let Decision { runtime, then } = after_silence(to_stop(60, false), 60);
    assert_ne!(then, destroy());
    assert_eq!(runtime.failure.unwrap().action, Action::Stop);
}

#[test]
fn a_silent_process_does_not_outlive_its_vm_or_its_placement() {
    let mut deleted = running();
    deleted.vm.meta.deleting = Some(NOW);
    assert_eq!(after_silence(deleted, 0).then, destroy());

    let mut moved = running();
    moved.vm.status.placement =
        Some(Placement { node: Name::new("n2").ok(), epoch: 4, ..Placement::default() });
    assert_eq!(after_silence(moved, 0).then, destroy());
}
