//! Forecasts with prediction intervals.
//!
//! Simple predictors (recent levels, trends, seasonal profiles) each forecast the series from many
//! past origins. A small network, which was trained on many other series, reads how well each did
//! and how they disagree now, and gives each its share of the forecast. This ensemble is replayed
//! from the same origins, which calibrates the intervals and compares it with the naive and
//! seasonal-naive baselines. The better one gets a share that grows with its lead, and takes over
//! if the ensemble is clearly worse.

mod backtest;
mod features;
mod intervals;
mod network;
mod predictors;
mod records;
pub(crate) mod seasons;
pub mod training;
mod windows;

use crate::series::Grid;
use crate::{DAY, Error, HOUR, Sample, WEEK, stats};
use backtest::{Fit, TRIALS_MIN};
use features::Evidence;
use network::Network;
use predictors::{NAIVE, Predictors, Row, SeasonSteps};
use records::Record;

/// The largest horizon in steps.
pub const HORIZON_MAX: usize = 10_000;

/// The seasons that a forecast considers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seasons {
    /// An hour, a day and a week.
    Auto,
    None,
    /// One season of this length in milliseconds.
    Fixed(i64),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Options {
    /// Milliseconds between the points of the result. Samples are averaged into such steps.
    pub step: i64,
    /// The number of steps to forecast.
    pub horizon: usize,
    pub seasons: Seasons,
    /// The probability that a value is within its prediction interval.
    pub level: f64,
}

impl Options {
    /// Automatic seasons and a 90 % interval.
    pub fn new(step: i64, horizon: usize) -> Self {
        Self { step, horizon, seasons: Seasons::Auto, level: 0.9 }
    }

    fn validate(&self) -> Result<(), Error> {
        let problem = if self.step < 1 {
            "the step must be at least 1 ms".into()
        } else if !(1..=HORIZON_MAX).contains(&self.horizon) {
            format!("the horizon must be 1 to {HORIZON_MAX} steps; change the horizon or the step")
        } else if !(0.5..=0.99).contains(&self.level) {
            "the level of the interval must be between 0.5 and 0.99".into()
        } else if matches!(self.seasons, Seasons::Fixed(length) if length / 2 < self.step) {
            "the season must be at least two steps long".into()
        } else {
            return Ok(());
        };
        Err(Error::InvalidOption(problem))
    }

