//! The network that gives each predictor its share of a forecast.
//!
//! One hidden layer, which all predictors have in common, reads a predictor's features and the
//! context, and scores the predictor. The shares are the softmax of the scores, so a forecast always
//! lies between the lowest and the highest prediction. The idea is that of feature-based forecast
//! model averaging (FFORMA).

use std::fmt;
use std::sync::LazyLock;

use super::features::{CONTEXT, Features, PER_PREDICTOR};
use super::predictors::COUNT;
use crate::stats;

/// A prediction this many typical errors from the others keeps half of its share.
const OUTLIER_DISTANCE: f32 = 2.5;
/// A share below this part of the largest one is left out of the median, for speed.
const NEGLIGIBLE: f32 = 0.01;

pub const HIDDEN: usize = 16;
/// One number for each hidden unit.
pub type Units = [f32; HIDDEN];

/// The rows of the parameters: the input weights of a predictor's features and of the context, the
/// common output weights, and each predictor's bias and its addition to the output weights.
pub const FEATURE_ROWS: usize = 0;
pub const CONTEXT_ROWS: usize = FEATURE_ROWS + PER_PREDICTOR;
pub const OUTPUT_ROW: usize = CONTEXT_ROWS + CONTEXT;
pub const BIAS_ROWS: usize = OUTPUT_ROW + 1;
pub const OWN_OUTPUT_ROWS: usize = BIAS_ROWS + COUNT;
pub const ROWS: usize = OWN_OUTPUT_ROWS + COUNT;

static BUILT_IN: LazyLock<Network> = LazyLock::new(|| {
    let mut network = Network::zero();
    let numbers = include_str!("network.txt").split_whitespace().flat_map(str::parse::<f32>);
    for (parameter, number) in network.rows.as_flattened_mut().iter_mut().zip(numbers) {
        *parameter = number;
    }
    network
});

/// The trained parameters. They are displayed in the format of `network.txt`.
#[derive(Clone, Debug, PartialEq)]
pub struct Network {
    pub(super) rows: Vec<Units>,
}

/// The result of the network for one set of features.
pub struct Activations {
    pub hidden: [Units; COUNT],
    /// They add up to 1.
    pub shares: [f32; COUNT],
}

impl Network {
    /// The network that [`forecast`](super::forecast) uses.
    pub fn built_in() -> &'static Self {
        &BUILT_IN
    }

    pub(super) fn zero() -> Self {
        Self { rows: vec![[0.0; HIDDEN]; ROWS] }
    }

    /// Runs the forward pass, which gives each available predictor its share of the forecast.
    pub(super) fn activate(&self, features: &Features) -> Activations {
        let mut common = [0.0; HIDDEN];
        for (weights, input) in self.rows[CONTEXT_ROWS..].iter().zip(features.context) {
            add_scaled(&mut common, weights, input);
        }

        let mut hidden = [[0.0; HIDDEN]; COUNT];
        let mut scores = [f32::NEG_INFINITY; COUNT];
        for column in (0..COUNT).filter(|column| features.available[*column]) {
            let mut units = common;
            add_scaled(&mut units, &self.rows[BIAS_ROWS + column], 1.0);
            for (weights, inputs) in self.rows[FEATURE_ROWS..].iter().zip(&features.predictors) {
                add_scaled(&mut units, weights, inputs[column]);
            }
            hidden[column] = units.map(|unit| if unit > 0.0 { unit } else { 0.0 });
            let output = self.output_weights(column);
            scores[column] = hidden[column].iter().zip(output).map(|(a, b)| a * b).sum();
        }

        let highest = scores.into_iter().fold(f32::NEG_INFINITY, f32::max);
        // Smaller shares would be subnormal numbers in training, which are slow.
        let shares = scores.map(|score| score - highest);
        let shares = shares.map(|score| if score > -20.0 { score.exp() } else { 0.0 });

        let shares = discount_outliers(shares, &features.positions);
        let sum: f32 = shares.iter().sum();
        Activations { hidden, shares: shares.map(|share| share / sum) }
    }

    pub(super) fn output_weights(&self, column: usize) -> Units {
        let mut weights = self.rows[OUTPUT_ROW];
        add_scaled(&mut weights, &self.rows[OWN_OUTPUT_ROWS + column], 1.0);
        weights
    }
}

/// Lowers the shares of predictions that are far from the weighted median. After a level shift, even
/// a small share of the old level would be a large error.
fn discount_outliers(shares: [f32; COUNT], positions: &[f32; COUNT]) -> [f32; COUNT] {
    let pairs = positions.iter().zip(shares).filter(|(_, share)| *share > NEGLIGIBLE);
    let mut pairs: Vec<_> =
        pairs.map(|(position, share)| ((*position).into(), share.into())).collect();
    let median = stats::weighted_median(&mut pairs) as f32;
    std::array::from_fn(|i| {
        shares[i] / (1.0 + ((positions[i] - median) / OUTLIER_DISTANCE).powi(2))
    })
}

impl fmt::Display for Network {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in self.rows.as_flattened().chunks(HIDDEN / 2) {
            let numbers: Vec<String> = line.iter().map(|number| format!("{number:.4}")).collect();
            writeln!(formatter, "{}", numbers.join(" "))?;
        }
        Ok(())
    }
}

#[inline]
pub fn add_scaled(sums: &mut Units, values: &Units, factor: f32) {
    for (sum, value) in sums.iter_mut().zip(values) {
        *sum += value * factor;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_holds_exactly_the_parameters_of_the_network() {
        assert_eq!(Network::built_in().to_string(), include_str!("network.txt"));
    }
}
