//! The result of a selection. Its series stay compressed until a query evaluates them one by one,
//! and are sent between nodes in that form.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use crate::chunk::Chunk;
use crate::encoding::{Decoder, Encoder, header};
use crate::{Labels, Result, Sample, is_stale};

const MAGIC: [u8; 4] = *b"NCSE";

/// A series with its samples.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Series {
    pub labels: Labels,
    pub samples: Vec<Sample>,
}

/// The compressed samples of one series, from one or more stores.
#[derive(Debug, Clone, Default)]
pub(crate) struct Compressed {
    pub chunks: Vec<Chunk>,
    /// Samples before this time are hidden.
    not_before: Option<i64>,
}

/// The series that a selection has read from one or more stores.
#[derive(Debug, Clone, Default)]
pub struct Selected {
    pub(crate) series: BTreeMap<Labels, Compressed>,
    /// For each resolution that was read, the time at which its data ends.
    pub(crate) downsampled: BTreeMap<i64, i64>,
    /// Data that could not be read.
    pub warnings: Vec<String>,
    sample_count: usize,
}

impl Selected {
    /// Adds samples that are sorted by time.
    pub fn insert(&mut self, labels: Labels, samples: &[Sample]) {
        self.add(labels, Chunk::compress(samples));
    }

    pub(crate) fn add(&mut self, labels: Labels, chunks: Vec<Chunk>) {
        self.sample_count += chunks.iter().map(|chunk| chunk.count).sum::<usize>();
        self.series.entry(labels).or_default().chunks.extend(chunks);
    }

    pub(crate) fn add_downsampled(&mut self, resolution: i64, end: i64) {
        let known = self.downsampled.entry(resolution).or_insert(end);
        *known = end.max(*known);
    }

    /// The interval between downsampled points at this time; 0 for raw samples.
    #[inline]
    pub(crate) fn resolution_at(&self, time: i64) -> i64 {
        if self.downsampled.is_empty() {
            return 0;
        }
        let mut coarsest_first = self.downsampled.iter().rev();
        let found = coarsest_first.find(|(size, end)| time <= end.saturating_add(**size));
        found.map_or(0, |(resolution, _)| *resolution)
    }

    /// Adds what another store has returned. Series with equal labels become one.
    pub fn merge(&mut self, other: Self) {
        for (labels, series) in other.series {
            self.add(labels, series.chunks);
        }
        for (resolution, end) in other.downsampled {
            self.add_downsampled(resolution, end);
        }
        self.warnings.extend(other.warnings);
    }

    /// Hides the samples of each series before the time that `visible_since` gives for it, and the
    /// whole series if it gives none. Call it after the last [`Selected::merge`].
    pub fn restrict(&mut self, visible_since: impl Fn(&Labels) -> Option<i64>) {
        self.series.retain(|labels, series| {
            series.not_before = visible_since(labels);
            series.not_before.is_some_and(|since| {
                series.chunks.is_empty() || series.chunks.iter().any(|chunk| chunk.end >= since)
            })
        });
    }

    /// The number of samples, including some next to the selected period. Each series counts as at
    /// least one, so that a limit also bounds a list of labels.
    pub fn sample_count(&self) -> usize {
        self.sample_count.max(self.series.len())
    }

    pub fn labels(&self) -> impl Iterator<Item = &Labels> {
        self.series.keys()
    }

    /// Each series with its samples from `start` to `end`, including staleness markers.
    pub fn decompress(&self, start: i64, end: i64) -> impl Iterator<Item = Result<Series>> {
        self.series.iter().map(move |(labels, series)| {
            let mut samples = Vec::new();
            series.decompress(&mut samples)?;
            samples.retain(|sample| (start..=end).contains(&sample.time));
            Ok(Series { labels: labels.clone(), samples })
        })
    }

    /// Encodes the results of several selections as one message.
    pub fn encode_all(all: &[Self]) -> Vec<u8> {
        let mut out = header(MAGIC);
        out.size(all.len());
        for selected in all {
            out.size(selected.warnings.len());
            for warning in &selected.warnings {
                out.bytes(warning.as_bytes());
            }

            out.size(selected.downsampled.len());
            for (resolution, end) in &selected.downsampled {
                out.signed(*resolution);
                out.signed(*end);
            }

            out.size(selected.series.len());
            for (labels, series) in &selected.series {
                out.labels(labels);
                Chunk::write_all(&series.chunks, 0, &mut out);
            }
        }
        out
    }

    pub fn decode_all(message: &[u8]) -> Result<Vec<Self>> {
        let mut from = Decoder(message);
        let mut all = Vec::new();
        from.header(MAGIC)?;

        for _ in 0..from.size()? {
            let mut selected = Self::default();
            for _ in 0..from.size()? {
                selected.warnings.push(from.text()?.to_owned());
            }
            for _ in 0..from.size()? {
                let resolution = from.signed()?.clamp(0, crate::store::HOUR);
                selected.add_downsampled(resolution, from.signed()?);
            }
            for _ in 0..from.size()? {
                selected.add(from.labels()?, Chunk::read_all(&mut from, 0)?);
            }
            all.push(selected);
        }
        Ok(all)
    }
}

