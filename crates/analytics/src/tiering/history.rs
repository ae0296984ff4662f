//! The reads and writes of volumes in each step. Steps are aligned to the Unix epoch.

use std::collections::BTreeMap;

use novacron_ml::heat::{HISTORY, HeatModel};
use novacron_model::monitoring::query::MetricsQuery;
use novacron_model::{Object, Result, Seconds, Time, Volume};
use tokio::sync::Mutex;

use super::inventory::size_of_volume;
use crate::queries::{History, Range, label};

/// The number of step lengths that are cached at once.
const WINDOWS_MAX: usize = 33;

/// The last [`HISTORY`] steps of every series. NaN marks a step without metrics.
#[derive(Default)]
struct Window {
    /// The number of the last step since the epoch.
    last: i64,
    /// Whether a node did not respond to some query.
    is_partial: bool,
    /// By project and volume.
    series: BTreeMap<(String, String), Vec<f32>>,
}

/// Keeps the history of all volumes, so that each plan queries only the new steps.
#[derive(Default)]
pub struct HistoryCache(Mutex<BTreeMap<u64, Window>>);

pub(super) struct IoHistory {
    pub step: Seconds,
    pub end: Time,
    /// [`HISTORY`] steps for each requested volume; NaN while no guest had it open.
    pub counts: Vec<Vec<f32>>,
    /// The position of each volume's first step.
    pub first: Vec<usize>,
    /// The time since which each volume is known to have had no I/O.
    pub idle_since: Vec<Time>,
    /// The bytes that a move of each volume copies.
    sizes: Vec<u64>,
}

fn millis(step: Seconds) -> i64 {
    step.0.max(1) as i64 * 1000
}

fn name_of(volume: &Object<Volume>) -> (String, String) {
    let project = volume.meta.project.as_ref().map_or("", |project| project.as_str());
    (project.to_owned(), volume.name().to_owned())
}

impl Window {
    /// Reads the steps up to `now`. `matchers` selects about `count` volumes. Returns whether all
    /// nodes responded. After an error, the window is unchanged.
    async fn advance(
        &mut self,
        metrics: &dyn MetricsQuery,
        (matchers, count): (&str, usize),
        step: Seconds,
        now: Time,
    ) -> Result<bool> {
        let length = millis(step);
        let last = now.0 / millis(step);
        // After the clock was set back, the whole window is read again.
        let new_steps =
            if last < self.last { HISTORY } else { HISTORY.min((last - self.last) as usize) };
        if new_steps == 0 {
            return Ok(!self.is_partial);
        }

        let increase = |name: &str| {
            format!("increase(novacron_volume_{name}_total{{{matchers}}}[{}s])", step.0)
        };
        let expression =
            format!("sum by (project, volume) ({} + {})", increase("reads"), increase("writes"));
        let range = Range::ending(last * length, length, new_steps as i64 - 1);
        let read = History::read(metrics, &expression, range, 2 * count).await?;

        for counts in self.series.values_mut() {
            counts.drain(..new_steps);
            counts.resize(HISTORY, f32::NAN);
        }

        for (labels, samples) in &read.series {
            let name = (label(labels, "project").to_owned(), label(labels, "volume").to_owned());
            let counts = self.series.entry(name).or_insert_with(|| vec![f32::NAN; HISTORY]);
            for sample in samples {
                let age = usize::try_from(last - sample.time / length).unwrap_or(HISTORY);
                if age < HISTORY {
                    counts[HISTORY - 1 - age] = sample.value as f32;
                }
            }
        }

        self.series.retain(|_, counts| counts.iter().any(|count| !count.is_nan()));
        self.last = last;
        self.is_partial = self.is_partial || read.is_partial;
        Ok(!read.is_partial)
    }

