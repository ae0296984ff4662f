//! Fits the ensemble on past origins, compares it with the baselines, and calibrates intervals.

use std::ops::Range;

use super::predictors::Predictors;
use super::{Backtest, Model};
use crate::series::Grid;
use crate::stats;

/// The number of origins per horizon, at most and at least.
const ORIGINS_MAX: usize = 600;
const ORIGINS_MIN: usize = 9;
/// Origins reach back this many main seasons.
const CYCLES: usize = 21;
/// The ensemble is the mean of this many predictors, chosen with replacement.
const MEMBERS: usize = 16;
/// The held-out rows are divided into this many periods, at least and at most, to estimate how much
/// their mean error varies by chance.
const PERIODS_MIN: usize = 3;
const PERIODS_MAX: usize = 12;

/// The predictions from past origins for about one horizon, and what then happened.
pub struct Table {
    horizon: usize,
    width: usize,
    origins: Vec<usize>,
    /// One row of `width` predictions per origin.
    predictions: Vec<f64>,
    actual: Vec<f64>,
}

impl Table {
    /// Tables for horizons that grow threefold up to `horizon`, as far as the history allows.
    pub fn for_horizon(grid: &Grid, predictors: &Predictors, horizon: usize) -> Vec<Self> {
        let length = grid.values.len();
        let longest = horizon.min(length / 5).max(1);
        let steps = std::iter::successors(Some(4), |steps| Some(steps * 3));
        let mut horizons = vec![1];
        horizons.extend(steps.take_while(|steps| steps * 3 / 2 <= longest));
        horizons.extend((longest > 1).then_some(longest));
        let mut tables: Vec<Self> =
            horizons.into_iter().map(|horizon| Self::new(horizon, predictors.count())).collect();

        let earliest = predictors.cycle.max(length.saturating_sub(CYCLES * predictors.cycle));
        let observed: Vec<usize> = (earliest..length).filter(|i| grid.observed[*i]).collect();
        let count = observed.len().min(ORIGINS_MAX);
        for index in 0..count {
            // The offsets keep origins and horizons from locking to the phase of a season.
            let offset = |factor: f64| (index as f64 * factor).fract();
            let position =
                (index as f64 + offset(0.618_034)) * observed.len() as f64 / count as f64;
            let origin = observed[position as usize];
            let levels = predictors.levels(origin);
            for table in &mut tables {
                let ahead =
                    (table.horizon as f64 * (0.75 + offset(0.414_214) / 2.0)).round() as usize;
                if grid.observed.get(origin + ahead) == Some(&true) {
                    predictors.predict_from(&levels, origin, ahead, &mut table.predictions);
                    table.origins.push(origin);
                    table.actual.push(grid.values[origin + ahead]);
                }
            }
        }
        tables.retain(|table| table.origins.len() >= ORIGINS_MIN);
        tables
    }

    fn new(horizon: usize, width: usize) -> Self {
        Self { horizon, width, origins: Vec::new(), predictions: Vec::new(), actual: Vec::new() }
    }

    fn row(&self, index: usize) -> &[f64] {
        &self.predictions[index * self.width..][..self.width]
    }

    fn all(&self) -> Range<usize> {
        0..self.origins.len()
    }

    fn held_out(&self) -> Range<usize> {
        self.origins.len() * 2 / 3..self.origins.len()
    }

    /// The rows whose outcome was known at the first held-out origin.
    fn training(&self) -> Range<usize> {
        let first = self.origins[self.held_out().start];
        0..self.origins.partition_point(|origin| origin + self.horizon + self.horizon / 4 <= first)
    }

    /// The steps from the first origin of `rows` to the last.
    fn span(&self, rows: &Range<usize>) -> usize {
        let origins = &self.origins[rows.clone()];
        origins.last().map_or(0, |last| last - origins[0])
    }

    /// The members for all `rows`, and as many for their latest third if that covers two cycles.
    /// The second half follows a change of the load's pattern sooner.
    fn ensemble(&self, rows: Range<usize>, cycle: usize) -> Vec<usize> {
        let recent = rows.end * 2 / 3..rows.end;
        let mut members = self.select(rows);
        if self.span(&recent) >= 2 * cycle {
            members.extend(self.select(recent));
        }
        members
    }

    /// Greedy ensemble selection (Caruana et al., 2004): repeatedly adds the predictor that lowers
    /// the absolute error most. Recent rows weigh up to three times as much as the oldest.
    fn select(&self, rows: Range<usize>) -> Vec<usize> {
        let mut members = Vec::with_capacity(MEMBERS);
        let mut sums = vec![0.0; rows.end];
        for size in 1..=MEMBERS {
            let mut errors = vec![0.0; self.width];
            for index in rows.clone() {
                let weight = 0.5 + (index - rows.start) as f64 / rows.len() as f64;
                let missing = self.actual[index] * size as f64 - sums[index];
                for (error, prediction) in errors.iter_mut().zip(self.row(index)) {
                    *error += weight * (missing - prediction).abs();
                }
            }
            let best =
                (0..self.width).min_by(|a, b| errors[*a].total_cmp(&errors[*b])).unwrap_or(0);
            members.push(best);
            for index in rows.clone() {
                sums[index] += self.row(index)[best];
            }
        }
        members
    }

    fn error(&self, members: &[usize], index: usize) -> f64 {
        (self.actual[index] - combine(members, self.row(index))).abs()
    }

