//! Collects guest and node metrics and keeps one hour of them in memory. They are not persisted: an
//! agent restart resets the history, and charts show a gap.
//!
//! ```text
//!  actors ── processes ─▶ Meter ◀── every few seconds ── run ── totals ──▶ hypervisor, host
//!                           │ counter deltas become rates, averaged per time step
//!                           └──▶ AgentHandle: Hour, Reading
//! ```

mod history;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use novacron_driver::Handle;
use novacron_model::Time;
use novacron_model::monitoring::metrics::{Counters, Figure, MetricHistory, Reading, TREND};
use tokio::time::{Instant, MissedTickBehavior, interval};
use uuid::Uuid;

use crate::node::Node;
use history::{History, Values};

/// Number of guests sampled concurrently, so that one with hung disks blocks no other.
const AT_ONCE: usize = 16;
/// The key of the node's own metrics; no VM has this uid.
const HOST: Uuid = Uuid::nil();

/// The metrics of all guests of this agent, and of its node.
#[derive(Default)]
pub(crate) struct MetricsCollector {
    subjects: Mutex<HashMap<Uuid, Subject>>,
}

/// A guest, or the node.
#[derive(Default)]
struct Subject {
    /// The process that is currently sampled.
    handle: Option<Handle>,
    last: Option<Last>,
    history: History,
}

/// The latest sample of the current process.
struct Last {
    at: Instant,
    totals: Counters,
    figure: Figure,
}

impl MetricsCollector {
    /// Sets the process to sample from now on; `None` if the VM is not running.
    pub fn follow(&self, uid: Uuid, handle: Option<&Handle>) {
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
    pub fn hour(&self, uid: Uuid, from: Time) -> MetricHistory {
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

    fn guests(&self) -> Vec<Handle> {
        self.lock().values().filter_map(|subject| subject.handle.clone()).collect()
    }

    /// Records a guest's sample, unless another process has replaced that guest.
    fn take_guest(&self, handle: &Handle, totals: Option<Counters>, at: Instant, now: Time) {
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
        subject.take(totals, at, now);
    }

    fn take_host(&self, totals: Counters, at: Instant, now: Time) {
        self.lock().entry(HOST).or_default().take(totals, at, now);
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
    fn now(&self) -> Option<Figure> {
        self.last.as_ref().map(|last| last.figure)
    }

    fn take(&mut self, totals: Counters, at: Instant, now: Time) {
        let before = self.last.as_ref().map(|last| (last.totals, at - last.at));
        let values = values(&totals, before);
        self.history.add(now, &values);
        self.last = Some(Last { at, totals, figure: history::figure(now, &values) });
    }
}

/// Rates since the previous sample. A counter that decreased was reset, so its rate is unknown.
fn values(totals: &Counters, before: Option<(Counters, Duration)>) -> Values {
    let rate = |count: &dyn Fn(&Counters) -> Option<u64>| {
        let (before, took) = before.as_ref().filter(|(_, took)| !took.is_zero())?;
        let more = count(totals)?.checked_sub(count(before)?)?;
        Some(float(more) / took.as_secs_f64())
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
            () = node.ending.cancelled() => return,
            _ = ticks.tick() => {}
        }
        tokio::select! {
            () = node.ending.cancelled() => return,
            () = measure(&node) => {}
        }
    }
}

async fn measure(node: &Node) {
    let meter = &node.meter;
    meter.take_host(node.config.load.totals(), Instant::now(), node.now());
    if let Some(power) = node.config.hypervisor.metrics() {
        let ask = async |handle: Handle| match power.totals(&handle).await {
            Ok(totals) => meter.take_guest(&handle, totals, Instant::now(), node.now()),
            Err(error) => tracing::debug!(uid = %handle.uid, %error, "cannot sample guest metrics"),
        };
        futures::stream::iter(meter.guests()).for_each_concurrent(AT_ONCE, ask).await;
    }
    meter.forget_before(node.now());
}

impl crate::AgentHandle {
    /// A VM's metrics since `from`, within the last hour; empty if it did not run on this node.
    pub fn hour(&self, uid: Uuid, from: Time) -> MetricHistory {
        self.node.meter.hour(uid, from)
    }

    /// The current metrics of a VM on this node.
    pub fn reading(&self, uid: Uuid) -> Reading {
        self.node.meter.reading(uid, self.node.now())
    }

    /// The node's metrics since `from`, within the last hour.
    pub fn node_hour(&self, from: Time) -> MetricHistory {
        self.node.meter.hour(HOST, from)
    }

    /// The node's current metrics.
    pub fn node_reading(&self) -> Reading {
        self.node.meter.reading(HOST, self.node.now())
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
    fn after(first: Counters, second: Counters) -> Figure {
        let meter = MetricsCollector::default();
        meter.follow(handle(1).uid, Some(&handle(1)));
        let (begin, noon) = (Instant::now(), 1_800_000_000_000);
        meter.take_guest(&handle(1), Some(first), begin, Time(noon));
        let five = Duration::from_secs(5);
        meter.take_guest(&handle(1), Some(second), begin + five, Time(noon + 5000));
        meter.reading(handle(1).uid, Time(noon + 5000)).now.unwrap()
    }

    #[test]
    fn differences_of_counters_become_rates_and_what_is_not_counted_stays_unknown() {
        let now = after(totals(100), totals(105));
        assert_eq!((now.cpu, now.memory), (Some(MilliCpu(1500)), Some(Bytes::mib(100))));
        assert_eq!((now.disk_read, now.disk_written), (Some(Bytes(0)), Some(Bytes(4096))));
        assert_eq!((now.network_received, now.network_sent), (None, None));
    }

    #[test]
    fn a_counter_that_fell_has_no_rate() {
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
    fn a_new_process_does_not_go_on_where_the_old_one_ended() {
        let meter = MetricsCollector::default();
        let (old, new, begin, noon) =
            (handle(1), handle(2), Instant::now(), Time(1_800_000_000_000));
        meter.follow(old.uid, Some(&old));
        meter.take_guest(&old, Some(totals(1)), begin, noon);
        meter.follow(old.uid, Some(&new));
        assert_eq!(meter.reading(old.uid, noon).now, None);
        meter.take_guest(&new, Some(totals(50)), begin + Duration::from_secs(5), noon);
        assert_eq!(meter.reading(old.uid, noon).now.unwrap().cpu, None);
        // A late sample of the old process.
        meter.take_guest(&old, Some(totals(9)), begin + Duration::from_secs(6), noon);
        assert_eq!(meter.reading(old.uid, noon).totals, totals(50));
        meter.follow(old.uid, None);
        assert_eq!(meter.reading(old.uid, noon).now, None);
        assert_eq!(meter.hour(old.uid, noon).points.len(), 1, "history is kept");
        meter.forget_before(Time(noon.0 + 3_700_000));
        assert!(meter.lock().is_empty(), "nothing piles up");
    }
}
