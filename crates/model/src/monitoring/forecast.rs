//! Forecasts of series, and of the time until capacity runs out.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::anomaly::ResourceMetric;
use crate::name::Name;
use crate::units::{Bytes, Seconds, Time};

/// The unit of a series.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = SeriesUnit)]
pub enum Unit {
    #[default]
    Number,
    /// 1 is 100 %.
    Ratio,
    Seconds,
    Bytes,
    BytesPerSecond,
    Cpus,
}

impl Unit {
    /// Formats a value for people.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
    pub fn format(self, value: f64) -> String {
        let size = value.abs();
        let bytes = || format!("{}{}", if value <= -1.0 { "-" } else { "" }, Bytes(size as u64));
        match self {
            Self::Ratio => format!("{:.1} %", value * 100.0),
            Self::Seconds if size < 1.0 => format!("{:.1} ms", value * 1000.0),
            Self::Seconds => format!("{value:.1} s"),
            Self::Bytes => bytes(),
            Self::BytesPerSecond => format!("{}/s", bytes()),
            Self::Cpus => format!("{value:.2} CPUs"),
            Self::Number if size >= 1e15 || (size > 0.0 && size < 0.01) => format!("{value:.3e}"),
            Self::Number if size >= 1000.0 => format!("{value:.0}"),
            Self::Number => format!("{value:.3}"),
        }
    }
}

/// A series in a request: `values` with either `times`, or `step` and optionally `start`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SuppliedSeries {
    /// `null` is a gap.
    pub values: Vec<Option<f64>>,
    /// The time of each value in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub times: Option<Vec<f64>>,
    /// The time of the first value; the Unix epoch by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<Time>,
    /// The time between values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<Seconds>,
}

impl SuppliedSeries {
    pub const VALUES_MAX: usize = 100_000;
}

/// The series to forecast: exactly one of `vm`, `node`, `query` and `series`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ForecastRequest {
    /// The project of `vm` (`default` by default), or the one that `query` is limited to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(
        pattern = "^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?:)?[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$"
    )]
    pub project: Option<String>,
    /// The name of the VM whose `metric` is forecast.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm: Option<Name>,
    /// The name of the node whose `metric` is forecast.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// The metric of the VM or node; `cpu` by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metric: Option<ResourceMetric>,
    /// A `PromQL` expression that returns one series.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query: Option<String>,
    /// A series to forecast instead of a stored one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub series: Option<SuppliedSeries>,
    /// How far to look ahead; a day by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub horizon: Option<Seconds>,
    /// The time between points. By default that of a supplied series, and for a stored series a
    /// 288th of the horizon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<Seconds>,
    /// The length of the series' season, or 0 for none. By default an hour, a day and a week are
    /// tried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub season: Option<Seconds>,
    /// The probability of the prediction interval, from 0.5 to 0.99; 0.9 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<f64>,
    /// Forecast from this past time, using nothing later, and return the actual values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Time>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Forecast {
    /// The unit of the values.
    pub unit: Unit,
    /// The time between points, in seconds.
    pub step: Seconds,
    /// The probability of each point's prediction interval, such as 0.9.
    pub level: f64,
    /// `naive` or `seasonal-naive` if all points come from that baseline. Otherwise `ensemble`,
    /// whose points are blended with the baseline, or replaced by it, at horizons where it did better.
    pub model: String,
    /// The lengths of the detected seasons.
    pub seasons: Vec<Seconds>,
    /// The time of the first sample that the model learned from.
    pub trained_from: Time,
    /// The time of the last sample that the model learned from.
    pub trained_to: Time,
    /// Absent if the history is too short.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backtest: Option<HeldOutError>,
    /// The stored samples of the two horizons before the forecast.
    pub history: Vec<ObservedPoint>,
    /// The predicted values, oldest first.
    pub points: Vec<ForecastPoint>,
    /// Human-readable warnings about the data or the forecast.
    pub warnings: Vec<String>,
}

/// The errors of a model and its baseline on data later than the data that they were fitted on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct HeldOutError {
    /// The model's error; lower is better. For a forecast or a capacity trend it is the mean
    /// absolute error in the series' unit, and for a training its `measure` defines it.
    pub error: f64,
    /// The name of the baseline method, such as `seasonal-naive` or `no growth`.
    pub baseline: String,
    /// The baseline's error, measured like `error`.
    pub baseline_error: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ObservedPoint {
    /// The sample's time.
    pub time: Time,
    /// The measured value, in the forecast's `unit`.
    pub value: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ForecastPoint {
    /// The time that the prediction is for.
    pub time: Time,
    /// The median of the forecast.
    pub value: f64,
    /// The lower bound of the prediction interval.
    pub lower: f64,
    /// The upper bound of the prediction interval.
    pub upper: f64,
    /// The measured value, for a forecast from a past time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actual: Option<f64>,
}

/// When a pool, or the cluster's CPU or memory, runs out at its present growth.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CapacityOutlook {
    /// `cluster CPU`, `cluster memory`, `pool NAME`, or `pool NAME on NODE`.
    pub name: String,
    /// The unit of `used`, `limit` and `growth_per_day`.
    pub unit: Unit,
    /// Used space of a pool; allocated CPU or memory.
    pub used: f64,
    /// The capacity: the size of a pool, or the allocatable CPU or memory.
    pub limit: f64,
    /// Absent if the history is too short.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub growth_per_day: Option<f64>,
    /// Absent if it is not expected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs_out: Option<Time>,
    /// When the capacity runs out at the fastest growth of the past; absent if it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earliest: Option<Time>,
    /// When the capacity runs out at the slowest growth of the past; absent if it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest: Option<Time>,
    /// The errors of the trend and of assuming no growth, on the last third of the history. Absent
    /// if the history is too short.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backtest: Option<HeldOutError>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CapacityPlan {
    /// Soonest first.
    pub items: Vec<CapacityOutlook>,
    /// Human-readable warnings about the metrics that the plan is based on.
    pub warnings: Vec<String>,
}
