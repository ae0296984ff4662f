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
    Fixture, cleanup, control, eventually, observe, open, read_until, serial, start,
    wait_for_phase, wait_for_serial,
};

pub async fn guest_starts_only_with_supported_cpu_model(fixture: &dyn Fixture) {
    let driver = fixture.driver().await;
    let max_cpu = driver.capabilities().cpu.clone().expect("the host's CPU features are known");
    assert!(max_cpu.level > 1, "{max_cpu}");

    let machine = Machine { cpu: Some(max_cpu.clone()), ..fixture.machine() };
    let handle = start(&*driver, &machine).await;
    wait_for_serial(&*driver, machine.uid, "guest is up", 1).await;
    cleanup(&*driver, &handle).await;

    let unsupported = max_cpu.all().into_iter().chain(["amx-tile"]);
    let unsupported =
        Machine { cpu: Some(Cpu::new(&max_cpu.vendor, unsupported)), ..fixture.machine() };
    let error =
        driver.ensure(&unsupported).await.expect_err("started with an unsupported CPU feature");
    assert!(error.to_string().contains("amx-tile"), "{error}");
}

pub async fn migrated_guest_resumes_on_target(fixture: &dyn Fixture) {
    let source = fixture.driver().await;
    let target_host = fixture.other_host();
    let target = target_host.driver().await;
    let cpu = source.capabilities().cpu.clone();
    let machine = Machine { cpu, ..fixture.machine() };
    let handle = start(&*source, &machine).await;
    let history = wait_for_serial(&*source, machine.uid, "guest is up", 1).await;

    let dirty_rate =
        migration(&*source).measure_dirty_rate(&handle, Bytes(0)).await.expect("the dirty rate");
    assert!(dirty_rate <= machine.memory, "{dirty_rate}");

    let waiting = start_incoming(&*target, &machine).await;
    let id = Uuid::now_v7();
    migrate_memory(&*source, &handle, &*target, &waiting, id).await;

    // Neither side runs, whatever the daemons do: the control plane decides which one resumes.
    wait_for_phase(&*source, &handle, Phase::Migrated).await;
    wait_for_phase(&*target, &waiting, Phase::Paused).await;
    let transfer = observe(&*source, &handle).await.transfer.expect("the migration progress");
    assert_eq!((transfer.id, transfer.state), (id, TransferState::Done));
    assert!(transfer.statistics.bytes.0 > 0, "{:?}", transfer.statistics);
    let refused = control(&*source).resume(&handle).await.expect_err("resumed on both sides");
    assert_eq!(refused.code, Code::Conflict, "{refused}");

    serial(&*target).prepend_log(machine.uid, history.as_bytes()).await.expect("prepend_log");
    source.destroy(&handle).await.expect("destroy");
    control(&*target).resume(&waiting).await.expect("the target resumes");
    wait_for_phase(&*target, &waiting, Phase::Running).await;

    let mut console = open(serial(&*target), &waiting).await;
    console.write_all(b"abc").await.expect("the console is open");
    read_until(&mut console, "abc").await;
    let after = wait_for_serial(&*target, machine.uid, "abc", 1).await;
    assert!(after.starts_with(&history), "{after:?}");
    cleanup(&*target, &waiting).await;
}

pub async fn guest_migrates_again_after_rollback(fixture: &dyn Fixture) {
    let source = fixture.driver().await;
    let target_host = fixture.other_host();
    let target = target_host.driver().await;
    let machine = fixture.machine();
    let handle = start(&*source, &machine).await;

    for paused in [true, false] {
        if paused {
            control(&*source).pause(&handle).await.expect("pause");
        } else {
            control(&*source).resume(&handle).await.expect("resume");
        }

        for _ in 0..2 {
            let waiting = start_incoming(&*target, &machine).await;
            migrate_memory(&*source, &handle, &*target, &waiting, Uuid::now_v7()).await;
            wait_for_phase(&*source, &handle, Phase::Migrated).await;
            target.destroy(&waiting).await.expect("destroy");

            for _ in 0..2 {
                migration(&*source).roll_back(&handle, paused).await.expect("roll_back");
            }
            let wanted = if paused { Phase::Paused } else { Phase::Running };
            wait_for_phase(&*source, &handle, wanted).await;
        }
    }

    // A broken stream leaves the source guest unchanged and terminates the target process.
    let waiting = start_incoming(&*target, &machine).await;
    let out =
        migration(&*source).send(&handle, &migration_params(Uuid::now_v7())).await.expect("send");
    migration(&*target).receive(&waiting, MigrationMethod::default()).await.expect("receive");
    let mut into =
        migration(&*target).connect_incoming(&waiting).await.expect("the target is listening");
    into.write_all(b"QEVM").await.expect("the incoming stream is open");
    drop((out, into));

    eventually("exit of the target process", || async {
        let live = target.find(waiting.uid).await.expect("find");
        live.is_none().then_some(())
    })
    .await;
    eventually("the end of the transfer", || async {
        let transfer = observe(&*source, &handle).await.transfer?;
        matches!(transfer.state, TransferState::Failed(_)).then_some(())
    })
    .await;
    wait_for_phase(&*source, &handle, Phase::Running).await;
    cleanup(&*source, &handle).await;
}

