//! The head: the samples that are not in a block yet, in memory.

use std::collections::BTreeMap;

use super::block::BlockWriter;
use crate::chunk::Chunk;
use crate::selection::Filter;
use crate::{Labels, Result, STALE, Sample, Selected, Selection, is_stale};

/// Number of samples that a series collects before it compresses them.
const TAIL_MAX: usize = 32;
/// Maximum size of a series' labels, in bytes.
pub const LABELS_SIZE_MAX: usize = 2048;

#[derive(Default)]
pub struct Head {
    /// By metric name.
    metrics: BTreeMap<String, BTreeMap<Labels, HeadSeries>>,
    series_count: usize,
    /// Times of the earliest and latest scrape.
    period: Option<(i64, i64)>,
    dropped_samples: u64,
}

#[derive(Default)]
struct HeadSeries {
    chunks: Vec<Chunk>,
    tail: Vec<Sample>,
    /// Whether the latest sample, which may be in a block, is not a staleness marker.
    live: bool,
}

impl HeadSeries {
    fn last_time(&self) -> Option<i64> {
        self.tail.last().map(|last| last.time).or(self.chunks.last().map(|last| last.end))
    }

    /// Returns false for a sample that is not later than the last one.
    fn push(&mut self, time: i64, value: f64) -> bool {
        if self.last_time().is_some_and(|last| last >= time) {
            return false;
        }

        self.tail.push(Sample::new(time, value));
        self.live = !is_stale(value);
        if self.tail.len() >= TAIL_MAX {
            self.chunks.extend(Chunk::compress(&self.tail));
            self.tail.clear();
        }
        true
    }
}

impl Head {
    pub fn period(&self) -> Option<(i64, i64)> {
        self.period
    }

    pub fn series_count(&self) -> usize {
        self.series_count
    }

    pub fn dropped_samples(&self) -> u64 {
        self.dropped_samples
    }

    /// Adds a scrape and returns what was stored, including staleness markers.
    pub fn append_scrape(
        &mut self,
        time: i64,
        mut values: Vec<(Labels, f64)>,
        max_series: usize,
    ) -> Vec<(Labels, f64)> {
        values.retain(|(labels, value)| self.append(labels, time, *value, max_series));

        for (labels, series) in self.metrics.values_mut().flatten() {
            // `push` refuses the marker for a series that has a sample in this scrape.
            if series.live && series.push(time, STALE) {
                values.push((labels.clone(), STALE));
            }
        }

        self.extend_period(time);
        values
    }

    /// Adds one sample, unless it is out of order or its series exceeds a limit.
    pub fn append(&mut self, labels: &Labels, time: i64, value: f64, max_series: usize) -> bool {
        self.extend_period(time);
        let known = self.metrics.get_mut(labels.name()).and_then(|all| all.get_mut(labels));
        if let Some(series) = known {
            return series.push(time, value);
        }

        if self.series_count >= max_series || labels.size() > LABELS_SIZE_MAX {
            self.dropped_samples += 1;
            return false;
        }

        self.series_count += 1;
        let of_name = self.metrics.entry(labels.name().to_owned()).or_default();
        of_name.entry(labels.clone()).or_default().push(time, value)
    }

    fn extend_period(&mut self, time: i64) {
        let (first, last) = self.period.unwrap_or((time, time));
        self.period = Some((first.min(time), last.max(time)));
    }

    /// Adds the matching series that have samples in the selected period to `out`.
    pub fn select(&self, selection: &Selection, filter: &Filter<'_>, out: &mut Selected) {
        let Selection { start, end, .. } = *selection;
        if self.period.is_none_or(|(first, last)| end < first || last < start) {
            return;
        }

        let metrics = self.metrics.iter().filter(|(name, _)| filter.accepts_name(name));
        for (labels, series) in metrics.flat_map(|(_, series)| series) {
            if !filter.accepts(|label| labels.get(label)) {
                continue;
            }

            let mut chunks =
                series.chunks.iter().filter(|chunk| chunk.overlaps(start, end)).peekable();
            let from = series.tail.partition_point(|sample| sample.time < start);
            let to = series.tail.partition_point(|sample| sample.time <= end);
            if chunks.peek().is_none() && from >= to {
                continue;
            }

            // With the sample before the period, an overlapping run is replaced from its start.
            let tail = &series.tail[from.saturating_sub(1).min(to)..to];
            if selection.labels_only {
                out.add(labels.clone(), Vec::new());
            } else {
                out.add(labels.clone(), chunks.cloned().chain(Chunk::compress(tail)).collect());
            }
        }
    }

    pub fn write_to(&self, writer: &mut BlockWriter) -> Result<()> {
        let mut samples = Vec::new();
        for (name, all) in &self.metrics {
            for (labels, series) in all {
                samples.clear();
                for chunk in &series.chunks {
                    chunk.decompress(&mut samples)?;
                }
                samples.extend(&series.tail);
                writer.add_series(labels, &[Chunk::compress(&samples)])?;
            }
            writer.end_metric(name)?;
        }
        Ok(())
    }

    /// Drops all samples. Live series stay, so that the next scrape can mark them stale.
    pub fn clear(&mut self) {
        self.keep_period(0, 0);
    }

    /// Drops the samples outside `start..end`, and the chunks that contain any.
    pub fn keep_period(&mut self, start: i64, end: i64) {
        for all in self.metrics.values_mut() {
            all.retain(|_, series| {
                series.chunks.retain(|chunk| start <= chunk.start && chunk.end < end);
                series.tail.retain(|sample| (start..end).contains(&sample.time));
                series.live || series.last_time().is_some()
            });
        }
        self.metrics.retain(|_, all| !all.is_empty());

        self.series_count = self.metrics.values().map(BTreeMap::len).sum();
        let period = self.period.map(|(first, last)| (first.max(start), last.min(end - 1)));
        self.period = period.filter(|(first, last)| first <= last);
    }
}
