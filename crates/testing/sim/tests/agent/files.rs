//! Images, uploads and snapshots.

use futures::StreamExt;
use novacron_control::compute::vm;
use novacron_model::compute::vm::{RestartPolicy, VmState};
use novacron_model::request::RestoreRequest;
use novacron_model::storage::image::{ImageSource, ImageSpec, ImageState};
use novacron_model::storage::snapshot::{Consistency, SnapshotSpec, SnapshotState};
use novacron_model::task::TaskState;
use novacron_model::{Error, Image, Name, Object, Result, Snapshot, Task, Vm};

use crate::fixture::Fixture;

fn image(source: ImageSource) -> ImageSpec {
    let pool = Name::new("default").unwrap();
    ImageSpec { source, sha256: None, format: None, pool, os: String::new() }
}

fn state(fixture: &Fixture, name: &str) -> ImageState {
    fixture.user.get::<Image>(name).unwrap().unwrap().status.state
}

fn chunks(count: u8) -> impl Iterator<Item = Result<bytes::Bytes>> {
    (0..count).map(|n| Ok(bytes::Bytes::from(vec![n; 1000])))
}

#[tokio::test(start_paused = true)]
async fn an_image_is_fetched_with_progress() {
    let fixture = Fixture::new().await;
    let spec = image(ImageSource::Url("https://images.example/debian.qcow2".into()));
    let task = fixture.user.create::<Image>("debian", spec).await.unwrap().unwrap();
    let agent = fixture.agent.as_ref().unwrap();
    let uid = fixture.user.get::<Image>("debian").unwrap().unwrap().meta.uid;
    fixture.wait_until("progress", |_| agent.live(uid).is_some_and(|live| live.done > 0)).await;
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    assert_eq!((state(&fixture, "debian"), agent.live(uid)), (ImageState::Ready, None));
    assert_eq!(fixture.log(task), ["downloading", "converting"]);
}

#[tokio::test(start_paused = true)]
async fn an_import_that_fails_says_why() {
    let fixture = Fixture::new().await;
    let spec = image(ImageSource::Url("https://images.example/missing".into()));
    let task = fixture.user.create::<Image>("gone", spec).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Failed);
    fixture.wait_gone::<Image>("gone").await;
    let task = fixture.user.get::<Task>(&task.to_string()).unwrap().unwrap();
    assert!(task.status.outcome.unwrap().error.unwrap().message.contains("404"));
}

