//! Benchmark results with their goals, as a table and as `docs/benchmarks.md`.

use std::fmt::Write;
use std::fs;

use anyhow::Result;

use super::calibration;
use crate::tidy::root;

pub struct Report {
    fdatasync: Vec<f64>,
    rows: Vec<Row>,
}

struct Row {
    title: String,
    measured: String,
    goal: String,
    met: bool,
}

impl Report {
    pub fn new(fdatasync: f64) -> Self {
        Self { fdatasync: vec![fdatasync], rows: Vec::new() }
    }

    /// Measures the disk again, to show how much it varies.
    pub fn calibrate(&mut self) -> Result<()> {
        self.fdatasync.push(calibration::fdatasync_rate()?);
        Ok(())
    }

    /// Records a result that must be at most `goal`, both in `unit`.
    pub fn at_most(&mut self, title: &str, measured: f64, goal: f64, unit: &str, details: &str) {
        self.row(title, measured, "≤", goal, unit, details, measured <= goal);
    }

    /// Records a result that must be at least `goal`.
    pub fn at_least(&mut self, title: &str, measured: f64, goal: f64, unit: &str, details: &str) {
        self.row(title, measured, "≥", goal, unit, details, measured >= goal);
    }

    #[expect(clippy::too_many_arguments, reason = "one table row, cell by cell")]
    fn row(
        &mut self,
        title: &str,
        value: f64,
        sign: &str,
        goal: f64,
        unit: &str,
        details: &str,
        met: bool,
    ) {
        println!("{title}: {value:.2} {unit} (goal {sign} {goal} {unit}; {details})");
        self.rows.push(Row {
            title: title.to_owned(),
            measured: format!("{value:.2} {unit} ({details})"),
            goal: format!("{sign} {goal} {unit}"),
            met,
        });
    }

    pub fn table(&self) -> String {
        let mut text = String::from("| benchmark | measured | goal | met |\n|---|---|---|---|\n");
        for row in &self.rows {
            let met = if row.met { "yes" } else { "**no**" };
            let _infallible =
                writeln!(text, "| {} | {} | {} | {met} |", row.title, row.measured, row.goal);
        }
        text
    }

    pub fn write(&self) -> Result<()> {
        let method = include_str!("method.md");
        let rates: Vec<String> = self.fdatasync.iter().map(|rate| format!("{rate:.0}")).collect();
        let text = format!(
            "{method}\n## Results\n\nfdatasync of one 4 KiB block, calls per second, measured \
             between the benchmarks: {}.\n\n{}",
            rates.join(", "),
            self.table()
        );
        fs::write(root().join("docs/benchmarks.md"), text)?;
        Ok(())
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