    fn season_steps(&self) -> SeasonSteps {
        let steps = |length: i64| (length as f64 / self.step as f64).round() as usize;
        let automatic = [HOUR, DAY, WEEK].map(|length| Some(steps(length)).filter(|n| *n >= 4));
        match (self.seasons, automatic) {
            (Seasons::None, _) => SeasonSteps::default(),
            (Seasons::Fixed(length), _) => {
                SeasonSteps { main: Some(steps(length)), ..SeasonSteps::default() }
            }
            (Seasons::Auto, [_, None, week]) => SeasonSteps { main: week, ..Default::default() },
            (Seasons::Auto, [short, main, long]) => SeasonSteps { short, main, long },
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Model {
    /// Repeats the last value.
    Naive,
    /// Repeats the last season.
    SeasonalNaive,
    Ensemble,
}

impl Model {
    pub fn name(self) -> &'static str {
        match self {
            Self::Naive => "naive",
            Self::SeasonalNaive => "seasonal-naive",
            Self::Ensemble => "ensemble",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Point {
    pub time: i64,
    /// The median of the forecast.
    pub value: f64,
    pub lower: f64,
    pub upper: f64,
}

/// Mean absolute errors on the latest third of the history, averaged over the horizon.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Backtest {
    /// The error of the ensemble, which saw only the data up to each origin.
    pub error: f64,
    /// The better baseline at the end of the horizon. The error is that of the better one at each
    /// step.
    pub baseline: Model,
    pub baseline_error: f64,
    /// The number of forecasts that were scored.
    pub origins: usize,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Forecast {
    /// The first point is one step after the last sample.
    pub points: Vec<Point>,
    pub model: Model,
    /// The lengths in milliseconds of the seasons that the series shows.
    pub seasons: Vec<i64>,
    /// `None` if the history is too short for a backtest.
    pub backtest: Option<Backtest>,
}

/// Forecasts `samples`, which may be unsorted and irregular. Non-finite values count as gaps.
pub fn forecast(samples: &[Sample], options: &Options) -> Result<Forecast, Error> {
    forecast_with(Network::built_in(), samples, options)
}

/// Backtests the ensemble that `network` weighs, and forecasts each step of the horizon.
fn forecast_with(
    network: &Network,
    samples: &[Sample],
    options: &Options,
) -> Result<Forecast, Error> {
    options.validate()?;
    let seasons = options.season_steps();
    let grid = Grid::new(samples, options.step, seasons.main)?;
    let predictors = Predictors::new(&grid.values, seasons);
    let floor = if predictors.non_negative { 0.0 } else { f64::NEG_INFINITY };
    let evidence = Evidence::new(predictors, &grid.observed, options.horizon);

    let records = evidence.records.iter().take_while(|record| record.trials.len() >= TRIALS_MIN);
    let fits: Vec<Fit> =
        records.map(|record| Fit::new(&evidence, network, record, options.level)).collect();
    let (model, backtest) = backtest::summarize(&fits);

    let mut points = Vec::with_capacity(options.horizon);
    let short_history = fits.is_empty().then(|| random_walk_margin(&grid, options.level));
    for ahead in 1..=options.horizon {
        let row = evidence.predictors.predict(grid.values.len() - 1, ahead);
        let [lower, value, upper] = match short_history {
            Some(margin) => [-margin, 0.0, margin]
                .map(|margin| row.values[NAIVE] + margin * (ahead as f64).sqrt()),
            None => interpolate(&evidence.records[..fits.len()], &fits, ahead, &row),
        }
        .map(|value| value.max(floor));
        // Rounding can swap a bound with the value.
        let (lower, upper) = (lower.min(value), upper.max(value));
        points.push(Point { time: grid.end + ahead as i64 * options.step, value, lower, upper });
    }

    let found = seasons::detect(&grid, &seasons.all());
    let seasons = found.iter().map(|steps| *steps as i64 * options.step).collect();
    Ok(Forecast { points, model, seasons, backtest })
}

/// The half-width of a one-step interval, from Chebyshev's inequality: a few samples say nothing
/// about the shape of the distribution.
fn random_walk_margin(grid: &Grid, level: f64) -> f64 {
    let values = grid.observed_values();
    let squares: Vec<f64> = values.windows(2).map(|pair| (pair[1] - pair[0]).powi(2)).collect();
    (stats::mean(&squares) / (1.0 - level)).sqrt()
}

/// The positions of the records on both sides of `ahead`, and the weight of the second.
fn neighbours(records: &[Record], ahead: usize) -> (usize, usize, f64) {
    let before = records.partition_point(|record| record.horizon <= ahead).saturating_sub(1);
    let Some(after) = records.get(before + 1) else { return (before, before, 0.0) };
    let distance = |horizon: usize| (horizon as f64 / records[before].horizon as f64).ln();
    (before, before + 1, distance(ahead) / distance(after.horizon))
}

/// Blends the fits on both sides of `ahead`. Beyond the last one, the interval widens like that of
/// a random walk.
fn interpolate(records: &[Record], fits: &[Fit], ahead: usize, row: &Row) -> [f64; 3] {
    let (before, after, share) = neighbours(records, ahead);
    let from = fits[before].predict(ahead, row);
    if before == after {
        let widening = (ahead as f64 / records[before].horizon as f64).sqrt();
        return from.map(|bound| from[1] + (bound - from[1]) * widening);
    }
    let to = fits[after].predict(ahead, row);
    [0, 1, 2].map(|index| from[index] + (to[index] - from[index]) * share)
}
