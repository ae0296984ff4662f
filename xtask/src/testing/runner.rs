//! Runs phases until one fails, and summarizes their times, skips and failures.

use std::time::Instant;

use anyhow::{Result, bail};

use super::phases::Phase;
use super::shell::Shell;
use crate::data;

/// What a skipped phase means for the run. The phases after it run in both cases.
#[derive(Clone, Copy, PartialEq)]
pub enum SkipPolicy {
    Report,
    Fail,
}

pub struct Runner {
    shell: Shell,
    skip_policy: SkipPolicy,
    started_at: Instant,
    records: Vec<PhaseRecord>,
}

struct PhaseRecord {
    name: &'static str,
    seconds: u64,
    has_failed: bool,
    skip_reasons: Vec<String>,
}

impl Runner {
    pub fn new(shell: Shell, skip_policy: SkipPolicy) -> Self {
        Self { shell, skip_policy, started_at: Instant::now(), records: Vec::new() }
    }

    pub fn run(
        &mut self,
        name: &'static str,
        phase: impl FnOnce(&mut Shell) -> Result<()>,
    ) -> Result<()> {
        println!("\n== {name}");
        let started_at = Instant::now();
        let result = phase(&mut self.shell);
        self.records.push(PhaseRecord {
            name,
            seconds: started_at.elapsed().as_secs(),
            has_failed: result.is_err(),
            skip_reasons: self.shell.take_skip_reasons(),
        });
        result
    }

    /// A phase that several areas share runs only once.
    pub fn run_all<'a>(&mut self, phases: impl IntoIterator<Item = &'a Phase>) -> Result<()> {
        for phase in phases {
            if self.records.iter().any(|record| record.name == phase.name) {
                continue;
            }
            self.run(phase.name, |shell| match phase.data_set {
                Some(set) if !shell.has_data_set(set) => {
                    shell.skip(data::missing_set_message(set));
                    Ok(())
                }
                _ => (phase.run)(shell),
            })?;
        }
        Ok(())
    }

    /// Prints the summary. Fails if `result` of the phases is an error, or a skip is not allowed.
    pub fn finish(&self, result: Result<()>) -> Result<()> {
        let result = result.and_then(|()| self.check_skips());
        println!("\n{}", self.summary(result.is_err()));
        result
    }

    fn skipped_phases(&self) -> Vec<&str> {
        let skipped = self.records.iter().filter(|record| !record.skip_reasons.is_empty());
        skipped.map(|record| record.name).collect()
    }

    fn check_skips(&self) -> Result<()> {
        let skipped = self.skipped_phases();
        if self.skip_policy == SkipPolicy::Fail && !skipped.is_empty() {
            bail!("no phase may be skipped in CI, but these were: {}", skipped.join(", "));
        }
        Ok(())
    }

    fn summary(&self, has_failed: bool) -> String {
        let mut lines = Vec::new();
        for record in &self.records {
            let skips = record.skip_reasons.iter().map(|reason| format!("SKIPPED: {reason}"));
            lines.push(summary_line(record.name, record.seconds, record.has_failed, skips));
        }
        let skipped = self.skipped_phases().len();
        let skips = (skipped > 0).then(|| format!("{skipped} SKIPPED"));
        lines.push(summary_line("total", self.started_at.elapsed().as_secs(), has_failed, skips));
        lines.join("\n")
    }
}

fn summary_line(
    name: &str,
    seconds: u64,
    has_failed: bool,
    skips: impl IntoIterator<Item = String>,
) -> String {
    let mut parts = vec![format!("{name:<28} {seconds:>5} s")];
    parts.extend(skips);
    parts.extend(has_failed.then(|| "FAILED".to_owned()));
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSES: Phase = Phase::new("passes", |shell| shell.run(&["true"]));
    const FAILS: Phase = Phase::new("fails", |shell| shell.run(&["false"]));
    const LACKS_DATA: Phase = FAILS.with_data_set("promql");
    const SKIPS_A_PART: Phase = Phase::new("script", |shell| {
        shell.run_with_skip_log(&["sh", "-c", r#"echo lint needs a tool >> "$NOVACRON_SKIP_LOG""#])
    });

    /// Whether the run passes, and the lines of its summary without the times.
    fn run(skip_policy: SkipPolicy, phases: &[Phase]) -> (bool, Vec<String>) {
        let mut runner = Runner::new(Shell::default(), skip_policy);
        let result = runner.run_all(phases);
        let has_passed = runner.finish(result).is_ok();
        let without_time = |line: &str| format!("{}{}", line[..28].trim_end(), &line[36..]);
        (has_passed, runner.summary(!has_passed).lines().map(without_time).collect())
    }

    #[test]
    fn a_failure_ends_the_run() {
        let (has_passed, summary) = run(SkipPolicy::Report, &[FAILS, PASSES]);
        assert!(!has_passed);
        assert_eq!(summary, ["fails, FAILED", "total, FAILED"]);
    }

    #[test]
    fn a_shared_phase_runs_once() {
        let (has_passed, summary) = run(SkipPolicy::Fail, &[PASSES, PASSES]);
        assert!(has_passed);
        assert_eq!(summary, ["passes", "total"]);
    }

    #[test]
    fn skips_are_summarized_with_their_reasons() {
        let (has_passed, summary) = run(SkipPolicy::Report, &[LACKS_DATA, SKIPS_A_PART]);
        assert!(has_passed);
        assert_eq!(summary[0], format!("fails, SKIPPED: {}", data::missing_set_message("promql")));
        assert_eq!(summary[1..], ["script, SKIPPED: lint needs a tool", "total, 2 SKIPPED"]);
    }

    #[test]
    fn a_forbidden_skip_fails_the_run_after_its_last_phase() {
        let (has_passed, summary) = run(SkipPolicy::Fail, &[LACKS_DATA, PASSES]);
        assert!(!has_passed);
        assert_eq!(summary[1..], ["passes", "total, 1 SKIPPED, FAILED"]);
    }
}
