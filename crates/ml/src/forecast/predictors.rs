//! The simple predictors that the ensemble combines.
//!
//! A prediction from `origin` reads no value after that index, so one instance serves both the
//! backtest and the forecast.

use crate::stats;

/// A seasonal profile uses at most this many past cycles.
const CYCLES_MAX: usize = 9;
/// The number of predictors that use no season.
const PLAIN: usize = 8;
/// The number of predictors for each season.
const PER_SEASON: usize = 11;
/// The limit of the factor by which a past cycle is scaled to the present level.
const RATIO_MAX: f64 = 4.0;

pub struct Predictors<'a> {
    values: &'a [f64],
    /// `sums[i]` is the sum of the first `i` values, each less the first one for precision.
    sums: Vec<f64>,
    seasons: Vec<usize>,
    /// The length in steps of the main season, or a substitute for it. It sets the window sizes.
    pub cycle: usize,
    pub non_negative: bool,
}

/// The predictions that do not depend on the horizon.
pub struct Levels([f64; PLAIN - 2]);

impl<'a> Predictors<'a> {
    pub fn new(values: &'a [f64], seasons: &[usize], main_season: Option<usize>) -> Self {
        let mut sums = vec![0.0; values.len() + 1];
        for (index, value) in values.iter().enumerate() {
            sums[index + 1] = sums[index] + (value - values[0]);
        }
        let fits = |season: &usize| season + season / 4 <= values.len();
        let seasons: Vec<usize> = seasons.iter().copied().filter(fits).collect();
        let cycle = main_season.filter(fits).unwrap_or((values.len() / 4).clamp(4, 288));
        Self { values, sums, seasons, cycle, non_negative: values.iter().all(|v| *v >= 0.0) }
    }

    pub fn count(&self) -> usize {
        PLAIN + PER_SEASON * self.seasons.len()
    }

    /// The columns of the seasonal-naive predictors. Column 0 is the naive one.
    pub fn seasonal_naive_columns(&self) -> impl Iterator<Item = usize> {
        (0..self.seasons.len()).map(|index| PLAIN + PER_SEASON * index)
    }

    /// Appends each predictor's value for `ahead` steps after `origin`.
    pub fn predict(&self, origin: usize, ahead: usize, row: &mut Vec<f64>) {
        self.predict_from(&self.levels(origin), origin, ahead, row);
    }

    pub fn levels(&self, origin: usize) -> Levels {
        let [short, medium, long] = self.windows();
        Levels([
            self.values[origin],
            self.trailing_mean(origin, 3),
            self.trailing_median(origin, short),
            self.trailing_median(origin, medium),
            self.trailing_median(origin, long),
            self.trailing_median(origin, 7 * long),
        ])
    }

    /// Like `predict`, with the result of `levels` for the same origin.
    pub fn predict_from(&self, levels: &Levels, origin: usize, ahead: usize, row: &mut Vec<f64>) {
        let start = row.len();
        row.extend(levels.0);
        row.push(self.trend(origin, ahead, 1, 7 * self.cycle));
        row.push(self.trend(origin, ahead, self.windows()[0], 4 * ahead));
        // Without a complete cycle, a season's predictors repeat those of the next shorter one.
        let mut seasonal = [row[start]; PER_SEASON];
        for season in &self.seasons {
            seasonal = self.seasonal(origin, ahead, *season).unwrap_or(seasonal);
            row.extend(seasonal);
        }
    }

    /// Window lengths: an hour, four hours and a day for a daily season.
    fn windows(&self) -> [usize; 3] {
        [(self.cycle / 24).max(3), (self.cycle / 6).max(4), self.cycle]
    }

    fn mean(&self, first: usize, last: usize) -> f64 {
        self.values[0] + (self.sums[last + 1] - self.sums[first]) / (last + 1 - first) as f64
    }

    fn trailing_mean(&self, last: usize, length: usize) -> f64 {
        self.mean((last + 1).saturating_sub(length), last)
    }

    /// The median of up to 47 evenly spaced values of the window.
    fn trailing_median(&self, last: usize, length: usize) -> f64 {
        let length = length.min(last + 1);
        let mut picked = [0.0; 47];
        let count = length.min(picked.len());
        for (index, value) in picked[..count].iter_mut().enumerate() {
            *value = self.values[last - index * length / count];
        }
        stats::median(&mut picked[..count])
    }

    /// Extends the mean of the last `level` values by the slope over the last `span` steps.
    fn trend(&self, origin: usize, ahead: usize, level: usize, span: usize) -> f64 {
        let half = (span.max(4 * level).min(origin + 1) / 2).max(1);
        let earlier = self.trailing_mean(origin.saturating_sub(half), half);
        let slope = (self.trailing_mean(origin, half) - earlier) / half as f64;
        self.trailing_mean(origin, level) + slope * (ahead as f64 + (level - 1) as f64 / 2.0)
    }

    /// Predicts from the same phase of past cycles: unchanged, shifted to the present level, and
    /// scaled to it. Each cycle is compared with its own level, so a level shift is followed at once.
    fn seasonal(&self, origin: usize, ahead: usize, season: usize) -> Option<[f64; PER_SEASON]> {
        let nearest = ahead.div_ceil(season);
        let [short, medium, long] = self.windows();
        let radius = (season / 48).min(short / 2);
        let windows = [1, short, medium, long];
        let present = windows.map(|length| self.trailing_mean(origin, length));
        let mut columns = [[0.0; CYCLES_MAX]; PER_SEASON];
        let mut cycles = 0;
        while cycles < CYCLES_MAX {
            let lag = (nearest + cycles) * season;
            let Some(target) = (origin + ahead).checked_sub(lag) else { break };
            let exact = self.values[target];
            let smooth = self.mean(target.saturating_sub(radius), (target + radius).min(origin));
            let past = match origin.checked_sub(lag) {
                Some(then) => windows.map(|length| self.trailing_mean(then, length)),
                None if cycles == 0 => present,
                None => break,
            };
            let shifted = |base: f64, window: usize| base + present[window] - past[window];
            let scaled = |window: usize| {
                if self.non_negative && past[window] > 0.0 {
                    smooth * (present[window] / past[window]).min(RATIO_MAX)
                } else {
                    shifted(smooth, window)
                }
            };
            let row = [
                exact,
                exact,
                smooth,
                shifted(exact, 0),
                shifted(exact, 1),
                shifted(exact, 3),
                shifted(smooth, 1),
                shifted(smooth, 2),
                scaled(0),
                scaled(1),
                scaled(3),
            ];
            for (column, value) in columns.iter_mut().zip(row) {
                column[cycles] = value;
            }
            cycles += 1;
        }
        let last_cycle = columns[0][0];
        let mut result = columns.map(|mut column| stats::trimmed_mean(&mut column[..cycles]));
        result[0] = last_cycle;
        (cycles > 0).then_some(result)
    }
}
