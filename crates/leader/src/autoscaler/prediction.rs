//! Forecasts the load of a group's targets. The load is also published as a series, from which a
//! new leader restores the history.

use std::collections::BTreeMap;
use std::time::Duration;

use novacron_base::task::spawn_blocking;
use novacron_control::autoscaling::evaluation::Predictions;
use novacron_control::autoscaling::signals::{Readings, Signal};
use novacron_ml::Sample;
use novacron_ml::demand::DemandPredictor;
use novacron_model::autoscaling::policy::PredictiveMode;
use novacron_model::monitoring::collect::Scrape;
use novacron_model::monitoring::query::{MetricsQuery, Query};
use novacron_model::{Object, ScalingGroup, Seconds, Time};
use tracing::debug;

use super::{QUERY_TIMEOUT, project_of};

const LOAD: &str = "novacron_scaling_group_load";
const FORECAST: &str = "novacron_scaling_group_forecast_load";
/// The start-up time until one has been measured.
const STARTUP_DEFAULT: Seconds = Seconds(60);

#[derive(Default)]
pub(super) struct Forecasts {
    /// The interval and the season that the predictors were built for.
    settings: Option<(Seconds, Option<Seconds>)>,
    predictors: BTreeMap<Signal, DemandPredictor>,
}

impl Forecasts {
    /// Feeds the readings to a predictor for each signal (metric or query) that the group's policy
    /// targets. Returns the peak load that each predicts for the time that a new member (a VM of
    /// the group) would need to start serving. Records the loads and the peaks in `series`.
    pub async fn update(
        &mut self,
        metrics: &dyn MetricsQuery,
        group: &Object<ScalingGroup>,
        readings: &Readings,
        now: Time,
        series: &mut Scrape,
    ) -> Predictions {
        let policy = &group.spec.policy;
        let settings = Some((policy.interval, policy.season));

        // The loop below puts back only the predictors that are still in use. Each is built for one
        // evaluation interval and season (the load's period), so a change of either discards all.
        let mut old_predictors = std::mem::take(&mut self.predictors);
        if self.settings != settings {
            self.settings = settings;
            old_predictors.clear();
        }

        // The forecast must cover a member's start-up, the time until the next evaluation, and the
        // lag of the metrics: an average over a window lags by half of that window.
        let startup = group.status.fleet.startup.unwrap_or(STARTUP_DEFAULT);
        let horizon = millis(startup) + millis(policy.interval) + millis(policy.window) / 2;

        let mut predictions = Predictions::new();
        let mut seen = Vec::new();
        for (position, target) in policy.targets.iter().enumerate() {
            let signal = Signal::new(target.metric, target.query.as_deref());
            // Targets with the same signal share a predictor, which must get each sample only once.
            if seen.contains(&signal) {
                continue;
            }
            seen.push(signal.clone());

            // Different queries can have the same metric name, so the target's position keeps their
            // series apart.
            let metric = target.metric.as_str();
            let name = if target.metric.is_query() {
                format!("{metric}{position}")
            } else {
                metric.to_owned()
            };
            let labels = [
                ("project", project_of(group)),
                ("scaling_group", group.name()),
                ("metric", &*name),
            ];

            // The load is the total of the group. Members that have not reported yet are assumed to
            // carry the average.
            let serving = f64::from(group.status.serving.max(1));
            let load = readings.get(&signal).map(|reading| reading.average * serving);
            if let Some(load) = load {
                series.record(LOAD, &labels, load);
            }

            if policy.predictive == PredictiveMode::Off {
                continue;
            }
            let predictor = match old_predictors.remove(&signal) {
                Some(predictor) => Some(predictor),
                None => restore_predictor(metrics, group, &name, now).await,
            };
            // If the history cannot be read, the next evaluation tries again.
            let Some(mut predictor) = predictor else { continue };

            // The predictor ignores NaN, and predicts nothing for it.
            let sample = Sample::new(now.0, load.unwrap_or(f64::NAN));
            let observed = spawn_blocking(move || (predictor.observe(sample, horizon), predictor));
            // A predictor that panics is lost, and the next evaluation restores it from the
            // history.
            let Ok((peak, predictor)) = observed.await else { continue };

            if let Some(peak) = peak {
                series.record(FORECAST, &labels, peak);
                predictions.insert(signal.clone(), peak);
            }
            self.predictors.insert(signal, predictor);
        }
        predictions
    }
}

/// Builds a predictor from the load that was published for the group earlier, possibly by another
/// leader. Returns `None` if the query fails, so that the caller tries again later instead of
/// keeping a predictor without history.
async fn restore_predictor(
    metrics: &dyn MetricsQuery,
    group: &Object<ScalingGroup>,
    metric: &str,
    now: Time,
) -> Option<DemandPredictor> {
    let policy = &group.spec.policy;
    let mut predictor = DemandPredictor::new(millis(policy.interval), policy.season.map(millis));
    let (step, history_ms) = predictor.history_needed();

    // `max` merges the series that different leaders have published into one.
    let selector = format!("{LOAD}{{scaling_group=\"{}\",metric=\"{metric}\"}}", group.name());
    let expression = format!("max(avg_over_time({selector}[{step}ms]))");
    let resolution = Duration::from_millis(step.unsigned_abs());
    let mut query = Query::range(expression, Time((now.0 - history_ms).max(0)), now, resolution)
        .in_project(project_of(group));
    query.timeout = Some(QUERY_TIMEOUT);

    let result = metrics.query(query).await;
    let result =
        result.inspect_err(|error| debug!(%error, "cannot read a group's past load")).ok()?;

    // A point is the average of the step that ends at its time, so it belongs in that step's
    // middle.
    for point in result.series.iter().flat_map(|series| &series.points) {
        predictor.remember(Sample::new(point.time.0 - step / 2, point.value));
    }
    Some(predictor)
}

fn millis(seconds: Seconds) -> i64 {
    Time(0).plus(seconds).0
}
