//! Trains each model on this cluster's data, and compares its error with that of its baseline.
//!
//! Only the migration model keeps parameters. The others are fitted again whenever they are used,
//! so their training only measures them.

use novacron_ml::anomaly::{Detector, WARM_UP};
use novacron_ml::forecast::{Model, Options, forecast};
use novacron_ml::{DAY, MINUTE, Sample, correction};
use novacron_model::monitoring::anomaly::ResourceMetric;
use novacron_model::monitoring::forecast::HeldOutError;
use novacron_model::monitoring::learned_model::{
    ANOMALY, CAPACITY, DurationCorrection, HEAT, LOAD, MigrationSample, Training,
};
use novacron_model::monitoring::query::MetricsQuery;
use novacron_model::{Error, Node, Result, Time};
use novacron_store::{Snapshot, object};

use crate::queries::{self, History, Range, Subject};
use crate::{capacity, usage};

/// A larger cluster is measured on this many of its VMs.
const VMS_MAX: usize = 200;
const STEP: i64 = 5 * MINUTE;

/// The held-out errors for one series, and whether the model is used for it.
struct Score {
    error: f64,
    baseline_error: f64,
    uses_model: bool,
}

/// Trains the model `name`, other than the migration model. The result's version is 0.
pub async fn train(
    metrics: &dyn MetricsQuery,
    state: &Snapshot,
    name: &str,
    now: Time,
) -> Result<Training> {
    match name {
        LOAD => {
            let measure = "mean absolute error of CPU use up to a day ahead";
            let texts = [measure, "naive or seasonal-naive"];
            on_cpu_use(metrics, state, now, score_forecast, texts).await
        }
        ANOMALY => {
            let texts = ["mean absolute error of the expected CPU use", "moving average"];
            on_cpu_use(metrics, state, now, score_expectation, texts).await
        }
        HEAT => crate::tiering::train(metrics, state, now).await,
        CAPACITY => on_capacity(metrics, state, now).await,
        _ => Err(Error::unsupported(format!("this version cannot train model \"{name}\""))),
    }
}

fn summarize(window: [Time; 2], inputs: usize, scores: &[Score], texts: [&str; 2]) -> Training {
    let mean = |of: fn(&Score) -> f64| scores.iter().map(of).sum::<f64>() / scores.len() as f64;
    Training {
        version: 0,
        from: window[0],
        to: window[1],
        inputs,
        inputs_using_model: scores.iter().filter(|score| score.uses_model).count(),
        measure: texts[0].to_owned(),
        held_out: (!scores.is_empty()).then(|| HeldOutError {
            error: mean(|score| score.error),
            baseline: texts[1].to_owned(),
            baseline_error: mean(|score| score.baseline_error),
        }),
        correction: None,
    }
}

async fn on_cpu_use(
    metrics: &dyn MetricsQuery,
    state: &Snapshot,
    now: Time,
    assess: fn(&[Sample]) -> Option<Score>,
    texts: [&str; 2],
) -> Result<Training> {
    let vms = usage::running_vms(state);
    let stride = vms.len().div_ceil(VMS_MAX).max(1);
    let vms: Vec<_> = vms.into_iter().step_by(stride).collect();

    let range = Range::ending(now.0, STEP, 30 * DAY / STEP);
    let mut scores = Vec::new();
    let mut from = now.0;
    for batch in queries::batches(&vms) {
        let matchers = queries::matchers_for(batch);
        let window = queries::rate_window(STEP);
        let expression = queries::expression(Subject::Vm, ResourceMetric::Cpu, &matchers, window);
        let history = History::read(metrics, &expression, range, 2 * batch.len()).await?;
        for vm in batch {
            let samples = history.of_vm(vm);
            from = samples.first().map_or(from, |first| from.min(first.time));
            scores.extend(crate::compute(move || assess(&samples)).await?);
        }
    }

    Ok(summarize([Time(from), now], vms.len(), &scores, texts))
}

fn score_forecast(samples: &[Sample]) -> Option<Score> {
    let result = forecast(samples, &Options::new(STEP, (DAY / STEP) as usize)).ok()?;
    let backtest = result.backtest?;
    let uses_model = result.model == Model::Ensemble;
    Some(Score { error: backtest.error, baseline_error: backtest.baseline_error, uses_model })
}

/// Each expected value depends only on earlier samples. Without a useful season, the detector
/// expects the moving average.
fn score_expectation(samples: &[Sample]) -> Option<Score> {
    let scored = samples.len().checked_sub(WARM_UP).filter(|count| *count > 0)? as f64;
    let mut detector = Detector::default();
    let mut average = samples[0].value;
    let mut error = 0.0;
    let mut baseline_error = 0.0;
    for (index, sample) in samples.iter().enumerate() {
        let expected = detector.observe(*sample)?.expected;
        if index >= WARM_UP {
            error += (sample.value - expected).abs() / scored;
            baseline_error += (sample.value - average).abs() / scored;
        }
        average += (sample.value - average) / (index + 1).min(32) as f64;
    }

    Some(Score { error, baseline_error, uses_model: detector.uses_season() })
}

async fn on_capacity(metrics: &dyn MetricsQuery, state: &Snapshot, now: Time) -> Result<Training> {
    let window = capacity::DEFAULT_WINDOW;
    let plan = capacity::plan(metrics, state, window, now).await?;
    let scores = plan.items.iter().filter_map(|item| {
        let HeldOutError { error, baseline_error, .. } = item.backtest.as_ref()?;
        let uses_model = error <= baseline_error;
        Some(Score {
            error: error / item.limit,
            baseline_error: baseline_error / item.limit,
            uses_model,
        })
    });

    let founded = object::list::<Node>(state, None).iter().map(|node| node.meta.created).min();
    let from = Time(now.0 - window.0 as i64 * 1000).max(founded.unwrap_or(now));
    let texts = ["mean absolute error of the used share of capacity", "no growth"];
    Ok(summarize([from, now], plan.items.len(), &scores.collect::<Vec<_>>(), texts))
}

/// Learns the correction of the predicted duration. It is kept only if it beats the formula.
pub fn train_migration(samples: &[MigrationSample], now: Time) -> Training {
    let cases: Vec<_> = samples
        .iter()
        .map(|sample| (sample.formula_ms as f64, sample.measured_ms as f64))
        .collect();
    let learned = correction::learn(&cases);
    let in_use = learned
        .filter(|learned| learned.error < learned.baseline_error)
        .map(|learned| learned.correction);

    Training {
        version: 0,
        from: samples.first().map_or(now, |sample| sample.time),
        to: samples.last().map_or(now, |sample| sample.time),
        inputs: samples.len(),
        inputs_using_model: in_use.map_or(0, |_| samples.len()),
        measure: "median relative error of the duration".to_owned(),
        held_out: learned.map(|learned| HeldOutError {
            error: learned.error,
            baseline: "formula".to_owned(),
            baseline_error: learned.baseline_error,
        }),
        correction: in_use.map(|correction| DurationCorrection {
            up_to_ms: correction.up_to as u64,
            overhead_ms: correction.offset.round() as u64,
            factor: (correction.factor * 1000.0).round() as u64,
        }),
    }
}
