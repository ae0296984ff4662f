//! Forecasts of a stored or supplied series.

use novacron_ml::forecast::{self as model, HORIZON_MAX, Options, Seasons};
use novacron_ml::{DAY, HOUR, MINUTE, Sample};
use novacron_model::monitoring::anomaly::ResourceMetric;
use novacron_model::monitoring::forecast::{
    Forecast, ForecastPoint, ForecastRequest, HeldOutError, ObservedPoint, Unit,
};
use novacron_model::monitoring::query::{MetricsQuery, Projects};
use novacron_model::tenancy::project;
use novacron_model::{Code, Error, Result, Seconds, Time};

use crate::queries::{self, Range, Subject};
use crate::{compute, millis, rejected, supplied};

/// The history of a stored series: 30 days at the default step of a one-day forecast.
const HISTORY_STEPS: i64 = 8640;
const DEFAULT_HORIZON: Seconds = Seconds(86_400);

/// The series of a request.
struct Input {
    samples: Vec<Sample>,
    step: i64,
    unit: Unit,
    warnings: Vec<String>,
}

/// Forecasts from the series that `projects` allows.
pub async fn forecast(
    metrics: &dyn MetricsQuery,
    projects: Projects,
    request: &ForecastRequest,
    now: Time,
) -> Result<Forecast> {
    check_source(request)?;
    let horizon = millis("horizon", request.horizon.unwrap_or(DEFAULT_HORIZON))?;
    let step = request.step.map(|step| millis("step", step)).transpose()?;
    let seasons = match request.season {
        None => Seasons::Auto,
        Some(Seconds(0)) => Seasons::None,
        Some(length) => Seasons::Fixed(millis("season", length)?),
    };

    let Input { mut samples, step, unit, mut warnings } = if let Some(series) = &request.series {
        let samples = supplied::samples(series)?;
        let typical = novacron_ml::typical_step(&samples).unwrap_or(MINUTE);
        // The default step is in whole seconds, and long enough for the limit of the horizon.
        let finest = horizon / HORIZON_MAX as i64 + 999;
        let step = step.unwrap_or((typical + 500).max(finest).max(1000) / 1000 * 1000);
        Input { samples, step, unit: Unit::Number, warnings: Vec::new() }
    } else {
        read(metrics, projects, request, [horizon, step.unwrap_or(default_step(horizon))], now)
            .await?
    };

    samples.retain(Sample::is_usable);
    samples.sort_by_key(|sample| sample.time);
    // The model must not see samples after the origin. They only supply the actual values.
    let origin = request.at.map_or(i64::MAX, |at| at.0);
    let future = samples.split_off(samples.partition_point(|sample| sample.time <= origin));
    let (Some(first), Some(last)) = (samples.first().copied(), samples.last().copied()) else {
        return Err(Error::invalid("at", "the series has no sample at or before that time"));
    };

    if request.series.is_none() && origin.min(now.0) - last.time > 2 * step {
        warnings.push(format!("the series ends at {}; the forecast starts there", Time(last.time)));
    }

    let recent = samples
        .iter()
        .filter(|sample| request.series.is_none() && last.time - sample.time <= 2 * horizon);
    let history = recent
        .map(|sample| ObservedPoint { time: Time(sample.time), value: sample.value })
        .collect();

    let steps = ((horizon + step - 1) / step) as usize;
    let options = Options { step, horizon: steps, seasons, level: request.level.unwrap_or(0.9) };
    let result = compute(move || model::forecast(&samples, &options)).await?;
    let result = result.map_err(|error| rejected(&error))?;

    let is_short = horizon * 5 > last.time - first.time;
    let warning = if result.backtest.is_none() {
        Some(NO_BACKTEST)
    } else {
        is_short.then_some(SHORT_HISTORY)
    };
    warnings.extend(warning.map(str::to_owned));

    Ok(Forecast {
        unit,
        step: Seconds(step as u64 / 1000),
        level: options.level,
        model: result.model.name().to_owned(),
        seasons: result.seasons.iter().map(|length| Seconds(*length as u64 / 1000)).collect(),
        trained_from: Time(first.time),
        trained_to: Time(last.time),
        backtest: result.backtest.map(held_out_error),
        history,
        points: result.points.iter().map(|point| with_actual(*point, &future, step)).collect(),
        warnings,
    })
}

