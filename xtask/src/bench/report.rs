//! Collects the results of one benchmark while it runs.

use anyhow::Result;

use super::results::{Entry, Goal, Provenance};

/// The least number of runs behind a result.
pub const RUNS: usize = 5;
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

    /// Records that the results do not depend on a build of ours.
    pub fn without_build(&mut self) {
        self.provenance.commit = None;
        self.provenance.profile = super::results::Profile::Unused;
    }

    /// Starts a result that was measured `runs` times.
    pub fn with_runs(&mut self, runs: usize) -> Recorder<'_> {
        Recorder { report: self, runs }
    }

    /// Calls `measure` [`RUNS`] times, and keeps the median of each result that it records. Of a
    /// result that must be zero, such as a number of failures, it keeps the worst.
    pub fn repeat(&mut self, measure: impl Fn(&mut Self) -> Result<()>) -> Result<()> {
        let mut all = Self::new(self.benchmark, self.provenance.clone());
        (0..RUNS).try_for_each(|_| measure(&mut all))?;
        while let Some(title) = all.entries.first().map(|entry| entry.title.clone()) {
            let mut same: Vec<Entry> =
                all.entries.extract_if(.., |entry| entry.title == title).collect();
            same.sort_by(|one, other| one.value.total_cmp(&other.value));
            let runs = same.iter().map(|entry| entry.runs).sum();
            let must_be_zero = same[0].goal == Some(Goal::AtMost(0.0));
            let kept = if must_be_zero { same.len() - 1 } else { same.len() / 2 };
            self.entries.push(Entry { runs, ..same.swap_remove(kept) });
        }
        Ok(())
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

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use crate::bench::results::Profile;

    #[test]
    fn a_repeated_result_is_its_median_and_a_failure_is_never_hidden() {
        let machine = String::new();
        let provenance = Provenance { commit: None, profile: Profile::Release, machine };
        let mut report = Report::new("test", provenance);
        let values = RefCell::new(vec![(9.0, 0.0), (1.0, 2.0), (7.0, 0.0), (3.0, 0.0), (2.0, 0.0)]);
        let measure = |report: &mut Report| {
            let (time, failures) = values.borrow_mut().pop().unwrap();
            report.with_runs(1).at_most("time", time, 5.0, "s", "");
            report.with_runs(2).at_most("failures", failures, 0.0, "", "");
            Ok(())
        };
        report.repeat(measure).unwrap();
        let kept: Vec<_> = report.entries.iter().map(|entry| (entry.value, entry.runs)).collect();
        assert_eq!(kept, [(3.0, Some(5)), (2.0, Some(10))]);
    }
}