    fn held_out_error(&self, members: &[usize]) -> f64 {
        let errors = self.held_out().map(|index| self.error(members, index));
        errors.sum::<f64>() / self.held_out().len() as f64
    }

    /// The standard error of the difference between two held-out errors, from periods that are at
    /// least one horizon long; 0 if there are too few.
    fn standard_error(&self, members: &[usize], others: &[usize]) -> f64 {
        let rows = self.held_out();
        let periods = (self.span(&rows) / self.horizon).min(PERIODS_MAX).min(rows.len());
        if periods < PERIODS_MIN {
            return 0.0;
        }
        let differences: Vec<f64> =
            rows.map(|index| self.error(members, index) - self.error(others, index)).collect();
        let bound = |period: usize| period * differences.len() / periods;
        let means: Vec<f64> =
            (0..periods).map(|it| stats::mean(&differences[bound(it)..bound(it + 1)])).collect();
        stats::standard_deviation(&means) / ((periods - 1) as f64).sqrt()
    }
}

fn combine(members: &[usize], row: &[f64]) -> f64 {
    members.iter().map(|column| row[*column]).sum::<f64>() / members.len() as f64
}

/// How much the predictors disagree with `value`. Errors are larger where they disagree more.
fn disagreement(row: &[f64], value: f64) -> f64 {
    row.iter().map(|prediction| (prediction - value).abs()).sum::<f64>() / row.len() as f64
}

/// A model for one horizon.
pub struct Fit {
    pub horizon: usize,
    members: Vec<usize>,
    /// Added to the disagreement to form the scale of an error.
    base_scale: f64,
    /// The bounds of the interval in units of that scale.
    bounds: [f64; 2],
}

impl Fit {
    /// Takes the interval from the quantiles of the scaled errors. `earlier` is the model that was
    /// fitted without the held-out rows, whose errors there are not flattered by the fit.
    fn new(table: &Table, members: Vec<usize>, earlier: &[usize], level: f64) -> Self {
        let (mut errors, mut scales) = (Vec::new(), Vec::new());
        for index in table.all() {
            let model = if table.held_out().contains(&index) { earlier } else { &members };
            let value = combine(model, table.row(index));
            errors.push(table.actual[index] - value);
            scales.push(disagreement(table.row(index), value));
        }
        let mut sizes: Vec<f64> = errors.iter().map(|error| error.abs()).collect();
        let base_scale = stats::median(&mut sizes).max(stats::mean(&sizes) / 10.0).max(1e-100);
        for (error, scale) in errors.iter_mut().zip(&scales) {
            *error /= scale + base_scale;
        }
        // Forecasts that overlap are not independent, and quantiles of few errors are too narrow.
        let span = table.origins[table.origins.len() - 1] - table.origins[0];
        let independent = (span as f64 / table.horizon as f64).clamp(1.0, errors.len() as f64);
        let widening = 1.0 + 2.0 / independent;
        let tail = (1.0 - level) / 2.0;
        let bounds = [
            stats::quantile(&mut errors, tail).min(0.0) * widening,
            stats::quantile(&mut errors, 1.0 - tail).max(0.0) * widening,
        ];
        Self { horizon: table.horizon, members, base_scale, bounds }
    }

    /// The lower bound, the value and the upper bound.
    pub fn predict(&self, row: &[f64]) -> [f64; 3] {
        let value = combine(&self.members, row);
        let scale = disagreement(row, value) + self.base_scale;
        [value + self.bounds[0] * scale, value, value + self.bounds[1] * scale]
    }
}

/// Chooses a model for each horizon, and fits it on all origins. The baseline takes over if the
/// ensemble's held-out error is higher by a standard error; a smaller difference is mostly chance.
/// The result counts as the ensemble if any horizon uses it.
pub fn choose(
    tables: &[Table],
    predictors: &Predictors,
    level: f64,
) -> (Model, Option<Backtest>, Vec<Fit>) {
    let mut backtest =
        Backtest { error: 0.0, baseline: Model::Naive, baseline_error: 0.0, origins: 0 };
    let Some(longest) = tables.last() else { return (Model::Naive, None, Vec::new()) };
    let (mut fits, mut uses_ensemble) = (Vec::<Fit>::new(), false);
    for table in tables {
        let (column, baseline_error) = std::iter::once(0)
            .chain(predictors.seasonal_naive_columns())
            .map(|column| (column, table.held_out_error(&[column])))
            .min_by(|a, b| a.1.total_cmp(&b.1))
            .unwrap_or((0, 0.0));
        let earlier = table.ensemble(table.training(), predictors.cycle);
        let error = table.held_out_error(&earlier);
        // A table stands for the steps between the previous horizon and its own.
        let steps = table.horizon - fits.last().map_or(0, |fit| fit.horizon);
        let share = steps as f64 / longest.horizon as f64;
        backtest.error += share * error;
        backtest.baseline_error += share * baseline_error;
        backtest.baseline = if column == 0 { Model::Naive } else { Model::SeasonalNaive };
        backtest.origins += table.held_out().len();
        // The margin keeps rounding errors from deciding a tie.
        if error < (baseline_error + table.standard_error(&earlier, &[column])) * 0.999 {
            uses_ensemble = true;
            let members = table.ensemble(table.all(), predictors.cycle);
            fits.push(Fit::new(table, members, &earlier, level));
        } else {
            fits.push(Fit::new(table, vec![column], &[column], level));
        }
    }
    (if uses_ensemble { Model::Ensemble } else { backtest.baseline }, Some(backtest), fits)
}
