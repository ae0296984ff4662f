//! Collects guest and node metrics and keeps one hour of them in memory. They are not persisted: an
//! agent restart resets the history, and charts show a gap.
//!
//! ```text
//!  actors ── processes ─▶ Meter ◀── every few seconds ── run ── totals ──▶ hypervisor, host
//!                           │ counter deltas become rates, averaged per time step
//!                           └──▶ AgentHandle: history, reading
//! ```

mod history;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use novacron_driver::Handle;
use novacron_model::monitoring::metrics::{Counters, MetricHistory, MetricSample, Reading, TREND};
use novacron_model::storage::pool::PoolUsage;
use novacron_model::{Object, Pool, Time};
use tokio::time::{Instant, MissedTickBehavior, interval};
use uuid::Uuid;

use crate::node::Node;
use history::{History, Values};

/// Number of guests sampled concurrently, so that one with hung disks blocks no other.
const CONCURRENCY: usize = 16;
/// The key of the node's own metrics; no VM has this uid.
const HOST: Uuid = Uuid::nil();

/// The metrics of all guests of this agent, and of its node.
#[derive(Default)]
pub(crate) struct MetricsCollector {
    subjects: Mutex<HashMap<Uuid, Subject>>,
    /// The latest usage of each pool, by uid; `None` if it is not usable. The store has only
    /// changes of more than 1 %.
    pools: Mutex<HashMap<Uuid, Option<PoolUsage>>>,
}

/// A guest, or the node.
#[derive(Default)]
struct Subject {
    /// The process that is currently sampled.
    handle: Option<Handle>,
    last: Option<LastSample>,
    history: History,
}

/// The latest sample of the current process.
struct LastSample {
    sampled_at: Instant,
    totals: Counters,
    point: MetricSample,
}

impl MetricsCollector {
    /// Sets the process to sample from now on; `None` if the VM is not running.
    pub fn set_process(&self, uid: Uuid, handle: Option<&Handle>) {
        let mut subjects = self.lock();
        match (subjects.get_mut(&uid), handle) {
            (Some(subject), _) if subject.handle.as_ref() == handle => {}
            (Some(subject), _) => {
                subject.handle = handle.cloned();
                subject.last = None;
            }
            (None, Some(handle)) => {
                let subject = Subject { handle: Some(handle.clone()), ..Subject::default() };
                subjects.insert(uid, subject);
            }
            (None, None) => {}
        }
    }

    /// Removes the metrics of a VM that is gone.
    pub fn forget(&self, uid: Uuid) {
        self.lock().remove(&uid);
    }

    /// The points since `from`.
    pub fn history(&self, uid: Uuid, from: Time) -> MetricHistory {
        let subjects = self.lock();
        let Some(subject) = subjects.get(&uid) else { return MetricHistory::default() };
        MetricHistory { now: subject.now(), points: subject.history.since(from) }
    }

    pub fn reading(&self, uid: Uuid, now: Time) -> Reading {
        let subjects = self.lock();
        let Some(subject) = subjects.get(&uid) else { return Reading::default() };
        Reading {
            now: subject.now(),
            totals: subject.last.as_ref().map(|last| last.totals).unwrap_or_default(),
            trend: subject.history.trend(now, TREND),
        }
    }

    pub fn set_pool_usage(&self, uid: Uuid, usage: Option<PoolUsage>) {
        self.pools.lock().unwrap_or_else(PoisonError::into_inner).insert(uid, usage);
    }

