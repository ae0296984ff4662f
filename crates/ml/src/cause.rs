//! Ranks the likely causes of an anomaly among related series and events.
//!
//! A series is a likely cause if it rose beyond its own noise when the anomalous series changed,
//! moves together with that series, and accounts for much of the rise among its peers. The result
//! is evidence of coincidence, not proof of causation.

use std::collections::BTreeMap;

use crate::{Sample, stats};

/// Causes with a lower score are not reported.
const SCORE_MIN: f64 = 0.1;
/// A rise of this many standard deviations is half convincing.
const HALF_SIGNIFICANT: f64 = 3.0;
/// The score of an event at the moment of the change. Events coincide by chance more easily than
/// series do.
const EVENT_SCORE: f64 = 0.25;
/// An event this many steps before the change is half convincing.
const HALF_LIFE_STEPS: f64 = 5.0;

/// A series that could explain the anomaly, sampled at the same times.
#[derive(Clone, Copy, Debug)]
pub struct Suspect<'a> {
    pub samples: &'a [Sample],
    /// Suspects of one group have the same unit and compete for one resource.
    pub group: usize,
    /// A rise that is too small to matter.
    pub resolution: f64,
}

/// The position of a cause in the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Series(usize),
    Event(usize),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cause {
    pub source: Source,
    /// From 0 to 1.
    pub score: f64,
    /// The level of a series before and after the change; 0 for an event.
    pub before: f64,
    pub after: f64,
}

/// Ranks suspects and events (given by their times), most likely first.
///
/// `target` is the anomalous series in order of time. It ends during the anomaly and should begin
/// about sixty samples before it.
pub fn rank(target: &[Sample], suspects: &[Suspect], events: &[i64]) -> Vec<Cause> {
    let target: Vec<Sample> = target.iter().copied().filter(Sample::is_usable).collect();
    let values: Vec<f64> = target.iter().map(|sample| sample.value).collect();
    let Some(change) = change_point(&values) else { return Vec::new() };

    let mut causes: Vec<Cause> = suspects
        .iter()
        .enumerate()
        .map(|(index, suspect)| assess(index, suspect, &target, &values, change))
        .collect();

    // Of several suspects that rose together, the one with most of the group's rise is likelier.
    let rise = |cause: &Cause| (cause.after - cause.before).max(0.0);
    let mut totals: BTreeMap<usize, f64> = BTreeMap::new();
    for (cause, suspect) in causes.iter().zip(suspects) {
        *totals.entry(suspect.group).or_default() += rise(cause);
    }
    for (cause, suspect) in causes.iter_mut().zip(suspects) {
        cause.score *= (rise(cause) / totals[&suspect.group].max(f64::MIN_POSITIVE)).sqrt();
    }

    let step = crate::typical_step(&target).unwrap_or(1) as f64;
    for (index, time) in events.iter().enumerate() {
        let steps_before = (target[change].time as f64 - *time as f64) / step;
        // An event more than a step after the change cannot have caused it.
        let score = if steps_before < -1.0 {
            0.0
        } else {
            EVENT_SCORE * 0.5_f64.powf(steps_before.max(0.0) / HALF_LIFE_STEPS)
        };
        causes.push(Cause { source: Source::Event(index), score, before: 0.0, after: 0.0 });
    }

    causes.retain(|cause| cause.score >= SCORE_MIN);
    causes.sort_by(|a, b| b.score.total_cmp(&a.score));
    causes
}

/// The index that best splits `values` into two levels, with at least three values before it.
fn change_point(values: &[f64]) -> Option<usize> {
    let separation = |index: usize| {
        let (before, after) = values.split_at(index);
        (stats::mean(after) - stats::mean(before)).abs() * ((index * after.len()) as f64).sqrt()
    };
    (3..values.len()).max_by(|a, b| separation(*a).total_cmp(&separation(*b)))
}

fn assess(index: usize, suspect: &Suspect, target: &[Sample], values: &[f64], at: usize) -> Cause {
    let by_time: BTreeMap<i64, f64> = suspect
        .samples
        .iter()
        .filter(|sample| sample.is_usable())
        .map(|sample| (sample.time, sample.value))
        .collect();
    // Before its first sample a suspect did not exist, and so used nothing.
    let value_at = |time: i64| by_time.range(..=time).next_back().map_or(0.0, |(_, value)| *value);
    let aligned: Vec<f64> = target.iter().map(|sample| value_at(sample.time)).collect();

    let before = stats::median(&mut aligned[..at].to_vec());
    let after = stats::median(&mut aligned[at..].to_vec());
    // The cause may lead the effect by a step or two.
    let noise = stats::standard_deviation(&aligned[..at - 2]);
    let deviations = (after - before - suspect.resolution).max(0.0) / noise.max(f64::MIN_POSITIVE);
    let significance = 1.0 - HALF_SIGNIFICANT / (deviations + HALF_SIGNIFICANT);

    let together =
        |lead: usize| stats::correlation(&aligned[..aligned.len() - lead], &values[lead..]);
    let correlation = together(0).abs().max(together(1).abs());
    Cause { source: Source::Series(index), score: significance.sqrt() * correlation, before, after }
}
