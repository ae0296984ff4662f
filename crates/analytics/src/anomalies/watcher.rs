//! Feeds new samples to the trackers, and opens, ends and prunes anomalies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use novacron_ml::anomaly::tracker::{CONTEXT, Onset, RERANK_AFTER, Tracker};
use novacron_ml::{DAY, MINUTE, WEEK};
use novacron_model::monitoring::anomaly::{Anomaly, PREFIX, ResourceMetric};
use novacron_model::monitoring::query::{MetricsQuery, Query};
use novacron_model::{Error, Node, ObjectRef, Result, Time};
use novacron_store::{Key, Put, Snapshot, Txn, object};

use super::causes::{Investigation, find_vm};
use super::{is_orphaned, stored};
use crate::queries::{self, History, Range, Subject, label};

/// The watched metrics, each with the size of a change that is too small to matter.
const WATCHED: [(Subject, ResourceMetric, f64); 7] = [
    (Subject::Vm, ResourceMetric::CpuSteal, 0.05),
    (Subject::Vm, ResourceMetric::DiskLatency, 0.001),
    (Subject::Node, ResourceMetric::Cpu, 0.1),
    (Subject::Node, ResourceMetric::Memory, 0.02),
    (Subject::Vm, ResourceMetric::Cpu, 0.1),
    (Subject::Vm, ResourceMetric::Memory, 0.02),
    (Subject::Vm, ResourceMetric::Network, 1_048_576.0),
];
const TRACKERS_MAX: usize = 12_000;
/// The steps that a new leader reads at full resolution, after a week at five minutes.
const FINE_STEPS: i64 = 360;
/// How long a new leader waits for all nodes before it learns from a partial history.
const PATIENCE: i64 = 5 * MINUTE;
/// An anomaly ends when its series has had no sample for this many steps.
const ABSENT_STEPS: i64 = 10;
const OPEN_MAX: usize = 200;
/// The anomalies that one step opens at most; the others follow.
const NEW_MAX: usize = 20;
const STORED_MAX: usize = 500;
const RETENTION: i64 = 30 * DAY;
/// The use of CPU or memory from which its anomaly raises an alert.
const NEARLY_FULL: f64 = 0.9;

/// A metric, a project (empty for a node) and a name.
type SeriesId = (ResourceMetric, String, String);

fn id_of(anomaly: &Anomaly) -> SeriesId {
    let project = anomaly.subject.project.as_ref().map_or("", |project| project.as_str());
    (anomaly.metric, project.to_owned(), anomaly.subject.name.clone())
}

fn onset_of(anomaly: &Anomaly) -> Onset {
    let Anomaly { started, value, lower, upper, .. } = *anomaly;
    Onset { time: started.0, value, lower, upper }
}

pub struct Watcher {
    metrics: Arc<dyn MetricsQuery>,
    /// The scrape interval and the step in milliseconds.
    interval: i64,
    step: i64,
    /// The time of the first call, and of the last step that was read.
    began: Option<i64>,
    last: Option<i64>,
    trackers: BTreeMap<SeriesId, Tracker>,
}

impl Watcher {
    /// Watches at four times the scrape interval, or at the interval itself below five seconds.
    pub fn new(metrics: Arc<dyn MetricsQuery>, scrape_interval: Duration) -> Self {
        let interval = scrape_interval.as_secs().max(1) as i64 * 1000;
        let step = if interval < 5000 { interval } else { 4 * interval };
        Self { metrics, interval, step, began: None, last: None, trackers: BTreeMap::new() }
    }

    /// The time between calls of [`Self::advance`].
    pub fn step(&self) -> Duration {
        Duration::from_millis(self.step as u64)
    }

    /// The window of rates, which always holds two scrapes.
    fn window(&self) -> i64 {
        self.step + 2 * self.interval
    }

