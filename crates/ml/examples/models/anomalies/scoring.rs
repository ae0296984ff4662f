//! The standard profile of the Numenta Anomaly Benchmark (NAB).

use super::labelled::Labelled;

/// The cost of a false alarm and of a missed window. An alarm at the start of a window earns 1.
const FALSE_ALARM_COST: f64 = 0.11;
const MISS_COST: f64 = 1.0;

/// The results of a rule on the series of one collection.
#[derive(Clone, Copy, Default)]
pub struct Tally {
    /// The points above those of a detector that never raises an alarm.
    points: f64,
    pub series: usize,
    pub windows: usize,
    pub found: usize,
    pub false_alarms: usize,
}

impl Tally {
    /// Adds a series with the rows of its alarms, in ascending order.
    pub fn add(&mut self, series: &Labelled, alarms: &[usize]) {
        self.series += 1;
        self.windows += series.windows.len();

        let mut last_found = None;
        for row in alarms.iter().copied().filter(|row| *row >= series.first_scored) {
            // From -1 at the start of the latest window to 0 at its end, and further after it.
            let window = series.windows.iter().rfind(|window| *window.start() <= row);
            let position = window.map_or(f64::INFINITY, |window| {
                let width = (window.end() - window.start() + 1) as f64;
                let after_end = row as f64 - *window.end() as f64;
                if after_end > 0.0 { after_end / (width - 1.0) } else { (after_end - 1.0) / width }
            });

            if position < 0.0 && last_found != window {
                last_found = window;
                self.points += sigmoid(position) / sigmoid(-1.0) + MISS_COST;
                self.found += 1;
            } else if position > 0.0 && !series.incidents.iter().any(|rows| rows.contains(&row)) {
                self.points += FALSE_ALARM_COST * sigmoid(position);
                self.false_alarms += 1;
            }
        }
    }

    /// 0 without any alarm, and 100 for a perfect detector.
    pub fn score(&self) -> f64 {
        100.0 * self.points / (self.windows as f64 * (1.0 + MISS_COST))
    }

    pub fn false_alarms_per_series(&self) -> f64 {
        self.false_alarms as f64 / self.series as f64
    }
}

fn sigmoid(position: f64) -> f64 {
    if position > 3.0 { -1.0 } else { 2.0 / (1.0 + (5.0 * position).exp()) - 1.0 }
}
