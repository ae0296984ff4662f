//! Collects the results of one benchmark while it runs.

use super::results::{Entry, Goal, Provenance};

/// Stored values are rounded to one part in this many of their unit.
const PRECISION: f64 = 10_000.0;

pub struct Report {
    benchmark: &'static str,
    provenance: Provenance,
    entries: Vec<Entry>,
}

impl Report {
    pub fn new(benchmark: &'static str, provenance: Provenance) -> Self {
        Self { benchmark, provenance, entries: Vec::new() }
    }

    /// Starts a result that was measured `runs` times.
    pub fn with_runs(&mut self, runs: usize) -> Recorder<'_> {
        Recorder { report: self, runs }
    }

    pub fn into_entries(self) -> Vec<Entry> {
        self.entries
    }
}

/// Adds one result to a report. Its title identifies it among the benchmark's stored results.
#[must_use]
pub struct Recorder<'a> {
    report: &'a mut Report,
    runs: usize,
}

impl Recorder<'_> {
    /// Records a result that must be at most `goal`, both in `unit`.
    pub fn at_most(self, title: &str, value: f64, goal: f64, unit: &str, details: &str) {
        self.record(title, value, Some(Goal::AtMost(goal)), unit, details);
    }

    /// Records a result that must be at least `goal`.
    pub fn at_least(self, title: &str, value: f64, goal: f64, unit: &str, details: &str) {
        self.record(title, value, Some(Goal::AtLeast(goal)), unit, details);
    }

    pub fn without_goal(self, title: &str, value: f64, unit: &str, details: &str) {
        self.record(title, value, None, unit, details);
    }

    fn record(self, title: &str, value: f64, goal: Option<Goal>, unit: &str, details: &str) {
        let entry = Entry {
            benchmark: self.report.benchmark.to_owned(),
            title: title.to_owned(),
            value: (value * PRECISION).round() / PRECISION,
            unit: unit.to_owned(),
            details: details.to_owned(),
            note: None,
            runs: Some(self.runs),
            goal,
            measured: self.report.provenance.clone(),
        };
        println!("{title}: {} ({details}); goal: {}", entry.quantity(), entry.verdict());
        self.report.entries.push(entry);
    }
}

/// The middle of the values.
pub fn median(values: &mut [f64]) -> f64 {
    percentile(values, 50)
}

pub fn percentile(values: &mut [f64], percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    let last = values.len().saturating_sub(1);
    values.get(last * percent / 100).copied().unwrap_or(f64::NAN)
}