    /// Reads the samples since the last call, and returns the changes to the stored anomalies.
    pub async fn advance(&mut self, state: &Snapshot, now: Time) -> Result<Txn> {
        let end = (now.0 - self.interval) / self.step * self.step;
        if self.last.is_some_and(|last| end < last - ABSENT_STEPS * self.step) {
            // The clock was set back.
            self.last = None;
            self.trackers = BTreeMap::new();
        }

        let mut range = Range::ending(end, self.step, FINE_STEPS);
        let probe = self.metrics.query(Query::instant("count(novacron_vm_cpus)", now)).await?;
        let vms = probe.series.first().and_then(|series| series.points.last());
        let series = 4 * vms.map_or(1, |point| point.value as usize);

        if let Some(last) = self.last {
            range.start = range.start.max(last + self.step);
        } else {
            let began = *self.began.get_or_insert(now.0);
            if probe.is_partial() && (0..PATIENCE).contains(&(now.0 - began)) {
                return Ok(Txn::new());
            }
            let week = Range::ending(range.start - 1000, 5 * MINUTE, WEEK / (5 * MINUTE));
            self.learn(week, series).await?;
        }
        self.learn(range, series).await?;
        let previous_end = self.last.unwrap_or(end - self.step);
        self.last = self.last.max(Some(end));
        self.forget_ended(state, end);

        let mut txn = Txn::new();
        let mut anomalies = stored(state);
        prune(state, &mut anomalies, end, &mut txn);

        let mut investigation = Investigation {
            metrics: &*self.metrics,
            state,
            range: Range::ending(end, self.step, CONTEXT as i64),
            window: self.window(),
            series,
            histories: BTreeMap::new(),
        };
        for anomaly in &mut anomalies {
            let mut is_changed = self.update(anomaly, end, probe.is_partial());
            let rerank_at = anomaly.started.0 + RERANK_AFTER as i64 * self.step;
            if previous_end < rerank_at && rerank_at <= end {
                is_changed |= self.rerank_causes(anomaly, &mut investigation).await?;
            }
            if is_changed {
                put(&mut txn, anomaly)?;
            }
        }

        for (mut anomaly, tracker) in self.find_new(state, &anomalies, end) {
            let samples = tracker.samples_until_end(&onset_of(&anomaly));
            anomaly.causes =
                investigation.causes(&anomaly.subject, anomaly.metric, &samples).await?;
            put(&mut txn, &anomaly.summarized())?;
        }
        Ok(txn)
    }

    /// A stopped VM keeps what was learned for a day. Deleted ones would use up [`TRACKERS_MAX`].
    fn forget_ended(&mut self, state: &Snapshot, end: i64) {
        self.trackers.retain(|id, tracker| {
            let age = tracker.last().map_or(DAY, |last| end - last.time);
            age <= self.step || (age < DAY && subject_of(state, id).is_some())
        });
    }

    async fn learn(&mut self, range: Range, series: usize) -> Result<()> {
        for (subject, metric, resolution) in WATCHED {
            let expression = queries::expression(subject, metric, "", self.window());
            let history = History::read(&*self.metrics, &expression, range, series).await?;
            let name = if subject == Subject::Vm { "vm" } else { "node" };

            let mut trackers = std::mem::take(&mut self.trackers);
            let task = tokio::task::spawn_blocking(move || {
                for (labels, samples) in history.series {
                    let [project, name] =
                        ["project", name].map(|key| label(&labels, key).to_owned());
                    let id = (metric, project, name);
                    if trackers.len() < TRACKERS_MAX || trackers.contains_key(&id) {
                        let tracker =
                            trackers.entry(id).or_insert_with(|| Tracker::new(resolution));
                        for sample in samples {
                            tracker.observe(sample);
                        }
                    }
                }
                trackers
            });
            self.trackers = task.await.map_err(|error| Error::internal(error.to_string()))?;
        }
        Ok(())
    }

    /// Ends an anomaly that is over, or makes it raise an alert. Returns whether it has changed.
    fn update(&self, anomaly: &mut Anomaly, end: i64, is_partial: bool) -> bool {
        if anomaly.ended.is_some() {
            return false;
        }

        let tracker = self.trackers.get(&id_of(anomaly));
        let last = tracker.and_then(Tracker::last);
        // A series of a node that does not respond has not ended.
        let is_absent =
            !is_partial && last.is_none_or(|last| end - last.time > ABSENT_STEPS * self.step);
        let recovered = tracker.and_then(|tracker| tracker.recovered(&onset_of(anomaly)));
        anomaly.ended = recovered.or(is_absent.then_some(end)).map(Time);

        let escalates = !anomaly.alerts && tracker.is_some_and(|tracker| alerts(anomaly, tracker));
        anomaly.alerts |= escalates;
        anomaly.ended.is_some() || escalates
    }

    /// Replaces the causes of an anomaly whose series has not returned to its old range, if any are
    /// found. Returns whether it has changed.
    async fn rerank_causes(
        &self,
        anomaly: &mut Anomaly,
        investigation: &mut Investigation<'_>,
    ) -> Result<bool> {
        let onset = onset_of(anomaly);
        let tracker = self.trackers.get(&id_of(anomaly));
        let Some(tracker) = tracker.filter(|tracker| tracker.is_outside(&onset)) else {
            return Ok(false);
        };

        let samples = tracker.samples_until_end(&onset);
        let causes = investigation.causes(&anomaly.subject, anomaly.metric, &samples).await?;
        if causes.is_empty() {
            return Ok(false);
        }

        *anomaly = Anomaly { causes, ..anomaly.clone() }.summarized();
        Ok(true)
    }

