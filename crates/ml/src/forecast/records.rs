//! How well each predictor did from past origins, for a few horizons.

use std::ops::Range;

use super::predictors::{COUNT, Predictors, Row};

/// The most origins per horizon.
const ORIGINS_MAX: usize = 500;
/// Origins reach back this many main seasons.
const CYCLES: usize = 21;
/// Limits what one prediction adds to a predictor's relative regret.
const RELATIVE_MAX: f64 = 3.0;

/// A past prediction whose outcome is known.
pub struct Trial {
    pub origin: usize,
    pub target: usize,
    pub row: Row,
}

/// Sums over trials. A predictor's *regret* is its absolute error less that of the best predictor,
/// which leaves out what none could foresee.
#[derive(Clone)]
struct Totals {
    best_error: f64,
    regret: [f64; COUNT],
    /// The regret divided by the mean of all predictors, so that every trial counts the same.
    relative: [f32; COUNT],
    /// The trials in which the prediction was too high, less those in which it was too low.
    bias: [f32; COUNT],
}

/// The trials for about one horizon, in the order of their targets.
pub struct Record {
    pub horizon: usize,
    pub trials: Vec<Trial>,
    /// `totals[i]` covers the first `i` trials.
    totals: Vec<Totals>,
}

impl Record {
    /// Records for horizons that grow about fourfold up to `horizon`, as far as the history allows.
    pub fn up_to(horizon: usize, predictors: &Predictors, observed: &[bool]) -> Vec<Self> {
        let longest = horizon.min(observed.len() / 5).max(1);
        let steps = std::iter::successors(Some(3), |steps| Some(steps * 4));
        let mut horizons = vec![1];
        horizons.extend(steps.take_while(|steps| steps * 2 <= longest));
        horizons.extend((longest > 1).then_some(longest));
        horizons.into_iter().map(|steps| Self::new(steps, longest, predictors, observed)).collect()
    }

    /// Replays the predictors from up to [`ORIGINS_MAX`] past origins, and accumulates their
    /// errors. The trials vary around `horizon`, but do not exceed `longest`.
    fn new(horizon: usize, longest: usize, predictors: &Predictors, observed: &[bool]) -> Self {
        let earliest = observed.len().saturating_sub(CYCLES * predictors.cycle);
        let earliest = earliest.max(predictors.cycle.min(observed.len() / 4));
        let targets: Vec<usize> = (earliest..observed.len()).filter(|i| observed[*i]).collect();
        let count = targets.len().min(ORIGINS_MAX);

        // Just beyond a day, yesterday's value is not known yet. Such trials would make the
        // seasonal-naive forecast look worse than it is for a one-day forecast.
        let spread = if horizon == longest { 0.25 } else { 0.5 };
        let trial = |index: usize| {
            // The offsets keep targets and horizons from locking to the phase of a season.
            let offset = |factor: f64| (index as f64 * factor).fract();
            let position = (index as f64 + offset(0.618_034)) * targets.len() as f64 / count as f64;
            let target = targets[if count == targets.len() { index } else { position as usize }];
            let ahead = (horizon as f64 * (0.75 + offset(0.414_214) * spread)).round() as usize;
            let origin = target.checked_sub(ahead).filter(|origin| observed[*origin])?;
            Some(Trial { origin, target, row: predictors.predict(origin, ahead) })
        };
        let trials: Vec<Trial> = (0..count).filter_map(trial).collect();

        let mut sums = Totals {
            best_error: 0.0,
            regret: [0.0; COUNT],
            relative: [0.0; COUNT],
            bias: [0.0; COUNT],
        };
        let mut totals = Vec::with_capacity(trials.len() + 1);
        totals.push(sums.clone());
        for trial in &trials {
            sums.add(&trial.row, predictors.values[trial.target]);
            totals.push(sums.clone());
        }
        Self { horizon, trials, totals }
    }

    /// The number of trials whose outcome is known at `step`.
    pub fn known_at(&self, step: usize) -> usize {
        self.trials.partition_point(|trial| trial.target <= step)
    }

    /// The mean error of the best predictor of each trial. Like the other means, 0 without trials.
    pub fn best_error(&self, trials: &Range<usize>) -> f64 {
        let sum = self.totals[trials.end].best_error - self.totals[trials.start].best_error;
        sum / trials.len().max(1) as f64
    }

    pub fn regret(&self, trials: &Range<usize>) -> [f64; COUNT] {
        let [from, to] = [trials.start, trials.end].map(|index| &self.totals[index].regret);
        let share = 1.0 / trials.len().max(1) as f64;
        std::array::from_fn(|column| (to[column] - from[column]) * share)
    }

    /// Below 0 for a predictor that was better than the average one.
    pub fn relative_regret(&self, trials: &Range<usize>) -> [f32; COUNT] {
        mean_between(&self.totals[trials.start].relative, &self.totals[trials.end].relative, trials)
    }

    /// From -1 (always too low) to 1 (always too high).
    pub fn bias(&self, trials: &Range<usize>) -> [f32; COUNT] {
        mean_between(&self.totals[trials.start].bias, &self.totals[trials.end].bias, trials)
    }
}

fn mean_between(from: &[f32; COUNT], to: &[f32; COUNT], trials: &Range<usize>) -> [f32; COUNT] {
    let share = 1.0 / trials.len().max(1) as f32;
    std::array::from_fn(|column| (to[column] - from[column]) * share)
}

impl Totals {
    fn add(&mut self, row: &Row, actual: f64) {
        let errors = row.values.map(|value| (value - actual).abs());
        let best = errors.iter().copied().fold(f64::INFINITY, f64::min);
        let mean_regret = errors.iter().map(|error| error - best).sum::<f64>() / COUNT as f64;
        self.best_error += best;

        // Below this, predictions differ only by rounding.
        let rounding = actual.abs() * 1e-9;
        if mean_regret <= rounding {
            return;
        }

        for (column, error) in errors.into_iter().enumerate() {
            let regret = error - best;
            self.regret[column] += regret;
            self.relative[column] += ((regret / mean_regret).min(RELATIVE_MAX) - 1.0) as f32;
            if error > rounding {
                self.bias[column] += (row.values[column] - actual).signum() as f32;
            }
        }
    }
}
