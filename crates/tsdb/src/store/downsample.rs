//! Reduces blocks to one point per interval.
//!
//! A gauge keeps the mean, minimum and maximum of each interval. A counter keeps its last sample,
//! and the samples around each reset, so that its increase stays exact.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::block::{Block, BlockWriter};
use crate::chunk::Chunk;
use crate::promql::statistics::{max, mean, min};
use crate::selection::Filter;
use crate::{
    Aggregate, Condition, Error, Matcher, NAME, Result, Sample, Selected, Selection, is_stale,
};

/// By Prometheus's naming conventions, metrics with these suffixes are counters.
const COUNTER_SUFFIXES: [&str; 4] = ["_total", "_count", "_sum", "_bucket"];
/// Means are rounded to this many significant digits, which compress well.
const MEAN_DIGITS: usize = 6;

/// Writes the series of `sources` at a coarser resolution.
pub fn downsample(sources: &[Arc<Block>], resolution: i64, out: &mut BlockWriter) -> Result<()> {
    let names: BTreeSet<&str> = sources.iter().flat_map(|block| block.metric_names()).collect();
    let mut samples = Vec::new();
    for name in names {
        let means = read(sources, name, Aggregate::Mean)?;
        if COUNTER_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) {
            for (labels, series) in &means.series {
                series.decompress(&mut samples)?;
                out.add_series(labels, &[Chunk::compress(&thin_counter(&samples, resolution))])?;
            }
        } else {
            let minimums = read(sources, name, Aggregate::Min)?;
            let maximums = read(sources, name, Aggregate::Max)?;
            let inputs = [(&means, rounded_mean as Reduce), (&minimums, min), (&maximums, max)];

            for labels in means.labels() {
                let mut aggregates = Vec::new();
                for (selected, reduce) in inputs {
                    let Some(series) = selected.series.get(labels) else { break };
                    series.decompress(&mut samples)?;
                    aggregates.push(Chunk::compress(&reduce_gauge(&samples, resolution, reduce)));
                }

                // Readers use the means when the minimums and maximums are missing.
                if aggregates.iter().all(|chunks| *chunks == aggregates[0]) {
                    aggregates.truncate(1);
                }
                out.add_series(labels, &aggregates)?;
            }
        }
        out.end_metric(name)?;
    }
    Ok(())
}

/// Damaged series are left out; an I/O error may pass, so it fails the whole operation.
fn read(sources: &[Arc<Block>], name: &str, aggregate: Aggregate) -> Result<Selected> {
    let matcher = Matcher { label: NAME.to_owned(), condition: Condition::Equal(name.to_owned()) };
    let selection =
        Selection { matchers: vec![matcher], aggregate, ..Selection::all(i64::MIN, i64::MAX) };

    let filter = Filter::new(&selection)?;
    let mut selected = Selected::default();
    for block in sources {
        if let Err(error @ Error::Io(_)) = block.select(&selection, &filter, &mut selected) {
            return Err(error);
        }
    }
    Ok(selected)
}

fn thin_counter(samples: &[Sample], resolution: i64) -> Vec<Sample> {
    let breaks = |earlier: &Sample, later: &Sample| {
        later.value < earlier.value || is_stale(earlier.value) || is_stale(later.value)
    };
    let kept = samples.iter().enumerate().filter(|(index, sample)| {
        let (Some(previous), Some(next)) = (samples[..*index].last(), samples.get(index + 1))
        else {
            return true;
        };
        let ends_interval = sample.time.div_euclid(resolution) != next.time.div_euclid(resolution);
        ends_interval || breaks(previous, sample) || breaks(sample, next)
    });

    kept.map(|(_, sample)| *sample).collect()
}

type Reduce = fn(&[f64]) -> f64;

/// One point per interval, at the time of its last sample. Staleness markers stay.
fn reduce_gauge(samples: &[Sample], resolution: i64, reduce: Reduce) -> Vec<Sample> {
    let intervals = samples.chunk_by(|earlier, later| {
        earlier.time.div_euclid(resolution) == later.time.div_euclid(resolution)
            && !is_stale(earlier.value)
            && !is_stale(later.value)
    });

    let point = |interval: &[Sample]| {
        let last = interval[interval.len() - 1];
        if interval.iter().all(|sample| sample.value.to_bits() == last.value.to_bits()) {
            return last;
        }
        let values: Vec<f64> = interval.iter().map(|sample| sample.value).collect();
        Sample::new(last.time, reduce(&values))
    };
    intervals.map(point).collect()
}

/// Never rounds off whole units, which would move a timestamp by minutes.
fn rounded_mean(values: &[f64]) -> f64 {
    let mean = mean(values);
    if mean.abs() >= 1e5 {
        return mean.round();
    }
    format!("{mean:.precision$e}", precision = MEAN_DIGITS - 1).parse().unwrap_or(mean)
}
