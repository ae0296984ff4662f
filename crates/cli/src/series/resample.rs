//! Puts samples on regular steps.

use novacron_model::{Seconds, Time};

use super::{Result, Series, Usage, format_time};

pub fn format_step(step: Seconds) -> String {
    let units = [(86_400, "d"), (3600, "h"), (60, "m")];
    let (length, unit) =
        units.into_iter().find(|(length, _)| step.0.is_multiple_of(*length)).unwrap_or((1, "s"));
    format!("{}{unit}", step.0 / length)
}

/// Averages samples into steps. By default a step is the median time between them.
pub fn regular(
    mut samples: Vec<(Time, Option<f64>)>,
    resolution: Option<Seconds>,
    usage: Usage,
) -> Result<Series> {
    samples.sort_by_key(|(time, _)| *time);
    let (Some(&(start, _)), Some(&(end, _))) = (samples.first(), samples.last()) else {
        return Err("the series is empty".to_owned());
    };

    let own_step = median_step(&samples);
    let step = resolution.unwrap_or(own_step);
    let step_millis = step.0.saturating_mul(1000);
    // A sample that is slightly early still belongs to its own step.
    let tolerance_millis = step.0.min(own_step.0) * 500;
    let position = |time: Time| {
        usize::try_from((time.since(start) + tolerance_millis) / step_millis).unwrap_or(usize::MAX)
    };

    // The number of steps that one value fills. Steps beyond those are gaps.
    let repeats = if usage.holds_values { own_step.0.div_ceil(step.0) } else { 1 };
    let repeats = usize::try_from(repeats).unwrap_or(usize::MAX);
    let length = position(end).saturating_add(repeats);
    if length > usage.steps_max {
        return Err(format!(
            "{} to {} is more than {} steps of {}; use a larger --resolution",
            format_time(start),
            format_time(end),
            usage.steps_max,
            format_step(step)
        ));
    }

    let mut sums = vec![(0.0, 0_u32); length];
    for (time, value) in &samples {
        let (sum, count) = &mut sums[position(*time)];
        *sum += value.unwrap_or(0.0);
        *count += u32::from(value.is_some());
    }

    let mut latest = None;
    let mut values = Vec::with_capacity(length);
    for (index, (sum, count)) in sums.into_iter().enumerate() {
        if count > 0 {
            latest = Some((index, sum / f64::from(count)));
        }
        values.push(match latest {
            Some((measured_at, mean)) if index - measured_at < repeats => Some(mean),
            _ => None,
        });
    }
    Ok(Series { start: Some(start), step, values })
}

fn median_step(sorted: &[(Time, Option<f64>)]) -> Seconds {
    let mut steps: Vec<u64> = sorted.windows(2).map(|pair| pair[1].0.since(pair[0].0)).collect();
    steps.retain(|step| *step > 0);
    steps.sort_unstable();
    Seconds(steps.get(steps.len() / 2).map_or(60, |millis| ((millis + 500) / 1000).max(1)))
}
