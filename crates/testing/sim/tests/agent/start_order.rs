//! The order in which a node starts and stops all its guests.

use std::time::Duration;

use novacron_control::cluster::node::{start_guests, stop_guests};
use novacron_model::compute::vm::{Run, VmSpec, VmState};
use novacron_model::request::StopRequest;
use novacron_model::{Node, Seconds, Vm};
use tokio::time::sleep;

use crate::fixture::{Fixture, spec};

/// Their names are not in start order.
const VMS: [&str; 3] = ["db", "web", "app"];

async fn with_vms(first: VmSpec) -> Fixture {
    let fixture = Fixture::new().await;
    for (name, restart_order) in VMS.into_iter().zip([-1, 0, 7]) {
        let base = if name == VMS[0] { first.clone() } else { spec() };
        fixture.user.create::<Vm>(name, VmSpec { restart_order, ..base }).await.unwrap();
        fixture.wait_state(name, VmState::Running).await;
    }
    fixture
}

async fn reboot(fixture: &mut Fixture) {
    fixture.kill_agent().await;
    fixture.machine.world.reboot();
    fixture.start_agent();
}

fn running(fixture: &Fixture) -> Vec<&'static str> {
    let guests = fixture.machine.world.guests();
    VMS.into_iter().filter(|name| guests.contains(&fixture.vm(name).meta.uid)).collect()
}

/// Waits until `count` guests run, and checks that no guest ever runs without the earlier ones.
async fn wait_in_order(fixture: &Fixture, count: usize) {
    let has_count = |fixture: &Fixture| {
        let now = running(fixture);
        assert_eq!(now, VMS[..now.len()]);
        now.len() == count
    };
    fixture.wait_until("the guests", has_count).await;
}

async fn hold(fixture: &Fixture) {
    let body = StopRequest { timeout: Some(Seconds(20)), force: true };
    let stop = |request: &mut novacron_control::Request<'_>,
                node: &novacron_model::Object<Node>| {
        stop_guests(request, node, &body)
    };
    fixture.user.act::<Node>("n1", stop).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn later_vms_wait_for_the_delay_also_across_a_daemon_restart() {
    let mut fixture = with_vms(VmSpec { start_delay: Some(Seconds(30)), ..spec() }).await;
    reboot(&mut fixture).await;
    wait_in_order(&fixture, 1).await;
    sleep(Duration::from_secs(10)).await;
    fixture.kill_agent().await;
    fixture.start_agent();
    sleep(Duration::from_secs(10)).await;
    assert_eq!(running(&fixture), ["db"]);
    let reason = fixture.vm("app").status.reason;
    assert_eq!(reason.as_deref(), Some(r#"waiting for VM "db", which starts first"#));
    assert_eq!(fixture.vm("app").spec.run, Run::Running);
    wait_in_order(&fixture, 3).await;
}

#[tokio::test(start_paused = true)]
async fn later_vms_wait_for_the_guest_agent() {
    let mut fixture = with_vms(VmSpec { wait_for_agent: true, ..spec() }).await;
    reboot(&mut fixture).await;
    wait_in_order(&fixture, 2).await;
    assert!(fixture.runtime("db").agent.is_some());
}

#[tokio::test(start_paused = true)]
async fn guests_stop_in_reverse_and_start_in_order() {
    let fixture = with_vms(spec()).await;
    fixture.machine.world.ignore_power_button(fixture.vm("app").meta.uid);
    hold(&fixture).await;
    sleep(Duration::from_secs(15)).await;
    assert_eq!(running(&fixture), VMS, "the last VM has not stopped yet");
    wait_in_order(&fixture, 0).await;
    fixture.wait_until("the hold", |fixture| fixture.runtime("db").held).await;
    fixture.user.act::<Node>("n1", start_guests).await.unwrap();
    wait_in_order(&fixture, 3).await;
}

#[tokio::test(start_paused = true)]
async fn a_stopped_vm_and_an_ordinary_start_hold_up_nothing() {
    let mut fixture = with_vms(VmSpec { start_delay: Some(Seconds(3600)), ..spec() }).await;
    let task = fixture.stop("db", 60, true).await;
    fixture.outcome(task).await;
    reboot(&mut fixture).await;
    fixture.wait_until("the others", |fixture| running(fixture) == ["web", "app"]).await;
}