    /// The usage of those of `all` pools that were measured. Other pools are forgotten.
    pub fn pool_usage<'a>(
        &self,
        all: &'a [Object<Pool>],
    ) -> Vec<(&'a Object<Pool>, Option<PoolUsage>)> {
        let mut known = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|uid, _| all.iter().any(|pool| pool.meta.uid == *uid));
        all.iter().filter_map(|pool| Some((pool, known.get(&pool.meta.uid)?.clone()))).collect()
    }

    /// The processes of all running guests.
    pub fn guests(&self) -> Vec<Handle> {
        self.lock().values().filter_map(|subject| subject.handle.clone()).collect()
    }

    /// Records a guest's sample, unless another process has replaced that guest.
    fn record_guest(
        &self,
        handle: &Handle,
        totals: Option<Counters>,
        sampled_at: Instant,
        now: Time,
    ) {
        let mut subjects = self.lock();
        let subject = subjects.get_mut(&handle.uid);
        let Some(subject) = subject.filter(|known| known.handle.as_ref() == Some(handle)) else {
            return;
        };
        let Some(totals) = totals else {
            // The process is gone. The VM's actor registers the next one.
            (subject.handle, subject.last) = (None, None);
            return;
        };
        subject.record(totals, sampled_at, now);
    }

    fn record_host(&self, totals: Counters, sampled_at: Instant, now: Time) {
        self.lock().entry(HOST).or_default().record(totals, sampled_at, now);
    }

    /// Drops expired history, and subjects that have neither history nor a process.
    fn forget_before(&self, now: Time) {
        self.lock()
            .retain(|_, subject| subject.history.forget_before(now) || subject.handle.is_some());
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Uuid, Subject>> {
        self.subjects.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Subject {
    fn now(&self) -> Option<MetricSample> {
        self.last.as_ref().map(|last| last.point)
    }

    fn record(&mut self, totals: Counters, sampled_at: Instant, now: Time) {
        let before = self.last.as_ref().map(|last| (last.totals, sampled_at - last.sampled_at));
        let values = values(&totals, before);
        self.history.add(now, &values);
        self.last = Some(LastSample { sampled_at, totals, point: history::to_point(now, &values) });
    }
}

/// Rates since the previous sample. A counter that decreased was reset, so its rate is unknown.
fn values(totals: &Counters, before: Option<(Counters, Duration)>) -> Values {
    let rate = |count: &dyn Fn(&Counters) -> Option<u64>| {
        let (before, elapsed) = before.as_ref().filter(|(_, elapsed)| !elapsed.is_zero())?;
        let delta = count(totals)?.checked_sub(count(before)?)?;
        Some(float(delta) / elapsed.as_secs_f64())
    };
    let micros = |cpu: Duration| u64::try_from(cpu.as_micros()).ok();
    [
        // Microseconds of CPU time per second are millionths of a CPU.
        rate(&|totals| micros(totals.cpu?)).map(|millionths| millionths / 1000.0),
        totals.memory.map(|memory| float(memory.0)),
        rate(&|totals| Some(totals.disk?.read)),
        rate(&|totals| Some(totals.disk?.written)),
        rate(&|totals| Some(totals.disk?.reads)),
        rate(&|totals| Some(totals.disk?.writes)),
        rate(&|totals| Some(totals.network?.received)),
        rate(&|totals| Some(totals.network?.sent)),
    ]
}

#[expect(clippy::cast_precision_loss, reason = "differences and sizes are far below 2^53")]
fn float(count: u64) -> f64 {
    count as f64
}

/// Samples metrics until the agent shuts down.
pub(crate) async fn run(node: Arc<Node>) {
    let mut ticks = interval(node.config.timing.sample);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = node.shutdown.cancelled() => return,
            _ = ticks.tick() => {}
        }
        tokio::select! {
            () = node.shutdown.cancelled() => return,
            () = measure(&node) => {}
        }
    }
}

async fn measure(node: &Node) {
    let metrics = &node.metrics;
    metrics.record_host(node.config.load.totals(), Instant::now(), node.now());
    let sample_guest = async |handle: Handle| {
        let Some(capability) = node.drivers.of_handle(&handle).metrics() else { return };
        match capability.totals(&handle).await {
            Ok(totals) => metrics.record_guest(&handle, totals, Instant::now(), node.now()),
            Err(error) => tracing::debug!(uid = %handle.uid, %error, "cannot sample guest metrics"),
        }
    };
    futures::stream::iter(metrics.guests()).for_each_concurrent(CONCURRENCY, sample_guest).await;
    metrics.forget_before(node.now());
}

impl crate::AgentHandle {
    /// A VM's metrics since `from`, within the last hour; empty if it did not run on this node.
    pub fn history(&self, uid: Uuid, from: Time) -> MetricHistory {
        self.node.metrics.history(uid, from)
    }