    /// Leaves out the metrics of an earlier volume of the same name.
    fn select(&self, volumes: &[&Object<Volume>], step: Seconds) -> IoHistory {
        let end = Time(self.last * millis(step));
        let (counts, first, idle_since) = Default::default();
        let sizes = volumes.iter().map(|volume| size_of_volume(volume).0).collect();
        let mut history = IoHistory { step, end, counts, first, idle_since, sizes };

        for (index, volume) in volumes.iter().enumerate() {
            let age = (self.last - volume.meta.created.0 / millis(step)).clamp(0, HISTORY as i64);
            let first = HISTORY - age as usize;
            let known = self.series.get(&name_of(volume)).cloned();
            let mut counts = known.unwrap_or_else(|| vec![f32::NAN; HISTORY]);
            counts[..first].fill(f32::NAN);
            history.counts.push(counts);
            history.first.push(first);

            let known_since = volume.meta.created.max(history.time_at(0));
            let last_io = history.last_with(index, |count| count > 0.0);
            history.idle_since.push(last_io.unwrap_or(known_since));
        }
        history
    }
}

impl HistoryCache {
    /// `count` is the number of volumes in the cluster.
    pub(super) async fn read(
        &self,
        metrics: &dyn MetricsQuery,
        volumes: &[&Object<Volume>],
        count: usize,
        step: Seconds,
        now: Time,
    ) -> Result<IoHistory> {
        let mut windows = self.0.lock().await;
        if windows.len() >= WINDOWS_MAX {
            windows.clear();
        }

        let window = windows.entry(step.0).or_default();
        let all_volumes = ("volume!=\"\"", count);
        if window.advance(metrics, all_volumes, step, now).await? && window.is_partial {
            // The node that was missing has returned with its part of the history.
            *window = Window::default();
            window.advance(metrics, all_volumes, step, now).await?;
        }

        Ok(window.select(volumes, step))
    }
}

impl IoHistory {
    pub async fn read_one(
        metrics: &dyn MetricsQuery,
        volume: &Object<Volume>,
        step: Seconds,
        now: Time,
    ) -> Result<Self> {
        // Names hold no character that needs escaping.
        let (project, name) = name_of(volume);
        let mut window = Window::default();
        let matchers = format!("project=\"{project}\",volume=\"{name}\"");
        window.advance(metrics, (&matchers, 1), step, now).await?;
        Ok(window.select(&[volume], step))
    }

    /// The start of the step at a position.
    pub fn time_at(&self, position: usize) -> Time {
        Time(self.end.0 - (HISTORY - position) as i64 * millis(self.step))
    }

    /// The position of the first step that starts at or after `time`, if the history reaches back.
    pub fn position_from(&self, time: Time) -> Option<usize> {
        let offset = u64::try_from(time.0 - self.time_at(0).0).ok()?;
        Some(offset.div_ceil(millis(self.step) as u64) as usize)
    }

    /// A longer step whose history covers `span`, or as much of it as possible without a gap before
    /// this history. `None` if this history covers it.
    pub fn step_to_cover(&self, span: Seconds) -> Option<Seconds> {
        let steps = HISTORY as u64 - 1;
        let needed = span.0.div_ceil(steps).min(self.step.0 * steps);
        (span.0 > self.step.0 * HISTORY as u64).then_some(Seconds(needed))
    }

    /// Extends the idle times that began before this history, from one with longer steps.
    pub fn extend_idle_times(&mut self, longer: &Self) {
        let start = self.time_at(0);
        for (own, earlier) in self.idle_since.iter_mut().zip(&longer.idle_since) {
            if *own == start {
                *own = start.min(*earlier);
            }
        }
    }

    pub fn start(&self) -> Time {
        self.time_at(self.first.iter().copied().min().unwrap_or(HISTORY))
    }

    /// The end of a volume's last step whose count is accepted.
    pub fn last_with(&self, volume: usize, accept: fn(f32) -> bool) -> Option<Time> {
        let position = self.counts[volume].iter().rposition(|count| accept(*count))?;
        Some(self.time_at(position + 1))
    }

    pub fn model(&self) -> HeatModel {
        let mut model = HeatModel::new(&self.sizes, millis(self.step));
        let mut row = Vec::new();
        for position in self.first.iter().copied().min().unwrap_or(HISTORY)..HISTORY {
            row.clear();
            // `max` turns a step without metrics into one without I/O.
            row.extend(self.counts.iter().zip(&self.first).map(|(counts, first)| {
                if position < *first { f64::NAN } else { f64::from(counts[position].max(0.0)) }
            }));
            model.replay(position, &row);
        }
        model
    }
}
