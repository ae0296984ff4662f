//! How many VMs are given their nodes in a second, and how well they are packed, measured by an example
//! of the `novacron` package.

use anyhow::{Context, Result};
use serde_json::Value;

use super::example;
use super::report::{Report, median};

const NODES: &str = "5000";
const ROUNDS: usize = 3;
const OTHERS: [&str; 3] = ["first-fit", "best-fit", "dot-product"];

pub fn rate(report: &mut Report) -> Result<()> {
    for vms in ["10000", "50000"] {
        let (mut alone, mut stored) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            let figures = example::run("placement", &["rate", NODES, vms])?;
            let figure = |name: &str| figures[name].as_f64().with_context(|| format!("no {name}"));
            alone.push(figure("decisions_per_second")?);
            stored.push(figure("placements_per_second")?);
        }
        let beside = format!("{vms} VMs on {NODES} nodes, median of {ROUNDS}");
        let what = format!("placements of {vms} VMs through the log");
        report.at_least(&what, median(&mut stored), 3_000.0, "/s", &beside);
        let what = format!("placements of {vms} VMs, decided alone");
        report.at_least(&what, median(&mut alone), 100_000.0, "/s", &beside);
    }
    report.calibrate()
}

pub fn quality(report: &mut Report) -> Result<()> {
    let figures = example::run("placement", &["quality"])?;
    let hosts = Comparison::of(&figures, "hosts_in_use", f64::min)?;
    hosts.report(report, "hosts in use at 70 % load, more than", |ours, best| ours / best - 1.0);
    let cpus = Comparison::of(&figures, "cpus_allocated", f64::max)?;
    cpus.report(report, "CPUs allocated at 130 % load, less than", |ours, best| 1.0 - ours / best);
    Ok(())
}

/// One figure, seed by seed.
struct Comparison {
    ours: Vec<f64>,
    /// Of the other rules on the same seed.
    best: Vec<f64>,
    /// Of the other rules by their means.
    best_mean: f64,
}

impl Comparison {
    fn of(figures: &Value, name: &str, better: fn(f64, f64) -> f64) -> Result<Self> {
        let read = |rule: &str| -> Result<Vec<f64>> {
            Ok(serde_json::from_value(figures[rule][name].clone())?)
        };
        let others = OTHERS.iter().map(|rule| read(rule)).collect::<Result<Vec<_>>>()?;
        let best = others.iter().cloned().reduce(|one, other| {
            one.into_iter().zip(other).map(|(one, other)| better(one, other)).collect()
        });
        let best_mean = others.iter().map(|values| mean(values)).reduce(better);
        Ok(Self {
            ours: read("binpack")?,
            best: best.context("no rules")?,
            best_mean: best_mean.context("no rules")?,
        })
    }

    /// `behind`: by what part the first is worse than the second.
    fn report(&self, report: &mut Report, what: &str, behind: fn(f64, f64) -> f64) {
        let ours = mean(&self.ours);
        let beside = format!("{ours:.2} % against {:.2} %", self.best_mean);
        let on_mean = 100.0 * behind(ours, self.best_mean);
        report.at_most(&format!("{what} the best rule, mean"), on_mean, 0.0, "%", &beside);
        let each = self.ours.iter().zip(&self.best).map(|(ours, best)| behind(*ours, *best));
        let worst = 100.0 * each.fold(f64::NEG_INFINITY, f64::max);
        let beside = format!("{} seeds", self.ours.len());
        report.at_most(&format!("{what} the best rule, worst seed"), worst, 0.5, "%", &beside);
    }
}

fn mean(values: &[f64]) -> f64 {
    let count = u32::try_from(values.len()).map_or(f64::NAN, f64::from);
    values.iter().sum::<f64>() / count
}