pub async fn storage_migration_copies_disk(fixture: &dyn Fixture) {
    let source = fixture.driver().await;
    let target_host = fixture.other_host();
    let target = target_host.driver().await;
    let machine = fixture.machine();
    let handle = start(&*source, &machine).await;
    wait_for_serial(&*source, machine.uid, "guest is up", 1).await;
    let target_machine =
        Machine { drives: vec![target_host.empty_disk(&machine.drives[0])], ..machine.clone() };
    let source_disk = &machine.drives[0].source;
    let into = target_machine.drives[0].source.clone();

    // On the first attempt the connection breaks during the disk copy; the source keeps its disk.
    let waiting = start_incoming(&*target, &target_machine).await;
    let mirror =
        async |id| migration(&*source).mirror(&handle, id, source_disk).await.expect("mirror");
    let export = migration(&*target).export_disk(&waiting, &into).await.expect("export_disk");
    drop((mirror(Uuid::now_v7()).await, export));
    target.destroy(&waiting).await.expect("destroy");
    migration(&*source).roll_back(&handle, false).await.expect("roll_back");
    let transfer = observe(&*source, &handle).await.transfer.expect("the migration progress");
    assert_eq!(transfer.mirrors, 0, "{transfer:?}");
    wait_for_phase(&*source, &handle, Phase::Running).await;

    target_host.empty_disk(&machine.drives[0]);
    let waiting = start_incoming(&*target, &target_machine).await;
    let id = Uuid::now_v7();
    let mut export = migration(&*target).export_disk(&waiting, &into).await.expect("export_disk");
    let Mirror { mut stream, started } = mirror(id).await;

    let relayed = async {
        let _ = copy_bidirectional(&mut stream, &mut export).await;
    };
    let migrate = async {
        started.await.expect("the mirror starts");
        eventually("disks in sync", || async {
            let transfer = observe(&*source, &handle).await.transfer?;
            (transfer.state == TransferState::Disks { in_sync: true }).then_some(())
        })
        .await;
        migrate_memory(&*source, &handle, &*target, &waiting, id).await;
    };
    tokio::join!(relayed, migrate);

    wait_for_phase(&*source, &handle, Phase::Migrated).await;
    source.destroy(&handle).await.expect("destroy");
    control(&*target).resume(&waiting).await.expect("the target resumes");
    wait_for_phase(&*target, &waiting, Phase::Running).await;

    // The guest boots from the migrated disk.
    control(&*target).reset(&waiting).await.expect("reset");
    wait_for_serial(&*target, machine.uid, "guest is up", 1).await;
    cleanup(&*target, &waiting).await;
}

/// Starts the same machine with its next epoch, waiting for an incoming migration.
pub(super) async fn start_incoming(target: &dyn Hypervisor, machine: &Machine) -> Handle {
    let machine = Machine { epoch: machine.epoch + 1, incoming: true, ..machine.clone() };
    let handle = start(target, &machine).await;
    assert_eq!(observe(target, &handle).await.phase, Phase::Incoming);
    handle
}

/// Relays the whole migration stream, as the daemons do.
async fn migrate_memory(
    source: &dyn Hypervisor,
    from: &Handle,
    target: &dyn Hypervisor,
    to: &Handle,
    id: Uuid,
) {
    let method = MigrationMethod { post_copy: false, channels: 3, compressed: true };
    migration(target).receive(to, method).await.expect("receive");
    let streams = migration(source)
        .send(from, &MigrationParams { method, ..migration_params(id) })
        .await
        .expect("send");

    relay(
        streams,
        (target, to),
        &AtomicBool::new(true),
        wait_for_phase(source, from, Phase::Migrated),
    )
    .await;
}

/// Relays the streams to the target until `work` completes, then breaks them. The target's
/// responses are dropped while `forward_responses` is false.
pub(super) async fn relay(
    streams: Streams,
    (target, to): (&dyn Hypervisor, &Handle),
    forward_responses: &AtomicBool,
    work: impl Future,
) {
    let pairs = streams.then(|out| async {
        (out, migration(target).connect_incoming(to).await.expect("the target is listening"))
    });

    let relayed = pairs.for_each_concurrent(None, |(out, into)| async {
        let (mut from_out, mut to_out) = split(out);
        let (mut from_into, mut to_into) = split(into);
        let back = async {
            while let Ok(byte) = from_into.read_u8().await {
                if forward_responses.load(Ordering::Relaxed) && to_out.write_u8(byte).await.is_err()
                {
                    return;
                }
            }
        };
        // The caller queries both sides for the outcome.
        let _ = tokio::join!(copy(&mut from_out, &mut to_into), back);
    });

    tokio::select! {
        _ = work => {}
        () = relayed.then(|()| std::future::pending()) => {}
    }
}

pub(super) fn migration_params(id: Uuid) -> MigrationParams {
    let [downtime, max_downtime] = [20, 300].map(Duration::from_millis);
    let method = MigrationMethod::default();
    MigrationParams { id, downtime, max_downtime, auto_converge: true, method, bandwidth: None }
}

pub(super) fn migration(driver: &dyn Hypervisor) -> &dyn Migration {
    driver.migration().expect("the migration capability")
}
