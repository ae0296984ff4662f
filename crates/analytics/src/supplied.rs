//! Series that callers supply: their validation, and anomaly detection on them.

use novacron_ml::Sample;
use novacron_ml::anomaly::{Detector, THRESHOLD, WARM_UP};
use novacron_model::monitoring::anomaly::{DetectedAnomaly, Detection, DetectionRequest};
use novacron_model::monitoring::forecast::SuppliedSeries;
use novacron_model::{Error, Result, Time};

const VALUES_MAX: usize = SuppliedSeries::VALUES_MAX;
/// The start of the year 9000, which keeps the times of a forecast valid in RFC 3339.
const SECONDS_MAX: f64 = 221_845_392_000.0;

/// One sample per value, in the given order. A gap has the value NaN.
pub(crate) fn samples(series: &SuppliedSeries) -> Result<Vec<Sample>> {
    let count = series.values.len();
    if !(1..=VALUES_MAX).contains(&count) {
        let message = format!("the series has {count} values; it must have 1 to {VALUES_MAX}");
        return Err(Error::invalid("series.values", message));
    }

    let times = match (&series.times, series.step, series.start) {
        (Some(times), None, None) if times.len() == count => times.clone(),
        (Some(times), None, None) => {
            let message = format!("the series has {count} values but {} times", times.len());
            return Err(Error::invalid("series.times", message));
        }
        (None, Some(step), start) if step.0 > 0 => {
            let start = start.map_or(0.0, |time| time.0 as f64 / 1000.0);
            (0..count).map(|index| start + index as f64 * step.0 as f64).collect()
        }
        _ => {
            let message = "give either times, or a step of at least 1 s with an optional start";
            return Err(Error::invalid("series", message));
        }
    };

    if let Some(index) = times.iter().position(|time| !(0.0..=SECONDS_MAX).contains(time)) {
        let message = format!("the time of value {index} is not between the years 1970 and 9000");
        return Err(Error::invalid("series.times", message).hint("times are Unix seconds"));
    }

    let sample = |(time, value): (f64, &Option<f64>)| {
        Sample::new((time * 1000.0).round() as i64, value.unwrap_or(f64::NAN))
    };
    let samples: Vec<Sample> = times.into_iter().zip(&series.values).map(sample).collect();
    if !samples.iter().any(Sample::is_usable) {
        return Err(crate::rejected(&novacron_ml::Error::Empty).at("series.values"));
    }
    Ok(samples)
}

/// Scores each sample from the earlier samples. Scores and indexes follow the request's order.
pub async fn detect(request: &DetectionRequest) -> Result<Detection> {
    let samples = samples(&request.series)?;
    let resolution = request.resolution.unwrap_or(0.0);
    if !(0.0..=1e30).contains(&resolution) {
        return Err(Error::invalid("resolution", "the resolution must be between 0 and 1e30"));
    }

    crate::compute(move || {
        let mut detector = Detector::new(resolution);
        let mut scores = vec![0.0; samples.len()];
        let mut anomalies = Vec::new();
        let mut by_time: Vec<(usize, Sample)> = samples.into_iter().enumerate().collect();
        by_time.sort_by_key(|(_, sample)| sample.time);

        for (index, sample) in by_time {
            let verdict = detector.observe(sample);
            scores[index] = verdict.map_or(0.0, |verdict| verdict.score);
            let alarm = verdict.filter(|verdict| verdict.score >= THRESHOLD);
            anomalies.extend(alarm.map(|verdict| DetectedAnomaly {
                index,
                time: Time(sample.time),
                value: sample.value,
                lower: verdict.lower,
                upper: verdict.upper,
                score: verdict.score,
                kind: verdict.kind.name().to_owned(),
            }));
        }

        Detection { scores, threshold: THRESHOLD, warm_up: WARM_UP, anomalies }
    })
    .await
}
