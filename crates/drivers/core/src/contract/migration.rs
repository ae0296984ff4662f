//! Contract tests for the `migration` capability.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use novacron_model::compute::vm::{Cpu, MigrationMethod};
use novacron_model::{Bytes, Code};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, copy_bidirectional, split};
use uuid::Uuid;

use super::super::{
    Handle, Hypervisor, Machine, Migration, MigrationParams, Mirror, Phase, Streams, TransferState,
};
use super::{
    Fixture, control, end, eventually, history_with, observe, open, phase, read_until, serial,
    start,
};

pub async fn a_guest_has_the_cpu_that_was_named_or_is_not_started(fixture: &dyn Fixture) {
    let driver = fixture.driver().await;
    let most = driver.capabilities().cpu.clone().expect("it is known what a CPU can have");
    assert!(most.level > 1, "{most}");
    let machine = Machine { cpu: Some(most.clone()), ..fixture.machine() };
    let handle = start(&*driver, &machine).await;
    history_with(&*driver, machine.uid, "guest is up", 1).await;
    end(&*driver, &handle).await;
    let more = most.all().into_iter().chain(["amx-tile"]);
    let more = Machine { cpu: Some(Cpu::new(&most.vendor, more)), ..fixture.machine() };
    let error = driver.ensure(&more).await.expect_err("nobody has that");
    assert!(error.to_string().contains("amx-tile"), "{error}");
}

pub async fn a_guest_goes_on_where_its_memory_went(fixture: &dyn Fixture) {
    let (source, there) = (fixture.driver().await, fixture.elsewhere());
    let target = there.driver().await;
    let cpu = source.capabilities().cpu.clone();
    let machine = Machine { cpu, ..fixture.machine() };
    let handle = start(&*source, &machine).await;
    let history = history_with(&*source, machine.uid, "guest is up", 1).await;
    let changes = power(&*source).changes(&handle, Bytes(0)).await.expect("it can be watched");
    assert!(changes <= machine.memory, "{changes}");
    let waiting = waits(&*target, &machine).await;
    let id = Uuid::now_v7();
    carry(&*source, &handle, &*target, &waiting, id).await;
    // Neither side runs, whatever the daemons do: the control plane decides which one resumes.
    phase(&*source, &handle, Phase::Sent).await;
    phase(&*target, &waiting, Phase::Paused).await;
    let transfer = observe(&*source, &handle).await.transfer.expect("it was sent");
    assert_eq!((transfer.id, transfer.state), (id, TransferState::Done));
    assert!(transfer.passage.bytes.0 > 0, "{:?}", transfer.passage);
    let refused = control(&*source).resume(&handle).await.expect_err("resumed on both sides");
    assert_eq!(refused.code, Code::Conflict, "{refused}");
    serial(&*target).prepend_log(machine.uid, history.as_bytes()).await.expect("recall");
    source.destroy(&handle).await.expect("destroy");
    control(&*target).resume(&waiting).await.expect("it has all");
    phase(&*target, &waiting, Phase::Running).await;
    let mut line = open(serial(&*target), &waiting).await;
    line.write_all(b"abc").await.expect("the line is open");
    read_until(&mut line, "abc").await;
    let after = history_with(&*target, machine.uid, "abc", 1).await;
    assert!(after.starts_with(&history), "{after:?}");
    end(&*target, &waiting).await;
}

pub async fn a_guest_that_comes_back_can_go_again(fixture: &dyn Fixture) {
    let (source, there) = (fixture.driver().await, fixture.elsewhere());
    let target = there.driver().await;
    let machine = fixture.machine();
    let handle = start(&*source, &machine).await;
    for paused in [true, false] {
        if paused {
            control(&*source).pause(&handle).await.expect("pause");
        } else {
            control(&*source).resume(&handle).await.expect("resume");
        }
        for _ in 0..2 {
            let waiting = waits(&*target, &machine).await;
            carry(&*source, &handle, &*target, &waiting, Uuid::now_v7()).await;
            phase(&*source, &handle, Phase::Sent).await;
            target.destroy(&waiting).await.expect("destroy");
            for _ in 0..2 {
                power(&*source).roll_back(&handle, paused).await.expect("nobody else has it");
            }
            let wanted = if paused { Phase::Paused } else { Phase::Running };
            phase(&*source, &handle, wanted).await;
        }
    }
    // A broken stream leaves the source guest unchanged and terminates the target process.
    let waiting = waits(&*target, &machine).await;
    let out = power(&*source).send(&handle, &sending(Uuid::now_v7())).await.expect("send");
    power(&*target).receive(&waiting, MigrationMethod::default()).await.expect("receive");
    let mut into = power(&*target).connect_incoming(&waiting).await.expect("it listens");
    into.write_all(b"QEVM").await.expect("the way in is open");
    drop((out, into));
    eventually("the end of the process that waited", || async {
        let live = target.find(waiting.uid).await.expect("a look");
        live.is_none().then_some(())
    })
    .await;
    eventually("the end of the transfer", || async {
        let transfer = observe(&*source, &handle).await.transfer?;
        matches!(transfer.state, TransferState::Failed(_)).then_some(())
    })
    .await;
    phase(&*source, &handle, Phase::Running).await;
    end(&*source, &handle).await;
}

