//! Recovery from daemon crashes, host reboots and full disks.

use std::time::Duration;

use novacron_control::compute::vm;
use novacron_model::compute::vm::{ExitCause, RestartPolicy, VmState};
use novacron_model::task::TaskState;
use novacron_model::{Object, Vm};
use tokio::time::sleep;

use crate::fixture::{Fixture, spec};

#[tokio::test(start_paused = true)]
async fn a_guest_outlives_the_daemon_and_is_adopted() {
    let mut fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
    let before = fixture.runtime("web");
    fixture.agent.take().unwrap().shutdown().await;
    assert_eq!(fixture.machine.world.guests(), [uid]);
    sleep(Duration::from_hours(1)).await;
    fixture.start_agent();
    fixture.machine.world.power_off(uid);
    fixture.wait_state("web", VmState::Stopped).await;
    assert_eq!(fixture.recorder.starts(uid), 1);
    assert_eq!(fixture.runtime("web").exit.map(|exit| exit.cause), Some(ExitCause::Guest));
    assert!(before.pid.is_some());
}

#[tokio::test(start_paused = true)]
async fn daemon_crash_never_duplicates_or_loses_a_guest() {
    // The whole way from request to running takes less than this many milliseconds.
    for dies_after in 0..60 {
        let mut fixture = Fixture::new().await;
        fixture.user.create::<Vm>("web", spec()).await.unwrap();
        sleep(Duration::from_millis(dies_after)).await;
        fixture.kill_agent().await;
        let live = fixture.machine.world.guests();
        fixture.start_agent();
        fixture.wait_state("web", VmState::Running).await;
        let uid = fixture.vm("web").meta.uid;
        assert_eq!(fixture.machine.world.guests(), [uid]);
        assert_eq!(fixture.recorder.starts(uid), 1, "killed after {dies_after} ms, live: {live:?}");
        assert_eq!(fixture.recorder.violations(), Vec::<String>::new());
        assert_eq!(fixture.machine.pools.volumes().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn wherever_the_daemon_dies_a_restart_happens_once() {
    for dies_after in 0..40 {
        let mut fixture = Fixture::new().await;
        let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
        let restart = |request: &mut novacron_control::Request<'_>, vm: &Object<Vm>| {
            vm::restart(request, vm, &novacron_model::request::StopRequest::default())
        };
        let task = fixture.user.act::<Vm>("web", restart).await.unwrap().unwrap();
        sleep(Duration::from_millis(dies_after)).await;
        fixture.kill_agent().await;
        fixture.start_agent();
        assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
        sleep(Duration::from_secs(30)).await;
        assert_eq!(fixture.recorder.starts(uid), 2, "killed after {dies_after} ms");
        assert_eq!(fixture.runtime("web").state, VmState::Running);
    }
}

#[tokio::test(start_paused = true)]
async fn wherever_the_daemon_dies_a_guest_that_shut_itself_down_stays_down() {
    for dies_after in 0..30 {
        let mut fixture = Fixture::new().await;
        let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
        fixture.machine.world.power_off(uid);
        sleep(Duration::from_millis(dies_after)).await;
        fixture.kill_agent().await;
        fixture.start_agent();
        fixture.wait_state("web", VmState::Stopped).await;
        sleep(Duration::from_secs(90)).await;
        assert_eq!(fixture.recorder.starts(uid), 1, "killed after {dies_after} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_driver_that_forgets_its_guests_is_caught() {
    let mut violations = 0;
    for dies_after in 0..60 {
        let mut fixture = Fixture::with(|recorder| recorder.forgets_guests = true).await;
        fixture.user.create::<Vm>("web", spec()).await.unwrap();
        sleep(Duration::from_millis(dies_after)).await;
        fixture.kill_agent().await;
        fixture.start_agent();
        fixture.wait_state("web", VmState::Running).await;
        violations += fixture.recorder.violations().len();
    }
    assert!(violations > 0, "the oracle missed the injected bug");
}

#[tokio::test(start_paused = true)]
async fn running_vms_restart_after_a_host_reboot() {
    let mut fixture = Fixture::new().await;
    let web = fixture.launch("web", RestartPolicy::Never).await;
    let db = fixture.launch("db", RestartPolicy::OnFailure).await;
    let task = fixture.stop("db", 60, true).await;
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    fixture.kill_agent().await;
    fixture.machine.world.reboot();
    fixture.start_agent();
    fixture.wait_until("a start", |fixture| fixture.recorder.starts(web) == 2).await;
    fixture.wait_state("web", VmState::Running).await;
    let runtime = fixture.runtime("web");
    assert_eq!(runtime.exit.map(|exit| exit.cause), Some(ExitCause::HostBoot));
    assert_eq!((runtime.restarts, fixture.recorder.starts(db)), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_full_store_kills_no_guest() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
    let pid = fixture.pid("web");
    fixture.store.set_full(true);
    fixture.machine.world.fill_disk(uid);
    sleep(Duration::from_mins(5)).await;
    assert_eq!(fixture.machine.world.guests(), [uid]);
    assert_eq!(fixture.runtime("web").state, VmState::Running, "nothing could be reported");
    fixture.store.set_full(false);
    fixture.wait_state("web", VmState::Paused).await;
    assert_eq!(fixture.pid("web"), pid);
}

#[tokio::test(start_paused = true)]
async fn crash_during_a_full_store_is_handled_later() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
    fixture.store.set_full(true);
    fixture.machine.world.crash(uid);
    sleep(Duration::from_mins(2)).await;
    fixture.store.set_full(false);
    fixture.wait_until("a restart", |fixture| fixture.recorder.starts(uid) == 2).await;
    fixture.wait_state("web", VmState::Running).await;
    assert_eq!(fixture.runtime("web").exit.map(|exit| exit.cause), Some(ExitCause::Crash));
}

#[tokio::test(start_paused = true)]
async fn failed_disk_is_reported_and_retried() {
    let fixture = Fixture::new().await;
    fixture.machine.pools.set_full(true);
    let task = fixture.user.create::<Vm>("web", spec()).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Failed);
    let reason = fixture.runtime("web").reason.unwrap_or_default();
    assert!(reason.contains("web-root") && reason.contains("full"), "{reason}");
    fixture.machine.pools.set_full(false);
    fixture.wait_state("web", VmState::Running).await;
}