const NO_BACKTEST: &str =
    "the history has too few steps: this is only its last value, and the interval is unreliable";
const SHORT_HISTORY: &str =
    "the history is shorter than five horizons, so the later points are not backtested";

fn held_out_error(backtest: model::Backtest) -> HeldOutError {
    let baseline = backtest.baseline.name().to_owned();
    HeldOutError { error: backtest.error, baseline, baseline_error: backtest.baseline_error }
}

fn check_source(request: &ForecastRequest) -> Result<()> {
    let has_subject = [request.vm.is_some(), request.node.is_some()];
    let others = [request.query.is_some(), request.series.is_some()];
    if has_subject.iter().chain(&others).filter(|given| **given).count() != 1 {
        return Err(Error::new(Code::Invalid, "give exactly one of vm, node, query and series"));
    }
    if request.metric.is_some() && others.contains(&true) {
        return Err(Error::invalid("metric", "a metric applies only to a VM or a node"));
    }
    Ok(())
}

/// The finest step that divides a day and gives at most 288 points.
fn default_step(horizon: i64) -> i64 {
    let steps = [1000, 5000, 15_000, MINUTE, 5 * MINUTE, 15 * MINUTE, HOUR, 6 * HOUR];
    steps.into_iter().find(|step| step * 288 >= horizon).unwrap_or(DAY)
}

/// Reads the history, and for a forecast from the past also what followed.
async fn read(
    metrics: &dyn MetricsQuery,
    projects: Projects,
    request: &ForecastRequest,
    [horizon, step]: [i64; 2],
    now: Time,
) -> Result<Input> {
    let origin = request.at.unwrap_or(now);
    if !(0..=now.0).contains(&origin.0) {
        return Err(Error::invalid("at", "the time must be in the past, and not before 1970"));
    }

    let (expression, unit) = expression_for(request, step);
    let past = Range::ending(origin.0, step, HISTORY_STEPS.min(366 * DAY / step));
    let steps = (horizon + step - 1) / step;
    let end = now.0.min(origin.0 + steps.min(HORIZON_MAX as i64) * step);

    let mut input = Input { samples: Vec::new(), step, unit, warnings: Vec::new() };
    for range in [past, Range { start: origin.0 + step, end, step }] {
        if range.start > range.end {
            continue;
        }

        let result = metrics.query(range.query(&expression).in_projects(projects.clone())).await?;
        if result.series.len() > 1 {
            let message = format!("the query returns {} series, not one", result.series.len());
            return Err(Error::invalid("query", message).hint("select one, or use sum() or max()"));
        }

        input.samples.extend(result.series.iter().flat_map(queries::samples_of));
        input.warnings.extend(result.warnings);
    }
    input.warnings.dedup();

    if input.samples.is_empty() {
        let error = Error::new(Code::Invalid, "no samples of this series are stored");
        return Err(error
            .hint("a VM has metrics only while it runs; `novacron top` shows the running ones"));
    }
    Ok(input)
}

fn expression_for(request: &ForecastRequest, step: i64) -> (String, Unit) {
    let metric = request.metric.unwrap_or(ResourceMetric::Cpu);
    let project = request.project.as_deref().unwrap_or(project::DEFAULT);
    let (subject, matchers) = match (&request.vm, &request.node) {
        (Some(vm), _) => (Subject::Vm, format!("project={project:?},vm=\"{vm}\"")),
        (None, Some(node)) => (Subject::Node, format!("node=\"{node}\"")),
        (None, None) => return (request.query.clone().unwrap_or_default(), Unit::Number),
    };
    (queries::expression(subject, metric, &matchers, queries::rate_window(step)), metric.unit())
}

/// Adds the mean of the later samples within half a step of the point.
fn with_actual(point: model::Point, future: &[Sample], step: i64) -> ForecastPoint {
    let [from, to] = [point.time - step / 2, point.time + step / 2]
        .map(|time| future.partition_point(|sample| sample.time <= time));
    let sum: f64 = future[from..to].iter().map(|sample| sample.value).sum();
    let actual = (to > from).then(|| sum / (to - from) as f64);
    let model::Point { time, value, lower, upper } = point;
    ForecastPoint { time: Time(time), value, lower, upper, actual }
}
