//! Functions that reduce a window of samples to one value.

use promql_parser::parser::Call;

use super::evaluator::Evaluator;
use super::grid::{Column, Grid};
use super::{ValueType, statistics, syntax};
use crate::{Aggregate, Error, Result, Sample, cast};

/// On downsampled data, these functions widen a range that holds too few points. Their results do
/// not grow with the range.
const WIDENED: [&str; 7] =
    ["rate", "irate", "deriv", "avg_over_time", "min_over_time", "max_over_time", "last_over_time"];

/// The samples of one series in `(start, end]`. There is at least one.
pub struct Window<'a> {
    samples: &'a [Sample],
    /// The values of `samples`.
    values: &'a [f64],
    /// Whether any value of the series is less than the one before it.
    has_resets: bool,
    start: i64,
    end: i64,
    /// The evaluation time, without `offset` and `@`.
    time: i64,
    /// The function's scalar arguments.
    arguments: [f64; 2],
}

pub type RangeFunction = fn(&Window<'_>) -> Option<f64>;

/// The function of a range vector that has this name.
pub fn find(name: &str) -> Option<RangeFunction> {
    Some(match name {
        "rate" => |window| window.extrapolated(true, cast::seconds(window.end - window.start)),
        "increase" => |window| window.extrapolated(true, 1.0),
        "delta" => |window| window.extrapolated(false, 1.0),
        "irate" => |window| {
            let [earlier, later] = window.samples.last_chunk()?;
            let base = if later.value < earlier.value { 0.0 } else { earlier.value };
            Some((later.value - base) / cast::seconds(later.time - earlier.time))
        },
        "idelta" => |window| window.values.last_chunk().map(|[earlier, later]| later - earlier),
        "deriv" => |window| Some(window.regression(window.samples[0].time)?.0),
        "predict_linear" => |window| {
            window.regression(window.time).map(|(slope, now)| slope * window.arguments[0] + now)
        },
        "resets" => |window| Some(window.count_pairs(|earlier, later| later < earlier)),
        "changes" => {
            |window| Some(window.count_pairs(|one, next| statistics::compare(one, next).is_ne()))
        }
        "avg_over_time" => |window| Some(statistics::mean(window.values)),
        "sum_over_time" => |window| Some(statistics::sum(window.values)),
        "count_over_time" => |window| Some(statistics::count(window.values)),
        "min_over_time" => |window| Some(statistics::min(window.values)),
        "max_over_time" => |window| Some(statistics::max(window.values)),
        "stddev_over_time" => |window| Some(statistics::deviation(window.values)),
        "stdvar_over_time" => |window| Some(statistics::variance(window.values)),
        "quantile_over_time" => {
            |window| Some(statistics::quantile(window.arguments[0], &mut window.values.to_vec()))
        }
        "mad_over_time" => |window| Some(window.median_absolute_deviation()),
        "first_over_time" => |window| window.values.first().copied(),
        "last_over_time" => |window| window.values.last().copied(),
        "present_over_time" | "absent_over_time" => |_| Some(1.0),
        "ts_of_first_over_time" => |window| Some(cast::seconds(window.samples.first()?.time)),
        "ts_of_last_over_time" => |window| Some(cast::seconds(window.samples.last()?.time)),
        "ts_of_min_over_time" => |window| window.last_time_of(statistics::min(window.values)),
        "ts_of_max_over_time" => |window| window.last_time_of(statistics::max(window.values)),
        "double_exponential_smoothing" => |window| window.smoothed(),
        _ => return None,
    })
}

/// What a function reads from downsampled gauges.
pub fn aggregate_for(name: &str) -> Aggregate {
    match name {
        "min_over_time" | "ts_of_min_over_time" => Aggregate::Min,
        "max_over_time" | "ts_of_max_over_time" => Aggregate::Max,
        _ => Aggregate::Mean,
    }
}

impl Evaluator<'_> {
    /// Applies `function` to the window of each series at each step.
    pub fn range_function(
        &self,
        call: &Call,
        function: RangeFunction,
        grid: Grid,
    ) -> Result<Vec<Column>> {
        let name = call.func.name;
        let arguments = call.args.args.iter().map(|argument| &**argument);
        let (ranges, scalars): (Vec<_>, Vec<_>) =
            arguments.partition(|argument| syntax::value_type(argument) == ValueType::Matrix);
        let scalars: Vec<Vec<f64>> =
            scalars.iter().map(|scalar| self.scalar(scalar, grid)).collect::<Result<_>>()?;

        let is_factor = |factor: &f64| 0.0 < *factor && *factor < 1.0;
        if name == "double_exponential_smoothing" && !scalars.iter().flatten().all(is_factor) {
            return Err(Error::Evaluation(format!(
                "the factors of {name}() must be between 0 and 1"
            )));
        }

        let windows = self.windows(ranges[0], aggregate_for(name), grid)?;
        let keeps_name = matches!(name, "first_over_time" | "last_over_time");
        let widens = WIDENED.contains(&name);

        let mut columns = Vec::new();
        let mut values = Vec::new();
        windows.for_each(|labels, drop_name, samples| {
            let mut column = self.empty_column(labels.clone(), drop_name || !keeps_name, grid)?;
            values.clear();
            values.extend(samples.iter().map(|sample| sample.value));
            let has_resets = values.windows(2).any(|pair| pair[1] < pair[0]);
            self.spend(samples.len())?;

            let (mut from, mut to) = (0, 0);
            for (step, time) in grid.times().enumerate() {
                let end = windows.shift.apply(time);
                let range_min = if widens { 2 * windows.resolution_at(end) } else { 0 };
                let start = end - windows.range.max(range_min);
                to += samples[to..].iter().take_while(|sample| sample.time <= end).count();
                from += samples[from..to].iter().take_while(|sample| sample.time <= start).count();
                if from == to {
                    continue;
                }

                self.spend(to - from)?;
                let window = Window {
                    samples: &samples[from..to],
                    values: &values[from..to],
                    has_resets,
                    start,
                    end,
                    time,
                    arguments: [0, 1]
                        .map(|index| scalars.get(index).map_or(0.0, |scalar| scalar[step])),
                };
                if let Some(value) = function(&window) {
                    column.values[step] = value;
                }
            }

            self.keep_unless_empty(column, &mut columns);
            Ok(())
        })?;

        if name == "absent_over_time" {
            self.absent(ranges[0], &columns, grid)
        } else {
            Ok(columns)
        }
    }
}