pub async fn a_disk_comes_along_with_its_guest(fixture: &dyn Fixture) {
    let (source, there) = (fixture.driver().await, fixture.elsewhere());
    let target = there.driver().await;
    let machine = fixture.machine();
    let handle = start(&*source, &machine).await;
    history_with(&*source, machine.uid, "guest is up", 1).await;
    let away = Machine { drives: vec![there.empty(&machine.drives[0])], ..machine.clone() };
    let (here, into) = (&machine.drives[0].path, away.drives[0].path.clone());

    // On the first attempt the connection breaks during the disk copy; the source keeps its disk.
    let waiting = waits(&*target, &away).await;
    let mirror = async |id| power(&*source).mirror(&handle, id, here).await.expect("mirror");
    let lent = power(&*target).export_disk(&waiting, &into).await.expect("lend");
    drop((mirror(Uuid::now_v7()).await, lent));
    target.destroy(&waiting).await.expect("destroy");
    power(&*source).roll_back(&handle, false).await.expect("nobody else has it");
    let transfer = observe(&*source, &handle).await.transfer.expect("it was to be sent");
    assert_eq!(transfer.mirrors, 0, "{transfer:?}");
    phase(&*source, &handle, Phase::Running).await;

    there.empty(&machine.drives[0]);
    let waiting = waits(&*target, &away).await;
    let id = Uuid::now_v7();
    let mut lent = power(&*target).export_disk(&waiting, &into).await.expect("lend");
    let Mirror { mut line, begun } = mirror(id).await;
    let carried = async {
        let _ = copy_bidirectional(&mut line, &mut lent).await;
    };
    let goes = async {
        begun.await.expect("both sides have begun");
        eventually("disks that are alike", || async {
            let transfer = observe(&*source, &handle).await.transfer?;
            (transfer.state == TransferState::Disks { alike: true }).then_some(())
        })
        .await;
        carry(&*source, &handle, &*target, &waiting, id).await;
    };
    tokio::join!(carried, goes);
    phase(&*source, &handle, Phase::Sent).await;
    source.destroy(&handle).await.expect("destroy");
    control(&*target).resume(&waiting).await.expect("it has all");
    phase(&*target, &waiting, Phase::Running).await;
    // The guest boots from the migrated disk.
    control(&*target).reset(&waiting).await.expect("reset");
    history_with(&*target, machine.uid, "guest is up", 1).await;
    end(&*target, &waiting).await;
}

/// Starts the same machine with its next epoch, waiting for an incoming migration.
pub(super) async fn waits(target: &dyn Hypervisor, machine: &Machine) -> Handle {
    let machine = Machine { epoch: machine.epoch + 1, incoming: true, ..machine.clone() };
    let handle = start(target, &machine).await;
    assert_eq!(observe(target, &handle).await.phase, Phase::Arriving);
    handle
}

/// Relays the whole migration stream, as the daemons do.
async fn carry(
    source: &dyn Hypervisor,
    from: &Handle,
    target: &dyn Hypervisor,
    to: &Handle,
    id: Uuid,
) {
    let method = MigrationMethod { post_copy: false, channels: 3, compressed: true };
    power(target).receive(to, method).await.expect("receive");
    let streams =
        power(source).send(from, &MigrationParams { method, ..sending(id) }).await.expect("send");
    relay(streams, (target, to), &AtomicBool::new(true), phase(source, from, Phase::Sent)).await;
}

/// Relays the streams to the target until `work` completes, then breaks them. The target's
/// responses are dropped while `answers` is false.
pub(super) async fn relay(
    streams: Streams,
    (target, to): (&dyn Hypervisor, &Handle),
    answers: &AtomicBool,
    work: impl Future,
) {
    let pairs = streams
        .then(|out| async { (out, power(target).connect_incoming(to).await.expect("it listens")) });
    let carried = pairs.for_each_concurrent(None, |(out, into)| async {
        let ((mut from_out, mut to_out), (mut from_into, mut to_into)) = (split(out), split(into));
        let back = async {
            while let Ok(byte) = from_into.read_u8().await {
                if answers.load(Ordering::Relaxed) && to_out.write_u8(byte).await.is_err() {
                    return;
                }
            }
        };
        // The caller queries both sides for the outcome.
        let _ = tokio::join!(copy(&mut from_out, &mut to_into), back);
    });
    tokio::select! {
        _ = work => {}
        () = carried.then(|()| std::future::pending()) => {}
    }
}

pub(super) fn sending(id: Uuid) -> MigrationParams {
    let [pause, longest_pause] = [20, 300].map(Duration::from_millis);
    let method = MigrationMethod::default();
    MigrationParams { id, pause, longest_pause, slow_down: true, method, bandwidth: None }
}

pub(super) fn power(driver: &dyn Hypervisor) -> &dyn Migration {
    driver.migration().expect("power migration")
}
