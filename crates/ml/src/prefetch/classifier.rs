//! An online logistic regression over categorical features, with a threshold that holds the
//! precision of its recommendations.

const FEATURES: usize = 17;
/// Each feature is a pair of numbers below this one.
const VALUES: usize = 32;
const LEARNING_RATE: f64 = 0.2;
/// Keeps the steps of the weights large enough to follow a change of the workload.
const SQUARES_MAX: f64 = 1000.0;
/// The log-odds of a candidate that no rule expects, before the weights are added.
const UNEXPECTED: f64 = -0.5;
/// The share of the recommendations that should be read.
const PRECISION: f64 = 0.87;
const THRESHOLD_STEP: f64 = 0.005;

#[derive(Clone, Copy, Debug)]
pub(super) struct Features {
    /// Whether a fixed rule expects the read. This decides until the weights are learned.
    is_expected: bool,
    /// Into the weights.
    indexes: [u16; FEATURES],
}

impl Features {
    pub fn new(is_expected: bool, pairs: &[(usize, usize); FEATURES]) -> Self {
        let indexes = std::array::from_fn(|feature| {
            let (row, column) = pairs[feature];
            ((feature * VALUES + row.min(VALUES - 1)) * VALUES + column.min(VALUES - 1)) as u16
        });
        Self { is_expected, indexes }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Classifier {
    /// Each weight, and the sum of its squared gradients, which scales its steps.
    weights: Vec<(f64, f64)>,
    /// The log-odds of an expected candidate, before the weights are added.
    expected: f64,
    threshold: f64,
}

impl Default for Classifier {
    fn default() -> Self {
        let weights = vec![(0.0, 1.0); FEATURES * VALUES * VALUES];
        Self { weights, expected: 2.0, threshold: 0.75 }
    }
}

impl Classifier {
    /// The probability from which a candidate is recommended.
    pub fn threshold(&self) -> f64 {
        self.threshold
    }

    pub fn probability(&self, features: &Features) -> f64 {
        let weights = features.indexes.iter().map(|index| self.weights[usize::from(*index)].0);
        let prior = if features.is_expected { self.expected } else { UNEXPECTED };
        1.0 / (1.0 + (-prior - weights.sum::<f64>()).exp())
    }

    pub fn learn(&mut self, features: &Features, was_read: bool) {
        let error = f64::from(u8::from(was_read)) - self.probability(features);
        if features.is_expected {
            self.expected += 0.01 * error;
        }

        for index in features.indexes {
            let (weight, squares) = &mut self.weights[usize::from(index)];
            *squares = (*squares + error * error).min(SQUARES_MAX);
            *weight += LEARNING_RATE * error / squares.sqrt();
        }
    }

    /// Learns from the outcome of a recommendation.
    pub fn adjust_threshold(&mut self, was_read: bool) {
        let change = THRESHOLD_STEP * (PRECISION - f64::from(u8::from(was_read)));
        self.threshold = (self.threshold + change).clamp(0.5, 0.95);
    }
}
