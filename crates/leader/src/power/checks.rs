//! Reads the power state from every BMC: periodically, on request, and after any change.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use novacron_control::cluster::bmc::checks::{self, CheckInputs};
use novacron_model::{Bmc, Object, Result};
use novacron_store::{Store, object};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::{POLL_INTERVAL, PowerControl};

const CHECK_INTERVAL: Duration = Duration::from_mins(5);
/// The interval after a check that failed or contradicts the node's health.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);
/// The interval after a result could not be stored.
const COMMIT_RETRY_INTERVAL: Duration = Duration::from_secs(5);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
const CONCURRENT_MAX: usize = 32;

/// A BMC's latest check.
struct Schedule {
    inputs: CheckInputs,
    /// `None` while the check is running.
    next_at: Option<Instant>,
}

impl Schedule {
    fn is_due(&self, inputs: CheckInputs) -> bool {
        self.next_at.is_some_and(|next_at| inputs != self.inputs || next_at <= Instant::now())
    }
}

/// Checks that this node can use each BMC, before fencing depends on it: reads the power state
/// whenever a check is due, and records the result in the BMC's status. Never returns.
pub(super) async fn run(control: &PowerControl) {
    // A BMC has the name of its node. Its `next_at` is `None` while its check is running.
    let mut schedules: BTreeMap<String, Schedule> = BTreeMap::new();
    let mut running = FuturesUnordered::new();
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        tokio::select! {
            Some((node, delay)) = running.next() => {
                if let Some(schedule) = schedules.get_mut(&node) {
                    schedule.next_at = Some(Instant::now() + delay);
                }
                continue;
            }
            _ = ticks.tick() => {}
        }

        let state = control.store.snapshot();
        let bmcs = object::list::<Bmc>(&state, None);

        // A running check keeps its entry, so that a re-created BMC is not checked twice at once.
        schedules.retain(|node, schedule| {
            schedule.next_at.is_none() || bmcs.iter().any(|bmc| bmc.name() == node)
        });
        // This loop runs on every replica, but only the healthy ones that could become the leader
        // check the BMCs: any of them may have to fence the current leader.
        if bmcs.is_empty() || !checks::is_checker(&state, control.node.as_str()) {
            continue;
        }

        for bmc in bmcs {
            // `inputs` holds the facts whose change makes a check due at once, such as the BMC's
            // generation and its node's health. It is `None` if the node is no longer the cluster
            // member for which the BMC was set: that BMC may control another machine.
            let Some(inputs) = CheckInputs::of_bmc(&state, &bmc) else { continue };
            let is_due = schedules.get(bmc.name()).is_none_or(|schedule| schedule.is_due(inputs));
            if is_due && running.len() < CONCURRENT_MAX {
                schedules.insert(bmc.name().to_owned(), Schedule { inputs, next_at: None });
                running.push(check(control, bmc, inputs));
            }
        }
    }
}

/// Returns the BMC's name, and the time until its next check.
async fn check(
    control: &PowerControl,
    bmc: Object<Bmc>,
    inputs: CheckInputs,
) -> (String, Duration) {
    let read: Result<_> = async { control.connect(&bmc.spec)?.power_state().await }.await;

    let state = control.store.snapshot();
    let now = control.clocks.now();
    let is_stored = match checks::record(&state, bmc.name(), &control.node, inputs, &read, now) {
        Ok(txn) if txn.is_empty() => true,
        Ok(txn) => matches!(timeout(COMMIT_TIMEOUT, control.store.commit(txn)).await, Ok(Ok(_))),
        Err(error) => {
            tracing::warn!(%error, node = bmc.name(), "cannot record the check of a BMC");
            false
        }
    };

    let interval = if inputs.is_suspicious(&read) { RETRY_INTERVAL } else { CHECK_INTERVAL };
    let delay = if is_stored { interval } else { COMMIT_RETRY_INTERVAL };
    (bmc.meta.name, delay)
}