impl Window<'_> {
    /// The change over the whole range, extrapolated from the first and last sample.
    fn extrapolated(&self, is_counter: bool, divisor: f64) -> Option<f64> {
        let [first, .., last] = self.samples else { return None };
        let mut change = last.value - first.value;
        if is_counter && self.has_resets {
            let resets = self.values.windows(2).filter(|pair| pair[1] < pair[0]);
            change += resets.map(|pair| pair[0]).sum::<f64>();
        }

        let sampled = cast::seconds(last.time - first.time);
        let interval = sampled / cast::count(self.samples.len() - 1);
        // A series that starts or ends within the range is extended by half an interval only.
        let extension = |millis: i64| {
            let gap = cast::seconds(millis);
            if gap >= interval * 1.1 { interval / 2.0 } else { gap }
        };
        let mut before = extension(first.time - self.start);
        if is_counter && change > 0.0 && first.value >= 0.0 {
            // A counter was never below zero.
            before = before.min(sampled * (first.value / change));
        }

        Some(change * ((sampled + before + extension(self.end - last.time)) / divisor) / sampled)
    }

    /// The slope per second of the least-squares line, and its value at `origin`.
    fn regression(&self, origin: i64) -> Option<(f64, f64)> {
        let [first, _, ..] = self.values else { return None };
        let count = statistics::count(self.values);
        let times = self.samples.iter().map(|sample| cast::seconds(sample.time - origin));
        let values = self.values.iter().map(|value| value - first);
        let mean_time = statistics::sum_of(times.clone()) / count;
        let mean_value = statistics::sum_of(values.clone()) / count;

        let times = times.map(|time| time - mean_time);
        let products = times.clone().zip(values).map(|(time, value)| time * (value - mean_value));
        let slope =
            statistics::sum_of(products) / statistics::sum_of(times.map(|time| time * time));
        Some((slope, first + mean_value - slope * mean_time))
    }

    fn count_pairs(&self, holds: impl Fn(f64, f64) -> bool) -> f64 {
        cast::count(self.values.windows(2).filter(|pair| holds(pair[0], pair[1])).count())
    }

    fn median_absolute_deviation(&self) -> f64 {
        if self.values.iter().any(|value| value.is_nan()) {
            return f64::NAN;
        }

        let median = statistics::quantile(0.5, &mut self.values.to_vec());
        let deviations = self.values.iter().map(|value| (value - median).abs());
        statistics::quantile(0.5, &mut deviations.collect::<Vec<_>>())
    }

    fn last_time_of(&self, value: f64) -> Option<f64> {
        let found =
            self.samples.iter().rfind(|sample| statistics::compare(sample.value, value).is_eq());
        found.map(|sample| cast::seconds(sample.time))
    }

    /// Holt's linear method.
    fn smoothed(&self) -> Option<f64> {
        let [first, second, ..] = self.values else { return None };
        let [smoothing, trend_factor] = self.arguments;

        let mut level = *first;
        let mut trend = second - first;
        for value in &self.values[1..] {
            let next = smoothing * value + (1.0 - smoothing) * (level + trend);
            trend = trend_factor * (next - level) + (1.0 - trend_factor) * trend;
            level = next;
        }
        Some(level)
    }
}
