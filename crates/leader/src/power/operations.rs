//! Carries out power operations on the leader, and starts those that fence lost nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use novacron_bmc::{BmcClient, PowerTarget};
use novacron_control::cluster::bmc::fencing::{self, FencingTimers};
use novacron_control::cluster::bmc::power::PendingOperation;
use novacron_control::commit_error;
use novacron_model::cluster::bmc::power::{PowerAction, PowerState};
use novacron_model::{Error, Result, Time};
use novacron_store::{CommitError, Snapshot, Store, Txn};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::{POLL_INTERVAL, PowerControl};

/// How long a BMC may take to report the requested state.
const POWER_TIMEOUT: Duration = Duration::from_mins(1);
/// How long a machine stays off in a power cycle. Some BMCs ignore an immediate request.
const CYCLE_PAUSE: Duration = Duration::from_secs(5);
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs for one term of this leader.
pub(super) async fn run(control: &PowerControl) {
    while !control.store.catch_up().await {
        sleep(POLL_INTERVAL).await;
    }
    abandon_fencing(control).await;
    tokio::join!(start_fencing(control), run_operations(control));
}

/// The nodes may be about to return to the new leader, so each gets its delay again.
async fn abandon_fencing(control: &PowerControl) {
    let mut inherited = PendingOperation::list(&control.store.snapshot());
    inherited.retain(|pending| pending.operation.action == PowerAction::Fence);
    let error = Error::conflict("the leader changed; the delay starts again");
    for pending in inherited {
        finish(control, &pending, Err(error.clone())).await;
    }
}

async fn start_fencing(control: &PowerControl) {
    let mut timers = FencingTimers::default();
    loop {
        sleep(POLL_INTERVAL).await;

        // No node can renew its lease without a quorum, so that time does not count against it.
        if timers.is_running() && !has_quorum(control).await {
            timers = FencingTimers::default();
        }

        for node in timers.advance(&control.store.snapshot(), control.clocks.monotonic()) {
            let started = commit(control, |state, now| fencing::start(state, &node, now)).await;
            if let Err(error) = started {
                tracing::warn!(%error, node, "cannot start to fence a node");
            }
        }
    }
}

async fn run_operations(control: &PowerControl) {
    let mut busy = BTreeSet::new();
    let mut running = FuturesUnordered::new();
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        tokio::select! {
            Some(node) = running.next() => drop(busy.take(&node)),
            _ = ticks.tick() => {
                for pending in PendingOperation::list(&control.store.snapshot()) {
                    if busy.insert(pending.bmc.name().to_owned()) {
                        running.push(run_operation(control, pending));
                    }
                }
            }
        }
    }
}

/// Returns the node's name.
async fn run_operation(control: &PowerControl, pending: PendingOperation) -> String {
    let outcome = change_power(control, &pending).await;
    finish(control, &pending, outcome).await;
    pending.bmc.meta.name
}

/// Sends an operation's requests to the BMC: off, on, or both for a power cycle.
///
/// Fails if the BMC is no longer the one for which the operation was requested. Just before it cuts
/// the power, `power_off` also checks that this leader still has a quorum, and that the node has
/// not come back meanwhile.
async fn change_power(control: &PowerControl, pending: &PendingOperation) -> Result<()> {
    pending.check_current(&control.store.snapshot())?;
    let bmc = control.connect(&pending.bmc.spec)?;
    let action = pending.operation.action;

    // A cycle that a new leader resumes skips this step if the power-off is recorded already.
    if pending.needs_power_off() {
        power_off(control, pending, &bmc).await?;
        // Record that the machine is off, which may also mark a lost node as fenced. For a cycle,
        // this stores a power-on marker, which keeps fencing and a new leader from cutting the
        // power again while the machine boots.
        commit(control, |state, now| pending.record_off(state, now)).await?;
        if action != PowerAction::Cycle {
            return Ok(());
        }
        sleep(CYCLE_PAUSE).await;
    }

    match bmc.power_state().await {
        Ok(PowerState::On) => return Ok(()),
        // A plain power-on has skipped the step above, so it stores its power-on marker here.
        // `record_off` requires that the BMC has reported the machine as off.
        Ok(PowerState::Off) if action == PowerAction::On => {
            commit(control, |state, now| pending.record_off(state, now)).await?;
        }
        Err(error) if action != PowerAction::Cycle => return Err(error),
        // The machine is powered on unless it is known to be on. A cycle does so even after a
        // failed read, which must not leave the machine off.
        Ok(PowerState::Off | PowerState::Unknown) | Err(_) => {}
    }

    tracing::info!(node = pending.bmc.name(), ?action, "powering a node on");
    bmc.set_power(PowerTarget::On, POWER_TIMEOUT).await
}

/// Sends no request to a machine that is off already, because many BMCs refuse that.
async fn power_off(
    control: &PowerControl,
    pending: &PendingOperation,
    bmc: &BmcClient,
) -> Result<()> {
    if bmc.power_state().await? == PowerState::Off {
        return Ok(());
    }

    // Checked last, since the BMC may have been slow: a deposed leader must not cut any power.
    if !has_quorum(control).await {
        return Err(Error::unavailable("the leader has lost its quorum"));
    }
    let voters = control.store.known_voters();
    pending.check_power_off(&control.store.snapshot(), &voters, control.clocks.now())?;

    let action = pending.operation.action;
    tracing::info!(node = pending.bmc.name(), ?action, "powering a node off");
    bmc.set_power(PowerTarget::Off, POWER_TIMEOUT).await
}

/// Does not return before the result is stored, so that the operation is not carried out again.
async fn finish(control: &PowerControl, pending: &PendingOperation, outcome: Result<()>) {
    let plan = |state: &Snapshot, now| pending.finish(state, outcome.clone(), now);
    while let Err(error) = commit(control, plan).await {
        tracing::warn!(%error, node = pending.bmc.name(), "cannot record a power operation");
        sleep(QUORUM_TIMEOUT).await;
    }
}

async fn has_quorum(control: &PowerControl) -> bool {
    timeout(QUORUM_TIMEOUT, control.store.confirm_leading()).await.unwrap_or(false)
}

/// Commits as the leader, and plans again after a concurrent change.
async fn commit(
    control: &PowerControl,
    plan: impl Fn(&Snapshot, Time) -> Result<Txn>,
) -> Result<()> {
    loop {
        let txn = plan(&control.store.snapshot(), control.clocks.now())?;
        if txn.is_empty() {
            return Ok(());
        }

        match control.store.commit_leading(txn).await {
            Some(Ok(_)) => return Ok(()),
            Some(Err(CommitError::Precondition { .. })) => sleep(POLL_INTERVAL).await,
            Some(Err(error)) => return Err(commit_error(&error)),
            None => return Err(Error::unavailable("this node is no longer the leader")),
        }
    }
}
