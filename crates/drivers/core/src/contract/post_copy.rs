//! Contract tests for the `post_copy` capability.

use std::sync::atomic::{AtomicBool, Ordering};

use novacron_model::compute::vm::MigrationMethod;
use novacron_model::{Bytes, Code};
use tokio::io::AsyncWriteExt;
use uuid::Uuid;

use super::super::{Handle, Hypervisor, MigrationParams, Phase, Streams, TransferState};
use super::migration::{power, relay, sending, waits};
use super::{
    Fixture, control, end, eventually, history_with, observe, open, phase, read_until, serial,
    start,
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

pub async fn a_guest_runs_before_its_memory_is_there_and_outlives_a_broken_stream(
    fixture: &dyn Fixture,
) {
    let there = fixture.elsewhere();
    let (Pair { source, from, target, to }, streams) = split(fixture, &*there).await;
    let goes_on = async {
        assert!(phase(&*target, &to, Phase::Paused).await.partial);
        control(&*target).resume(&to).await.expect("it has enough");
    };
    let answers = AtomicBool::new(true);
    relay(streams, (&*target, &to), &answers, goes_on).await;
    // Both daemons stop along with the stream.
    drop((source, target));
    let (source, target) = (fixture.driver().await, there.driver().await);
    reaches(&*source, &from, |state| *state == TransferState::PostCopy { broken: true }).await;
    assert!(observe(&*target, &to).await.partial);

    let late = target.post_copy().expect("power post_copy");
    eventually("a target that listens", || async { late.recover_post_copy(&to).await.ok() }).await;
    let streams = power(&*source).resume_post_copy(&from).await.expect("it waits for that");
    let done = reaches(&*source, &from, |state| *state == TransferState::Done);
    relay(streams, (&*target, &to), &answers, done).await;
    source.destroy(&from).await.expect("destroy");
    assert!(!phase(&*target, &to, Phase::Running).await.partial);
    let mut line = open(serial(&*target), &to).await;
    line.write_all(b"abc").await.expect("the line is open");
    read_until(&mut line, "abc").await;
    end(&*target, &to).await;
}

pub async fn a_source_never_goes_on_after_a_post_copy(fixture: &dyn Fixture) {
    let there = fixture.elsewhere();
    let (Pair { source, from, target, to }, streams) = split(fixture, &*there).await;
    // The target receives all memory, but its acknowledgement never reaches the source.
    let answers = AtomicBool::new(true);
    let whole = async {
        phase(&*target, &to, Phase::Paused).await;
        answers.store(false, Ordering::Relaxed);
        eventually("a whole guest", || async {
            (!observe(&*target, &to).await.partial).then_some(())
        })
        .await;
    };
    relay(streams, (&*target, &to), &answers, whole).await;
    reaches(&*source, &from, |state| *state != TransferState::PostCopy { broken: false }).await;
    let resumed = control(&*source).resume(&from).await;
    for refused in [resumed, power(&*source).roll_back(&from, false).await] {
        assert_eq!(refused.expect_err("it runs on both sides").code, Code::Conflict);
    }
    assert_eq!(observe(&*source, &from).await.phase, Phase::Serving);
    source.destroy(&from).await.expect("destroy");
    end(&*target, &to).await;
}

/// Starts a post-copy migration and returns its streams, which are not relayed yet.
async fn split(here: &dyn Fixture, there: &dyn Fixture) -> (Pair, Streams) {
    let (source, target, machine) = (here.driver().await, there.driver().await, here.machine());
    let from = start(&*source, &machine).await;
    history_with(&*source, machine.uid, "guest is up", 1).await;
    let to = waits(&*target, &machine).await;
    let method = MigrationMethod { post_copy: true, ..MigrationMethod::default() };
    power(&*target).receive(&to, method).await.expect("receive");
    let sending = MigrationParams { method, bandwidth: Some(SLOW), ..sending(Uuid::now_v7()) };
    let streams = power(&*source).send(&from, &sending).await.expect("send");
    power(&*source).split(&from).await.expect("it is being sent");
    (Pair { source, from, target, to }, streams)
}

async fn reaches(driver: &dyn Hypervisor, handle: &Handle, wanted: fn(&TransferState) -> bool) {
    let reached =
        || async { observe(driver, handle).await.transfer.filter(|it| wanted(&it.state)) };
    eventually("the transfer's next state", reached).await;
}
