//! Scheduler throughput and packing quality, measured by the program `placement`.

use anyhow::{Context, Result};
use serde_json::Value;

use super::program;
use super::report::{Report, median};

const NODES: &str = "5000";
const ROUNDS: usize = 5;
const BASELINES: [&str; 3] = ["first-fit", "best-fit", "dot-product"];

pub fn rate(report: &mut Report) -> Result<()> {
    for vms in ["10000", "50000"] {
        let (mut alone, mut stored) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            let results = program::run("placement", &["rate", NODES, vms])?;
            let result = |name: &str| results[name].as_f64().with_context(|| format!("no {name}"));
            alone.push(result("decisions_per_second")?);
            stored.push(result("placements_per_second")?);
        }
        let details = format!("{vms} VMs on {NODES} nodes, median of {ROUNDS}");
        let title = format!("placements of {vms} VMs through the log");
        report.with_runs(ROUNDS).at_least(&title, median(&mut stored), 3_000.0, "/s", &details);
        let title = format!("placements of {vms} VMs, scheduler only");
        report.with_runs(ROUNDS).at_least(&title, median(&mut alone), 100_000.0, "/s", &details);
    }
    Ok(())
}

pub fn quality(report: &mut Report) -> Result<()> {
    let results = program::run("placement", &["quality"])?;
    let hosts = Comparison::of(&results, "hosts_in_use", f64::min)?;
    hosts.report(report, "hosts in use at 70 % load, more than", |novacron, best| {
        novacron / best - 1.0
    });
    let cpus = Comparison::of(&results, "cpus_allocated", f64::max)?;
    cpus.report(report, "CPUs allocated at 130 % load, less than", |novacron, best| {
        1.0 - novacron / best
    });
    Ok(())
}

/// One measurement for each seed.
struct Comparison {
    novacron: Vec<f64>,
    /// The best baseline result for each seed.
    best: Vec<f64>,
    /// The best mean among the baselines.
    best_mean: f64,
}

impl Comparison {
    fn of(results: &Value, name: &str, better: fn(f64, f64) -> f64) -> Result<Self> {
        let read = |rule: &str| -> Result<Vec<f64>> {
            Ok(serde_json::from_value(results[rule][name].clone())?)
        };
        let others = BASELINES.iter().map(|rule| read(rule)).collect::<Result<Vec<_>>>()?;
        let best = others.iter().cloned().reduce(|one, other| {
            one.into_iter().zip(other).map(|(one, other)| better(one, other)).collect()
        });
        let best_mean = others.iter().map(|values| mean(values)).reduce(better);
        Ok(Self {
            novacron: read("binpack")?,
            best: best.context("no rules")?,
            best_mean: best_mean.context("no rules")?,
        })
    }

    /// `deficit` returns the fraction by which its first argument is worse than its second.
    fn report(&self, report: &mut Report, title: &str, deficit: fn(f64, f64) -> f64) {
        let seeds = self.novacron.len();
        let novacron = mean(&self.novacron);
        let details = format!("{novacron:.2} % against {:.2} %", self.best_mean);
        let on_mean = 100.0 * deficit(novacron, self.best_mean);
        report.with_runs(seeds).at_most(
            &format!("{title} the best rule, mean"),
            on_mean,
            0.0,
            "%",
            &details,
        );
        let per_seed =
            self.novacron.iter().zip(&self.best).map(|(novacron, best)| deficit(*novacron, *best));
        let worst = 100.0 * per_seed.fold(f64::NEG_INFINITY, f64::max);
        let details = format!("{seeds} seeds");
        report.with_runs(seeds).at_most(
            &format!("{title} the best rule, worst seed"),
            worst,
            0.5,
            "%",
            &details,
        );
    }
}

fn mean(values: &[f64]) -> f64 {
    let count = u32::try_from(values.len()).map_or(f64::NAN, f64::from);
    values.iter().sum::<f64>() / count
}
