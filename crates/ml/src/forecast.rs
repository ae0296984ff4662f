//! Forecasts with prediction intervals.
//!
//! About thirty simple predictors (recent levels, trends, seasonal profiles) each forecast the
//! series from many past origins. For each of a few horizons, the ensemble is the weighted mean of
//! predictors that had the lowest absolute error. Fitted on the earlier origins, it is compared
//! on the later ones with the naive and seasonal-naive baselines, which take over if it is worse.

mod backtest;
mod predictors;
pub(crate) mod seasons;
mod shifts;

use crate::series::Grid;
use crate::{DAY, Error, HOUR, Sample, WEEK, stats};
use backtest::{Fit, Table};
use predictors::Predictors;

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

    /// The lengths of the seasons in steps, shortest first, and that of the main season.
    fn season_steps(&self) -> (Vec<usize>, Option<usize>) {
        let steps = |length: i64| (length as f64 / self.step as f64).round() as usize;
        match self.seasons {
            Seasons::None => (Vec::new(), None),
            Seasons::Fixed(length) => (vec![steps(length)], Some(steps(length))),
            Seasons::Auto => {
                let all = [HOUR, DAY, WEEK].map(steps).into_iter().filter(|steps| *steps >= 4);
                (all.collect(), [DAY, WEEK].map(steps).into_iter().find(|steps| *steps >= 4))
            }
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
    /// The error of the ensemble, fitted on earlier data only.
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
    options.validate()?;
    let (seasons, main_season) = options.season_steps();
    let mut grid = Grid::new(samples, options.step, main_season)?;
    if let Some(cycle) = main_season {
        shifts::remove(&mut grid.values, cycle);
    }
    let predictors = Predictors::new(&grid.values, &seasons, main_season);
    let tables = Table::for_horizon(&grid, &predictors, options.horizon);
    let (model, backtest, fits) = backtest::choose(&tables, &predictors, options.level);
    let floor = if predictors.non_negative { 0.0 } else { f64::NEG_INFINITY };
    let mut row = Vec::new();
    let mut points = Vec::with_capacity(options.horizon);
    let short_history = fits.is_empty().then(|| random_walk_margin(&grid, options.level));
    for ahead in 1..=options.horizon {
        row.clear();
        predictors.predict(grid.values.len() - 1, ahead, &mut row);
        let [lower, value, upper] = match short_history {
            Some(margin) => [-margin, 0.0, margin].map(|m| row[0] + m * (ahead as f64).sqrt()),
            None => interpolate(&fits, ahead, &row),
        }
        .map(|value| value.max(floor));
        // Rounding can swap a bound with the value.
        let (lower, upper) = (lower.min(value), upper.max(value));
        points.push(Point { time: grid.end + ahead as i64 * options.step, value, lower, upper });
    }
    let found = seasons::detect(&grid, &seasons);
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

/// Blends the fits on both sides of `ahead`. Beyond the last one, the interval widens like that of
/// a random walk.
fn interpolate(fits: &[Fit], ahead: usize, row: &[f64]) -> [f64; 3] {
    let next = fits.partition_point(|fit| fit.horizon < ahead);
    let before = &fits[next.saturating_sub(1)];
    let [lower, value, upper] = before.predict(row);
    let ratio = ahead as f64 / before.horizon as f64;
    match fits.get(next) {
        Some(_) if next == 0 => [lower, value, upper],
        Some(after) => {
            let share = ratio.ln() / (after.horizon as f64 / before.horizon as f64).ln();
            let (from, to) = ([lower, value, upper], after.predict(row));
            [0, 1, 2].map(|index| from[index] + (to[index] - from[index]) * share)
        }
        None => [lower, value, upper].map(|bound| value + (bound - value) * ratio.sqrt()),
    }
}
