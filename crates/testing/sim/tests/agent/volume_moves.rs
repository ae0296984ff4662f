//! Volume moves: whatever dies at whatever moment, one copy with the guest's last write remains.

use std::time::Duration;

use novacron_control::storage::volume_move;
use novacron_control::{Request, task};
use novacron_model::compute::vm::{RestartPolicy, VmState};
use novacron_model::storage::pool::{LvmPool, PoolKind, PoolSpec};
use novacron_model::storage::snapshot::SnapshotSpec;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::storage::volume_move::{MoveRequest, MoveState};
use novacron_model::task::TaskState;
use novacron_model::{Name, Object, Pool, Result, Snapshot, Task, Vm, Volume};
use tokio::time::sleep;
use uuid::Uuid;

use crate::fixture::Fixture;

/// The running VM `web`, the directory pool `fast` and the LVM pool `thin`.
async fn running() -> Fixture {
    let fixture = Fixture::new().await;
    let lvm = Some(LvmPool { volume_group: "vg0".to_owned(), thin_pool: "thin".to_owned() });
    let thin = PoolSpec { kind: PoolKind::Lvm, lvm, ..PoolSpec::default() };
    for (name, spec) in [("fast", PoolSpec::default()), ("thin", thin)] {
        fixture.user.create::<Pool>(name, spec).await.unwrap();
        let is_ready =
            |it: &Fixture| it.user.get::<Pool>(name).unwrap().unwrap().status.on("n1").is_some();
        fixture.wait_until("the pool", is_ready).await;
    }
    let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
    assert!(fixture.machine.world.write(uid, 1));
    fixture
}

fn volume(fixture: &Fixture) -> Object<Volume> {
    fixture.user.get::<Volume>("web-root").unwrap().unwrap()
}

async fn start_move(fixture: &Fixture, pool: &str) -> Result<Uuid> {
    let wanted = MoveRequest::to(Name::new(pool).unwrap());
    let start = |request: &mut Request<'_>, volume: &Object<Volume>| {
        volume_move::start(request, volume, &wanted)
    };
    Ok(fixture.user.act::<Volume>("web-root", start).await?.unwrap())
}

/// Lets the guest write once a millisecond, and updates the number of its last completed write.
async fn write_for(fixture: &Fixture, millis: u64, written: &mut u64) {
    let uid = fixture.vm("web").meta.uid;
    for _ in 0..millis {
        *written += u64::from(fixture.machine.world.write(uid, *written + 1));
        sleep(Duration::from_millis(1)).await;
    }
}

fn assert_one_whole_copy(fixture: &Fixture, state: TaskState, written: u64, case: &str) {
    let volume = volume(fixture);
    let (uid, pool) = (volume.meta.uid, volume.spec.pool.as_str());
    assert_eq!(pool == "default", state != TaskState::Succeeded, "{case}");
    let copies = fixture.machine.pools.copies(uid);
    assert!(matches!(&copies[..], [only] if only.ends_with(pool)), "{case}: {copies:?}");
    let file = copies[0].join(format!("volumes/{uid}.{}", volume.spec.format.as_str()));
    assert_eq!(fixture.machine.world.disk(&file).written, written, "{case}");
    assert_eq!(volume.status.moving, None, "{case}");
}

/// The middle of the copy, and each millisecond from the moment at which the disk is held.
fn moments() -> impl Iterator<Item = Option<u64>> {
    std::iter::once(None).chain((0..14).map(Some))
}

/// Starts a move and lets the guest write until one of the [`moments`].
async fn move_until(fixture: &Fixture, moment: Option<u64>, written: &mut u64) -> Uuid {
    let task = start_move(fixture, "fast").await.unwrap();
    write_for(fixture, 100, written).await;
    let Some(delay) = moment else { return task };
    let mut before = 0;
    while before < *written && volume(fixture).move_state() == Some(MoveState::Copying) {
        before = *written;
        write_for(fixture, 1, written).await;
    }
    write_for(fixture, delay, written).await;
    task
}