impl Compressed {
    /// Replaces the content of `out` with the samples, in ascending order of time.
    pub fn decompress(&self, out: &mut Vec<Sample>) -> Result<()> {
        out.clear();
        for chunk in &self.chunks {
            chunk.decompress(out)?;
        }

        if !out.is_sorted_by(|earlier, later| earlier.time < later.time) {
            *out = merge_overlapping(out);
        }

        if let Some(since) = self.not_before {
            out.drain(..out.partition_point(|sample| sample.time < since));
        }
        Ok(())
    }
}

/// Merges samples that two nodes recorded around a migration, or one node around a clock jump.
///
/// Where runs overlap, the one that starts later replaces the other. Interleaving them would make a
/// counter appear to reset at every sample.
fn merge_overlapping(samples: &[Sample]) -> Vec<Sample> {
    // A run ends at a staleness marker, where time does not advance, or at a gap of more than three
    // steps.
    let mut last_step = i64::MAX;
    let runs = samples.chunk_by(|earlier, later| {
        let step = later.time.saturating_sub(earlier.time);
        let continues = step > 0 && step / 3 <= last_step && !is_stale(earlier.value);
        last_step = if continues { step } else { i64::MAX };
        continues
    });

    let mut runs: Vec<&[Sample]> = runs.collect();
    runs.sort_by_key(|run| run[0].time);

    // In a vector, many short runs inside a long one would take quadratic time.
    let mut merged: BTreeMap<i64, Sample> = BTreeMap::new();
    for run in runs {
        let marker = run.last().filter(|last| is_stale(last.value));
        let values = &run[..run.len() - usize::from(marker.is_some())];
        if let (Some(first), Some(last)) = (values.first(), values.last()) {
            // The end of the replaced run does not end this one.
            let next = merged.range((Excluded(last.time), Unbounded)).next();
            let end =
                next.filter(|(_, next)| is_stale(next.value)).map_or(last.time, |next| *next.0);
            merged.extract_if(first.time..=end, |_, _| true).for_each(drop);
            merged.extend(values.iter().map(|sample| (sample.time, *sample)));
        }

        if let Some(marker) = marker {
            merged.entry(marker.time).or_insert(*marker);
        }
    }

    merged.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::STALE;

    /// Sends each node's `(time, value)` pairs through a message and merges them; -1 is a marker.
    fn merged(nodes: &[&[(i32, i32)]]) -> Vec<(i64, i64)> {
        let mut all = Selected::default();
        for node in nodes {
            let sample = |(time, value): &(i32, i32)| {
                Sample::new(i64::from(*time), if *value < 0 { STALE } else { f64::from(*value) })
            };
            let mut selected = Selected::default();
            selected.insert(Labels::default(), &node.iter().map(sample).collect::<Vec<_>>());
            all.merge(Selected::decode_all(&Selected::encode_all(&[selected])).unwrap().remove(0));
        }
        let series = all.decompress(0, 1000).next().unwrap().unwrap();
        let number = |value| if is_stale(value) { -1 } else { crate::cast::integer(value) };
        series.samples.iter().map(|sample| (sample.time, number(sample.value))).collect()
    }

    #[test]
    fn the_target_of_a_migration_replaces_the_source_where_they_overlap() {
        let source: &[_] = &[(10, 100), (20, 110), (30, 120), (40, -1)];
        let target: &[_] = &[(25, 1), (35, 2)];
        let expected = [(10, 100), (20, 110), (25, 1), (35, 2)];
        assert_eq!(merged(&[source, target]), expected);
        assert_eq!(merged(&[target, source]), expected);
    }

    #[test]
    fn a_series_that_returns_to_a_crashed_node_keeps_the_time_between() {
        let first: &[_] = &[(10, 1), (20, 2), (200, 7), (210, 8)];
        let second: &[_] = &[(100, 4), (110, 5), (120, -1)];
        let expected = [(10, 1), (20, 2), (100, 4), (110, 5), (120, -1), (200, 7), (210, 8)];
        assert_eq!(merged(&[first, second]), expected);
    }

    #[test]
    fn many_short_runs_inside_a_long_one_are_merged() {
        let long = (0..300_000).map(|step| Sample::new(2 * step, 0.0));
        let short = (0..300_000).rev().map(|step| Sample::new(2 * step + 1, 1.0));
        let merged = merge_overlapping(&long.chain(short).collect::<Vec<_>>());
        assert!(merged.iter().map(|sample| sample.time).eq(0..600_000));
    }
}