    /// The current metrics of a VM on this node.
    pub fn reading(&self, uid: Uuid) -> Reading {
        self.node.metrics.reading(uid, self.node.now())
    }

    /// The node's metrics since `from`, within the last hour.
    pub fn node_history(&self, from: Time) -> MetricHistory {
        self.node.metrics.history(HOST, from)
    }

    /// The node's current metrics.
    pub fn node_reading(&self) -> Reading {
        self.node.metrics.reading(HOST, self.node.now())
    }
}

#[cfg(test)]
mod tests {
    use novacron_model::monitoring::metrics::{DiskCounters, NetworkCounters};
    use novacron_model::{Bytes, MilliCpu};

    use super::*;

    fn handle(pid: u32) -> Handle {
        Handle {
            driver: "sim".to_owned(),
            uid: Uuid::from_u128(7),
            epoch: 1,
            pid,
            start_ticks: 1,
            boot_id: "b".to_owned(),
            id: String::new(),
        }
    }

    fn totals(seconds: u64) -> Counters {
        Counters {
            cpu: Some(Duration::from_millis(seconds * 1500)),
            memory: Some(Bytes::mib(100)),
            disk: Some(DiskCounters { written: seconds * 4096, ..DiskCounters::default() }),
            network: None,
        }
    }

    /// The current metrics after two samples taken five seconds apart.
    fn after(first: Counters, second: Counters) -> MetricSample {
        let metrics = MetricsCollector::default();
        metrics.set_process(handle(1).uid, Some(&handle(1)));
        let (begin, noon) = (Instant::now(), 1_800_000_000_000);
        metrics.record_guest(&handle(1), Some(first), begin, Time(noon));
        let five = Duration::from_secs(5);
        metrics.record_guest(&handle(1), Some(second), begin + five, Time(noon + 5000));
        metrics.reading(handle(1).uid, Time(noon + 5000)).now.unwrap()
    }

    #[test]
    fn counter_deltas_become_rates_and_missing_counters_stay_unknown() {
        let now = after(totals(100), totals(105));
        assert_eq!((now.cpu, now.memory), (Some(MilliCpu(1500)), Some(Bytes::mib(100))));
        assert_eq!((now.disk_read, now.disk_written), (Some(Bytes(0)), Some(Bytes(4096))));
        assert_eq!((now.network_received, now.network_sent), (None, None));
    }

    #[test]
    fn decreased_counter_has_no_rate() {
        let now = after(totals(100), totals(3));
        assert_eq!((now.cpu, now.disk_written), (None, None));
        assert_eq!(now.memory, Some(Bytes::mib(100)));
    }

    #[test]
    fn a_counter_that_comes_late_has_no_rate_yet() {
        let late = NetworkCounters { received: 9_000_000, sent: 9 };
        let now = after(totals(100), Counters { network: Some(late), ..totals(105) });
        assert_eq!(now.network_received, None);
    }

    #[test]
    fn new_process_starts_without_a_previous_sample() {
        let metrics = MetricsCollector::default();
        let (old, new, begin, noon) =
            (handle(1), handle(2), Instant::now(), Time(1_800_000_000_000));
        metrics.set_process(old.uid, Some(&old));
        metrics.record_guest(&old, Some(totals(1)), begin, noon);
        metrics.set_process(old.uid, Some(&new));
        assert_eq!(metrics.reading(old.uid, noon).now, None);
        metrics.record_guest(&new, Some(totals(50)), begin + Duration::from_secs(5), noon);
        assert_eq!(metrics.reading(old.uid, noon).now.unwrap().cpu, None);
        // A late sample of the old process.
        metrics.record_guest(&old, Some(totals(9)), begin + Duration::from_secs(6), noon);
        assert_eq!(metrics.reading(old.uid, noon).totals, totals(50));
        metrics.set_process(old.uid, None);
        assert_eq!(metrics.reading(old.uid, noon).now, None);
        assert_eq!(metrics.history(old.uid, noon).points.len(), 1, "history is kept");
        metrics.forget_before(Time(noon.0 + 3_700_000));
        assert!(metrics.lock().is_empty(), "expired subjects are removed");
    }
}
