//! `node stop-guests`: guests shut down, stay stopped, and start again after the next boot.

use novacron_control::cluster::node::{start_guests, stop_guests};
use novacron_control::compute::vm;
use novacron_model::compute::vm::{ExitCause, RestartPolicy, Run, VmState};
use novacron_model::request::StopRequest;
use novacron_model::{Node, Seconds};

use crate::fixture::Fixture;

async fn hold(fixture: &Fixture, force: bool) {
    let body = StopRequest { timeout: Some(Seconds(90)), force };
    fixture
        .user
        .act::<Node>("n1", |request, node| stop_guests(request, node, &body))
        .await
        .unwrap();
}

/// Three guests under each policy, and one VM that is stopped.
async fn populated() -> Fixture {
    let fixture = Fixture::new().await;
    fixture.launch("a", RestartPolicy::Never).await;
    fixture.launch("b", RestartPolicy::OnFailure).await;
    fixture.launch("c", RestartPolicy::Always).await;
    fixture.launch("off", RestartPolicy::Always).await;
    let task = fixture.stop("off", 60, true).await;
    fixture.outcome(task).await;
    fixture
}

async fn all_down(fixture: &Fixture) {
    for name in ["a", "b", "c"] {
        fixture.wait_until("held", |fixture| fixture.runtime(name).held).await;
        assert_eq!(fixture.vm(name).spec.run, Run::Running, "the spec is unchanged");
        let exit = fixture.runtime(name).exit;
        assert_eq!(exit.map(|exit| exit.cause), Some(ExitCause::Requested));
    }
    assert!(fixture.machine.world.guests().is_empty());
}

async fn all_up(fixture: &Fixture) {
    for name in ["a", "b", "c"] {
        fixture.wait_state(name, VmState::Running).await;
        assert_eq!(fixture.runtime(name).restarts, 0);
    }
    assert_eq!(fixture.machine.world.guests().len(), 3);
    assert_eq!(fixture.runtime("off").state, VmState::Stopped);
}

#[tokio::test(start_paused = true)]
async fn guests_stay_stopped_across_daemon_restarts_until_the_next_boot() {
    let mut fixture = populated().await;
    hold(&fixture, false).await;
    fixture.kill_agent().await;
    fixture.start_agent();
    all_down(&fixture).await;
    fixture.kill_agent().await;
    fixture.start_agent();
    let refused = fixture.user.act("off", vm::start).await.unwrap_err();
    assert!(refused.message.contains("n1"), "{refused:?}");
    assert!(refused.hint.unwrap().contains("start-guests"));
    all_down(&fixture).await;

    fixture.kill_agent().await;
    fixture.machine.world.reboot();
    fixture.start_agent();
    all_up(&fixture).await;
}

#[tokio::test(start_paused = true)]
async fn start_guests_works_during_the_shutdown() {
    let fixture = populated().await;
    for _ in 0..3 {
        hold(&fixture, false).await;
        all_down(&fixture).await;
        fixture.user.act::<Node>("n1", start_guests).await.unwrap();
        all_up(&fixture).await;
    }
    hold(&fixture, false).await;
    fixture
        .wait_until("the button", |fixture| fixture.runtime("b").state != VmState::Running)
        .await;
    fixture.user.act::<Node>("n1", start_guests).await.unwrap();
    all_up(&fixture).await;
}

#[tokio::test(start_paused = true)]
async fn unresponsive_guest_keeps_running_unless_forced() {
    let fixture = populated().await;
    let unresponsive = fixture.vm("b").meta.uid;
    fixture.machine.world.ignore_power_button(unresponsive);
    hold(&fixture, false).await;
    fixture.wait_until("given up", |fixture| fixture.runtime("b").done.hold == 1).await;
    assert_eq!(fixture.machine.world.guests(), [unresponsive]);
    assert_eq!(fixture.vm("b").spec.run, Run::Running);
    hold(&fixture, true).await;
    all_down(&fixture).await;
}