    /// The anomalies to open, without their causes. Those that raise an alert come first.
    fn find_new(&self, state: &Snapshot, known: &[Anomaly], end: i64) -> Vec<(Anomaly, &Tracker)> {
        let mut found = Vec::new();
        for (id, tracker) in &self.trackers {
            let (Some(onset), Some(last)) = (tracker.onset(), tracker.last()) else { continue };
            let previous = known.iter().find(|anomaly| id_of(anomaly) == *id);
            let is_new = previous.is_none_or(|previous| {
                let ended = previous.ended.map(|time| time.0);
                onset.is_new_after(&onset_of(previous), ended, self.step)
            });

            let is_improvement = onset.value < onset.lower && is_waiting(id.0);
            if is_new
                && !is_improvement
                && end - last.time <= self.step
                && let Some(subject) = subject_of(state, id)
            {
                let mut anomaly = self.describe(subject, id.0, onset);
                anomaly.alerts = alerts(&anomaly, tracker);
                found.push((anomaly, tracker));
            }
        }

        found.sort_by_key(|(anomaly, _)| !anomaly.alerts);
        let open = known.iter().filter(|anomaly| anomaly.ended.is_none()).count();
        found.truncate(OPEN_MAX.saturating_sub(open).min(NEW_MAX));
        found
    }

    fn describe(&self, subject: ObjectRef, metric: ResourceMetric, onset: Onset) -> Anomaly {
        let (kind, matchers) = match &subject.project {
            Some(project) => {
                (Subject::Vm, format!("project=\"{project}\",vm=\"{}\"", subject.name))
            }
            None => (Subject::Node, format!("node=\"{}\"", subject.name)),
        };

        Anomaly {
            // The ID is the same if a new leader finds the same onset.
            id: format!("{}-{}-{}", onset.time / 1000, metric as u8, subject.uid.simple()),
            subject,
            metric,
            unit: metric.unit(),
            query: queries::expression(kind, metric, &matchers, self.window()),
            started: Time(onset.time),
            ended: None,
            value: onset.value,
            lower: onset.lower,
            upper: onset.upper,
            alerts: false,
            summary: String::new(),
            causes: Vec::new(),
        }
    }
}

/// Removes the anomalies that ended long ago or whose project is gone. `anomalies` is newest first.
fn prune(state: &Snapshot, anomalies: &mut Vec<Anomaly>, end: i64, txn: &mut Txn) {
    for (position, anomaly) in std::mem::take(anomalies).into_iter().enumerate() {
        let is_old = |ended: Time| position >= STORED_MAX || end - ended.0 > RETENTION;
        if anomaly.ended.is_some_and(is_old) || is_orphaned(state, &anomaly) {
            txn.deletes.push(key_of(&anomaly));
        } else {
            anomalies.push(anomaly);
        }
    }
}

/// Whether the metric measures waiting, of which less is never a fault.
fn is_waiting(metric: ResourceMetric) -> bool {
    matches!(metric, ResourceMetric::CpuSteal | ResourceMetric::DiskLatency)
}

/// Whether an anomaly needs attention. A single peak, or a VM that is only busier, does not.
fn alerts(anomaly: &Anomaly, tracker: &Tracker) -> bool {
    let Some(value) = tracker.sustained() else { return false };
    let is_shared_or_fixed =
        anomaly.subject.project.is_none() || anomaly.metric == ResourceMetric::Memory;
    value > anomaly.upper
        && (is_waiting(anomaly.metric) || (is_shared_or_fixed && value >= NEARLY_FULL))
}

fn subject_of(state: &Snapshot, (_, project, name): &SeriesId) -> Option<ObjectRef> {
    if project.is_empty() {
        return Some(object::get::<Node>(state, None, name).ok()??.reference());
    }
    Some(find_vm(state, project, name)?.reference())
}

fn key_of(anomaly: &Anomaly) -> Key {
    Key::from(format!("{PREFIX}{}", anomaly.id))
}

fn put(txn: &mut Txn, anomaly: &Anomaly) -> Result<()> {
    txn.puts.push(Put::json(key_of(anomaly), anomaly)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use novacron_ml::Sample;
    use novacron_model::monitoring::query::NoMetrics;
    use novacron_store::{MemStore, Store};

    use super::*;

    #[test]
    fn a_deleted_vm_is_forgotten_when_its_series_ends() {
        let mut watcher = Watcher::new(Arc::new(NoMetrics), Duration::from_secs(15));
        let mut tracker = Tracker::new(0.1);
        tracker.observe(Sample { time: DAY, value: 0.5 });
        watcher.trackers.insert((ResourceMetric::Cpu, "shop".into(), "gone".into()), tracker);
        let state = MemStore::new().snapshot();
        watcher.forget_ended(&state, DAY);
        assert_eq!(watcher.trackers.len(), 1);
        watcher.forget_ended(&state, DAY + 2 * MINUTE);
        assert!(watcher.trackers.is_empty());
    }
}
