//! The stored benchmark results, each with its goal and with the build and machine that gave it.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

pub const PATH: &str = "xtask/src/bench/results.toml";
const HEADER: &str = "\
# Benchmark results. `cargo xtask bench NAME` replaces those that it measures, and `cargo xtask docs`
# generates their tables. results.rs defines the fields; a missing `commit` or `runs` is unknown.
# When you rename or remove a result in the code, delete its entry here.

";

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Results {
    #[serde(rename = "result")]
    pub entries: Vec<Entry>,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    /// The name of the benchmark, and of the table that shows the result.
    pub benchmark: String,
    /// Unique within the benchmark.
    pub title: String,
    pub value: f64,
    pub unit: String,
    /// The figures behind the value. Those of a ratio come first, up to a semicolon.
    pub details: String,
    /// A condition of this measurement only, written by hand. The next measurement removes it.
    pub note: Option<String>,
    pub runs: Option<usize>,
    pub goal: Option<Goal>,
    pub measured: Provenance,
}

/// A bound in the unit of the value.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    AtMost(f64),
    AtLeast(f64),
}

/// The build and the machine that gave a result.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Provenance {
    /// The measured commit, with `-dirty` if the checkout had changes.
    pub commit: Option<String>,
    pub profile: Profile,
    pub machine: String,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Profile {
    Release,
    Debug,
    /// The benchmark runs no build of ours.
    Unused,
    Unknown,
}

impl Results {
    pub fn load(root: &Path) -> Result<Self> {
        let text = fs::read_to_string(root.join(PATH)).context(PATH)?;
        toml::from_str(&text).context(PATH)
    }

    pub fn save(&self, root: &Path) -> Result<()> {
        let text = HEADER.to_owned() + &toml::to_string(self)?;
        fs::write(root.join(PATH), text).context(PATH)
    }

    /// Replaces the entries that were measured again, and appends new ones. The rest stays,
    /// because a benchmark skips the parts whose tools are missing.
    pub fn update(&mut self, measured: Vec<Entry>) {
        for entry in measured {
            match self.position(&entry.benchmark, &entry.title) {
                Some(index) => self.entries[index] = entry,
                None => self.entries.push(entry),
            }
        }
    }

    pub fn find(&self, benchmark: &str, title: &str) -> Result<&Entry> {
        let entry = self.position(benchmark, title).map(|index| &self.entries[index]);
        entry.with_context(|| format!("{PATH} has no result \"{title}\" of \"{benchmark}\""))
    }

    fn position(&self, benchmark: &str, title: &str) -> Option<usize> {
        self.entries.iter().position(|entry| entry.benchmark == benchmark && entry.title == title)
    }
}

impl Entry {
    /// The value with its unit.
    pub fn quantity(&self) -> String {
        format_quantity(self.value, &self.unit)
    }

    /// The goal, marked if the value misses it.
    pub fn verdict(&self) -> String {
        let (sign, bound, is_met) = match self.goal {
            Some(Goal::AtMost(bound)) => ("≤", bound, self.value <= bound),
            Some(Goal::AtLeast(bound)) => ("≥", bound, self.value >= bound),
            None => return "none".to_owned(),
        };
        let mark = if is_met { "" } else { ", **missed**" };
        format!("{sign} {}{mark}", format_quantity(bound, &self.unit))
    }
}

/// Rounds to two decimals below 10, to one below 100, and to none from there on.
fn format_quantity(value: f64, unit: &str) -> String {
    let scale = match value.abs() {
        100.0.. => 1.0,
        10.0.. => 10.0,
        _ => 100.0,
    };
    let rounded = (value * scale).round() / scale;
    let space = if unit.is_empty() || unit.starts_with('/') { "" } else { " " };
    format!("{rounded}{space}{unit}")
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::bench::report::Report;

    /// A result of the benchmark `create` with a goal of at most 1.1 ×.
    pub fn entry(title: &str, value: f64) -> Entry {
        let provenance = Provenance {
            commit: Some("0123abcd".to_owned()),
            profile: Profile::Release,
            machine: "2 cores".to_owned(),
        };
        let mut report = Report::new("create", provenance);
        report.with_runs(9).at_most(title, value, 1.1, "×", "details");
        report.into_entries().remove(0)
    }

    #[test]
    fn a_run_replaces_only_the_results_that_it_measured() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join(PATH).parent().unwrap()).unwrap();
        let noted = Entry { note: Some("Beside other load.".to_owned()), ..entry("a", 1.0) };
        let other = Entry { benchmark: "clone".to_owned(), runs: None, ..entry("a", 2.0) };
        let mut results = Results { entries: vec![other.clone(), noted, entry("b", 3.0)] };
        results.update(vec![entry("c", 4.0), entry("a", 5.0)]);
        results.save(root.path()).unwrap();
        let stored = Results::load(root.path()).unwrap().entries;
        assert_eq!(stored, [other, entry("a", 5.0), entry("b", 3.0), entry("c", 4.0)]);
    }

    #[test]
    fn a_goal_is_judged_before_the_value_is_rounded() {
        assert_eq!(entry("a", 1.1).verdict(), "≤ 1.1 ×");
        assert_eq!(entry("a", 1.104).quantity(), "1.1 ×");
        assert_eq!(entry("a", 1.104).verdict(), "≤ 1.1 ×, **missed**");
        assert_eq!(entry("a", f64::NAN).verdict(), "≤ 1.1 ×, **missed**");
    }
}