#[tokio::test(start_paused = true)]
async fn import_survives_a_daemon_crash_and_stops_on_deletion() {
    let mut fixture = Fixture::new().await;
    let spec = image(ImageSource::Url("https://images.example/debian.qcow2".into()));
    fixture.user.create::<Image>("debian", spec.clone()).await.unwrap();
    fixture.user.create::<Image>("doomed", spec).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    fixture.kill_agent().await;
    fixture.start_agent();
    tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    fixture.user.delete::<Image>("doomed", false).await.unwrap();
    fixture.wait_gone::<Image>("doomed").await;
    fixture.wait_until("the image", |fixture| state(fixture, "debian") == ImageState::Ready).await;
    assert_eq!(fixture.machine.pools.images().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_was_cut_can_be_sent_again() {
    let fixture = Fixture::new().await;
    let spec = image(ImageSource::Upload {});
    let task = fixture.user.create::<Image>("mine", spec).await.unwrap().unwrap();
    fixture
        .wait_until("a node", |fixture| {
            fixture.user.get::<Image>("mine").unwrap().unwrap().status.location.is_some()
        })
        .await;
    let agent = fixture.agent.as_ref().unwrap();
    let mine = fixture.user.get::<Image>("mine").unwrap().unwrap();
    let cut = Err(Error::unavailable("the client went away"));
    let content = futures::stream::iter(chunks(3).chain([cut])).boxed();
    assert!(agent.upload(&mine, Some(5000), content).await.is_err());
    assert_eq!(state(&fixture, "mine"), ImageState::Importing);

    let content = futures::stream::iter(chunks(5)).boxed();
    agent.upload(&mine, Some(5000), content).await.unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    let mine = fixture.user.get::<Image>("mine").unwrap().unwrap();
    assert_eq!(mine.status.content.as_ref().map(|content| content.size.0), Some(5000));
    let content = futures::stream::iter(chunks(5)).boxed();
    assert!(agent.upload(&mine, Some(5000), content).await.is_err(), "an image never changes");
}

#[tokio::test(start_paused = true)]
async fn multi_part_upload_resumes_and_completes_once() {
    let fixture = Fixture::new().await;
    let task = fixture.user.create::<Image>("mine", image(ImageSource::Upload {})).await.unwrap();
    fixture
        .wait_until("a node", |fixture| {
            fixture.user.get::<Image>("mine").unwrap().unwrap().status.location.is_some()
        })
        .await;
    let agent = fixture.agent.as_ref().unwrap();
    let mine = fixture.user.get::<Image>("mine").unwrap().unwrap();
    let cut = Err(Error::unavailable("the client went away"));
    let content = futures::stream::iter(chunks(3).chain([cut])).boxed();
    assert!(agent.upload_part(&mine, (0, 5000), content).await.is_err());
    assert_eq!(agent.uploaded(&mine).await.unwrap().offset.0, 3000);
    // A new connection replaces one that has silently died.
    let dead = futures::stream::pending().boxed();
    let (former, next) = tokio::join!(agent.upload_part(&mine, (3000, 5000), dead), async {
        tokio::task::yield_now().await;
        let content = futures::stream::iter(chunks(2)).boxed();
        agent.upload_part(&mine, (3000, 5000), content).await
    });
    assert!(former.unwrap_err().message.contains("another connection"));
    assert!(next.unwrap().complete);
    assert_eq!(fixture.outcome(task.unwrap()).await, TaskState::Succeeded);
    let mine = fixture.user.get::<Image>("mine").unwrap().unwrap();
    assert_eq!(mine.status.content.as_ref().map(|content| content.size.0), Some(5000));
    // A client that missed the result asks again.
    assert!(agent.uploaded(&mine).await.unwrap().complete);
    let nothing = || futures::stream::empty().boxed();
    assert!(agent.upload_part(&mine, (5000, 5000), nothing()).await.unwrap().complete);
    assert!(agent.upload_part(&mine, (0, 5000), nothing()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_taken_restored_and_deleted() {
    let fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    let spec = SnapshotSpec::of(Name::new("web").unwrap());
    let task = fixture.user.create::<Snapshot>("web.before", spec).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    let taken = fixture.user.get::<Snapshot>("web.before").unwrap().unwrap();
    assert_eq!(taken.status.state, SnapshotState::Ready);
    assert_eq!(taken.status.data.map(|data| data.volumes.len()), Some(1));

    fixture.stop("web", 60, true).await;
    fixture.wait_state("web", VmState::Stopped).await;
    let body = RestoreRequest::of(Name::new("before").unwrap(), false);
    let restore = |request: &mut novacron_control::Request<'_>, vm: &Object<Vm>| {
        vm::restore(request, vm, &body)
    };
    let task = fixture.user.act::<Vm>("web", restore).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    assert_eq!(fixture.runtime("web").failure, None);

    fixture.user.delete::<Snapshot>("web.before", false).await.unwrap();
    fixture.wait_gone::<Snapshot>("web.before").await;
    let agent = fixture.agent.as_ref().unwrap();
    fixture.wait_until("the agent to be idle", |_| agent.active_actors() == 0).await;
}

/// Takes a snapshot of `web`; returns its consistency and the reason for it.
async fn taken(fixture: &Fixture, name: &str) -> (Option<Consistency>, String) {
    let spec = SnapshotSpec::of(Name::new("web").unwrap());
    let task = fixture.user.create::<Snapshot>(name, spec).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    let data = fixture.user.get::<Snapshot>(name).unwrap().unwrap().status.data.unwrap();
    (data.consistency, data.crash_reason.unwrap_or_default())
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_says_whether_the_guest_was_frozen() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::Never).await;
    let world = &fixture.machine.world;
    let whole = (Some(Consistency::Filesystem), String::new());
    assert_eq!(taken(&fixture, "web.frozen").await, whole);
    world.hang_agent(uid, true);
    let (consistency, why) = taken(&fixture, "web.hangs").await;
    assert_eq!(consistency, Some(Consistency::Crash));
    assert!(why.contains("did not freeze"), "{why}");
    assert!(world.frozen().is_empty());
    fixture.user.act::<Vm>("web", vm::pause).await.unwrap();
    fixture.wait_state("web", VmState::Paused).await;
    let (consistency, why) = taken(&fixture, "web.paused").await;
    assert_eq!(consistency, Some(Consistency::Crash));
    assert!(why.contains("paused"), "{why}");

    fixture.user.act::<Vm>("web", vm::resume).await.unwrap();
    fixture.wait_state("web", VmState::Running).await;
    world.crash(uid);
    fixture.wait_state("web", VmState::Failed).await;
    let (consistency, why) = taken(&fixture, "web.crashed").await;
    assert_eq!(consistency, Some(Consistency::Crash));
    assert!(why.contains("did not shut itself down"), "{why}");
    fixture.start("web").await;
    fixture.wait_state("web", VmState::Running).await;
    fixture.stop("web", 60, false).await;
    fixture.wait_state("web", VmState::Stopped).await;
    assert_eq!(taken(&fixture, "web.down").await, whole);
}

#[tokio::test(start_paused = true)]
async fn wherever_the_daemon_dies_a_snapshot_is_taken_and_no_guest_stays_frozen() {
    let mut fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    for dies_after in 0..40 {
        let name = format!("web.s{dies_after}");
        let spec = SnapshotSpec::of(Name::new("web").unwrap());
        let task = fixture.user.create::<Snapshot>(&name, spec).await.unwrap().unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(dies_after)).await;
        fixture.kill_agent().await;
        fixture.start_agent();
        assert_eq!(fixture.outcome(task).await, TaskState::Succeeded, "{dies_after} ms");
        let data = fixture.user.get::<Snapshot>(&name).unwrap().unwrap().status.data.unwrap();
        assert_eq!(data.consistency, Some(Consistency::Filesystem), "{dies_after} ms");
        fixture.wait_until("a thaw", |fixture| fixture.machine.world.frozen().is_empty()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_vm_is_restored_between_a_stop_and_a_start() {
    let mut fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
    let spec = SnapshotSpec::of(Name::new("web").unwrap());
    let task = fixture.user.create::<Snapshot>("web.before", spec).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    let body = RestoreRequest::of(Name::new("before").unwrap(), true);
    // The restore runs exactly once, wherever the daemon dies.
    for (round, dies_after) in (1_u32..).zip([0, 1, 5, 20, 60, 200]) {
        let restore = |request: &mut novacron_control::Request<'_>, vm: &Object<Vm>| {
            vm::restore(request, vm, &body)
        };
        let task = fixture.user.act::<Vm>("web", restore).await.unwrap().unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(dies_after)).await;
        fixture.kill_agent().await;
        fixture.start_agent();
        assert_eq!(fixture.outcome(task).await, TaskState::Succeeded, "{dies_after} ms");
        fixture.wait_state("web", VmState::Running).await;
        assert_eq!(fixture.runtime("web").done.restore, u64::from(round));
        assert_eq!(fixture.recorder.starts(uid), round + 1, "{dies_after} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_guest_that_does_not_stop_is_not_restored_and_runs_on() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
    let spec = SnapshotSpec::of(Name::new("web").unwrap());
    let task = fixture.user.create::<Snapshot>("web.before", spec).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    fixture.machine.world.ignore_power_button(uid);
    let body = RestoreRequest::of(Name::new("before").unwrap(), true);
    let restore = |request: &mut novacron_control::Request<'_>, vm: &Object<Vm>| {
        vm::restore(request, vm, &body)
    };
    let task = fixture.user.act::<Vm>("web", restore).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Failed);
    fixture.wait_state("web", VmState::Running).await;
    assert_eq!(fixture.recorder.starts(uid), 1);
}
