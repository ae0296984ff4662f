//! Contract tests for the `post_copy` capability.

use std::sync::atomic::{AtomicBool, Ordering};

use novacron_model::compute::vm::MigrationMethod;
use novacron_model::{Bytes, Code};
use tokio::io::AsyncWriteExt;
use uuid::Uuid;

use super::super::{Handle, Hypervisor, MigrationParams, Phase, Streams, TransferState};
use super::migration::{migration, migration_params, relay, start_incoming};
use super::{
    Fixture, cleanup, control, eventually, observe, open, read_until, serial, start,
    wait_for_phase, wait_for_serial,
};

/// Bytes per second; low enough that the guest's memory takes several seconds to transfer.
const SLOW: Bytes = Bytes(128 << 10);

/// The source and target of a post-copy migration that has started.
struct Pair {
    source: Box<dyn Hypervisor>,
    from: Handle,
    target: Box<dyn Hypervisor>,
    to: Handle,
}

pub async fn post_copy_recovers_from_broken_stream(fixture: &dyn Fixture) {
    let target_host = fixture.other_host();
    let (Pair { source, from, target, to }, streams) =
        start_post_copy(fixture, &*target_host).await;

    let resume = async {
        assert!(wait_for_phase(&*target, &to, Phase::Paused).await.partial);
        control(&*target).resume(&to).await.expect("the target resumes");
    };
    let forward_responses = AtomicBool::new(true);
    relay(streams, (&*target, &to), &forward_responses, resume).await;

    // Both daemons stop along with the stream.
    drop((source, target));
    let source = fixture.driver().await;
    let target = target_host.driver().await;
    wait_for_transfer(&*source, &from, |state| *state == TransferState::PostCopy { broken: true })
        .await;
    assert!(observe(&*target, &to).await.partial);

    let post_copy = target.post_copy().expect("the post-copy capability");
    eventually("a target that listens", || async { post_copy.recover_post_copy(&to).await.ok() })
        .await;
    let streams = migration(&*source).resume_post_copy(&from).await.expect("resume_post_copy");
    let done = wait_for_transfer(&*source, &from, |state| *state == TransferState::Done);
    relay(streams, (&*target, &to), &forward_responses, done).await;

    source.destroy(&from).await.expect("destroy");
    assert!(!wait_for_phase(&*target, &to, Phase::Running).await.partial);
    let mut console = open(serial(&*target), &to).await;
    console.write_all(b"abc").await.expect("the console is open");
    read_until(&mut console, "abc").await;
    cleanup(&*target, &to).await;
}

pub async fn source_never_resumes_after_post_copy(fixture: &dyn Fixture) {
    let target_host = fixture.other_host();
    let (Pair { source, from, target, to }, streams) =
        start_post_copy(fixture, &*target_host).await;

    // The target receives all memory, but its acknowledgement never reaches the source.
    let forward_responses = AtomicBool::new(true);
    let complete = async {
        wait_for_phase(&*target, &to, Phase::Paused).await;
        forward_responses.store(false, Ordering::Relaxed);
        eventually("complete memory on the target", || async {
            (!observe(&*target, &to).await.partial).then_some(())
        })
        .await;
    };
    relay(streams, (&*target, &to), &forward_responses, complete).await;
    wait_for_transfer(&*source, &from, |state| *state != TransferState::PostCopy { broken: false })
        .await;

    let resumed = control(&*source).resume(&from).await;
    for refused in [resumed, migration(&*source).roll_back(&from, false).await] {
        assert_eq!(refused.expect_err("resumed on both sides").code, Code::Conflict);
    }
    assert_eq!(observe(&*source, &from).await.phase, Phase::PostCopySource);

    source.destroy(&from).await.expect("destroy");
    cleanup(&*target, &to).await;
}

/// Starts a post-copy migration and returns its streams, which are not relayed yet.
async fn start_post_copy(source_host: &dyn Fixture, target_host: &dyn Fixture) -> (Pair, Streams) {
    let source = source_host.driver().await;
    let target = target_host.driver().await;
    let machine = source_host.machine();
    let from = start(&*source, &machine).await;
    wait_for_serial(&*source, machine.uid, "guest is up", 1).await;

    let to = start_incoming(&*target, &machine).await;
    let method = MigrationMethod { post_copy: true, ..MigrationMethod::default() };
    migration(&*target).receive(&to, method).await.expect("receive");

    let params =
        MigrationParams { method, bandwidth: Some(SLOW), ..migration_params(Uuid::now_v7()) };
    let streams = migration(&*source).send(&from, &params).await.expect("send");
    migration(&*source).start_post_copy(&from).await.expect("start_post_copy");
    (Pair { source, from, target, to }, streams)
}

async fn wait_for_transfer(
    driver: &dyn Hypervisor,
    handle: &Handle,
    wanted: fn(&TransferState) -> bool,
) {
    let reached = || async {
        observe(driver, handle).await.transfer.filter(|transfer| wanted(&transfer.state))
    };
    eventually("the transfer's next state", reached).await;
}