#[tokio::test(start_paused = true)]
async fn a_crash_around_the_switch_leaves_one_whole_copy() {
    let mut states = Vec::new();
    for (kills_daemon, kills_guest) in [(true, false), (false, true), (true, true)] {
        for moment in moments() {
            let (mut fixture, mut written) = (running().await, 1);
            let task = move_until(&fixture, moment, &mut written).await;
            states.push(volume(&fixture).move_state());
            if kills_daemon {
                fixture.kill_agent().await;
                write_for(&fixture, 5, &mut written).await;
            }
            if kills_guest {
                fixture.machine.world.crash(fixture.vm("web").meta.uid);
            }
            if kills_daemon {
                fixture.start_agent();
            }
            let case = format!("daemon {kills_daemon}, guest {kills_guest}, at {moment:?}");
            let state = fixture.outcome(task).await;
            assert!(kills_guest || state == TaskState::Succeeded, "{case}");
            assert_one_whole_copy(&fixture, state, written, &case);
            let uid = fixture.vm("web").meta.uid;
            fixture.wait_until("a write", |it| it.machine.world.write(uid, written + 1)).await;
            assert_one_whole_copy(&fixture, state, written + 1, &case);
        }
    }
    for state in [MoveState::Copying, MoveState::Copied] {
        assert!(states.contains(&Some(state)), "no crash hit {state:?}: {states:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_is_cancelled_until_its_commit_point() {
    let mut outcomes = Vec::new();
    for moment in moments() {
        let (fixture, mut written) = (running().await, 1);
        let id = move_until(&fixture, moment, &mut written).await;
        let cancelled = fixture.user.act::<Task>(&id.to_string(), task::cancel).await;
        write_for(&fixture, 50, &mut written).await;
        let state = fixture.outcome(id).await;
        assert_eq!(state == TaskState::Cancelled, cancelled.is_ok(), "at {moment:?}");
        assert_one_whole_copy(&fixture, state, written, "a cancelled move");
        outcomes.push(state);
    }
    assert!(outcomes.contains(&TaskState::Cancelled) && outcomes.contains(&TaskState::Succeeded));
}

#[tokio::test(start_paused = true)]
async fn a_stopped_volume_moves_across_daemon_crashes_unless_its_vm_starts() {
    let mut fixture = running().await;
    fixture.outcome(fixture.stop("web", 0, true).await).await;
    let interrupted = start_move(&fixture, "thin").await.unwrap();
    sleep(Duration::from_millis(100)).await;
    fixture.start("web").await;
    assert_eq!(fixture.outcome(interrupted).await, TaskState::Failed);
    fixture.wait_state("web", VmState::Running).await;
    assert_one_whole_copy(&fixture, TaskState::Failed, 1, "the VM started");

    fixture.outcome(fixture.stop("web", 0, true).await).await;
    let task = start_move(&fixture, "thin").await.unwrap();
    for millis in [1, 200, 403] {
        sleep(Duration::from_millis(millis)).await;
        fixture.kill_agent().await;
        fixture.start_agent();
    }
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    assert_eq!(volume(&fixture).spec.format, DiskFormat::Raw);
    assert_one_whole_copy(&fixture, TaskState::Succeeded, 1, "the daemon crashed");
}

#[tokio::test(start_paused = true)]
async fn conflicting_requests_are_refused_with_the_reason() {
    let fixture = running().await;
    let refusal = async |pool: &str| start_move(&fixture, pool).await.unwrap_err().message;
    assert!(refusal("default").await.contains("already"));
    assert!(refusal("missing").await.contains("does not exist"));
    let spec = SnapshotSpec::of(Name::new("web").unwrap());
    let taken = fixture.user.create::<Snapshot>("web.one", spec.clone()).await.unwrap().unwrap();
    fixture.outcome(taken).await;
    assert!(refusal("thin").await.contains("would lose snapshot \"web.one\""));

    let task = start_move(&fixture, "fast").await.unwrap();
    assert!(refusal("thin").await.contains("is moving"));
    assert!(fixture.user.create::<Snapshot>("web.two", spec).await.is_err());
    assert!(fixture.user.delete::<Pool>("fast", false).await.is_err());
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
}

#[tokio::test(start_paused = true)]
async fn a_vm_is_deleted_during_a_move() {
    let fixture = running().await;
    let task = start_move(&fixture, "fast").await.unwrap();
    sleep(Duration::from_millis(100)).await;
    fixture.user.delete::<Vm>("web", true).await.unwrap();
    fixture.wait_gone::<Volume>("web-root").await;
    assert_ne!(fixture.outcome(task).await, TaskState::Running);
    assert_eq!(fixture.machine.pools.volumes(), Vec::<Uuid>::new());
}
