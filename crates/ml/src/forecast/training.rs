//! Trains the network that weighs the predictors. The `models` example supplies the series.

use super::features::{Evidence, Features};
pub use super::network::Network;
use super::network::{
    BIAS_ROWS, CONTEXT_ROWS, FEATURE_ROWS, HIDDEN, OUTPUT_ROW, OWN_OUTPUT_ROWS, add_scaled,
};
use super::predictors::{COUNT, Predictors};
use super::{Forecast, Options};
use crate::series::Grid;
use crate::synthetic::Random;
use crate::{Error, Sample};

const STEPS: i32 = 6000;
const BATCH: usize = 128;
/// The first learning rate, which falls to 0.
const RATE: f32 = 0.01;
/// The weight decay of the common parameters, and of those of single predictors.
const DECAY: f32 = 0.02;
const OWN_DECAY: f32 = 0.2;
/// The decay rates of Adam's moving averages.
const MEAN_DECAY: f32 = 0.9;
const SQUARE_DECAY: f32 = 0.995;
/// Limits the gradient of one example, so that a few huge bursts do not decide the result.
const GRADIENT_MAX: f32 = 10.0;

/// One prediction from a past origin, with its outcome.
#[derive(Clone)]
pub struct Example {
    features: Features,
    /// Each predictor's error, as a multiple of the best baseline's mean absolute error.
    errors: [f32; COUNT],
}

/// Like [`forecast`](super::forecast), with another network: for cross-validation.
pub fn forecast_with(
    network: &Network,
    samples: &[Sample],
    options: &Options,
) -> Result<Forecast, Error> {
    super::forecast_with(network, samples, options)
}

/// Up to `count` examples for each of `horizons` (in steps), from the second half of the series.
pub fn examples(
    samples: &[Sample],
    options: &Options,
    horizons: &[usize],
    count: usize,
    random: &mut Random,
) -> Result<Vec<Example>, Error> {
    options.validate()?;
    let seasons = options.season_steps();
    let grid = Grid::new(samples, options.step, seasons.main)?;
    let predictors = Predictors::new(&grid.values, seasons);
    let evidence = Evidence::new(predictors, &grid.observed, options.horizon);

    let mut examples = Vec::new();
    for ahead in horizons.iter().copied().filter(|ahead| *ahead > 0) {
        let origins: Vec<usize> = (grid.values.len() / 2..grid.values.len().saturating_sub(ahead))
            .filter(|origin| grid.observed[*origin] && grid.observed[origin + ahead])
            .collect();
        let Some(unit) = baseline_error(&evidence.predictors, &origins, ahead) else { continue };

        let (before, after, share) = super::neighbours(&evidence.records, ahead);
        for _ in 0..count.min(origins.len()) {
            let origin = origins[random.index(origins.len())];
            let record = &evidence.records[if random.chance(share) { after } else { before }];
            let row = evidence.predictors.predict(origin, ahead);
            let actual = grid.values[origin + ahead];
            examples.push(Example {
                features: evidence.features(record, origin, ahead, &row),
                errors: row.values.map(|value| ((value - actual) / unit) as f32),
            });
        }
    }
    Ok(examples)
}

/// The mean absolute error of the best baseline. It is at least a fiftieth of the worst one's, so
/// that a series that repeats exactly has a finite weight. `None` for a constant series.
fn baseline_error(predictors: &Predictors, origins: &[usize], ahead: usize) -> Option<f64> {
    let mut sums = [0.0; 3];
    for origin in origins {
        let mut value = predictors.values[*origin];
        let seasons = [None, predictors.seasons.main, predictors.seasons.long];
        for (sum, season) in sums.iter_mut().zip(seasons) {
            let lag = season.map(|season| ahead.next_multiple_of(season));
            let earlier = lag.and_then(|lag| (origin + ahead).checked_sub(lag));
            value = earlier.map_or(value, |index| predictors.values[index]);
            *sum += (predictors.values[origin + ahead] - value).abs();
        }
    }

    let worst = sums.into_iter().fold(0.0, f64::max);
    let best = sums.into_iter().fold(worst, f64::min);
    (worst > 0.0).then(|| best.max(worst / 50.0) / origins.len() as f64)
}

/// Minimizes the mean absolute error with Adam and weight decay. The same examples give the same
/// network.
pub fn train(examples: &[&Example]) -> Network {
    let mut random = Random::new(1);
    let mut network = Network::zero();
    if examples.is_empty() {
        return network;
    }

    for parameter in network.rows[..BIAS_ROWS].as_flattened_mut() {
        *parameter = (0.15 * random.normal()) as f32;
    }

    let mut moments = vec![(0.0, 0.0); network.rows.len() * HIDDEN];
    for step in 1..=STEPS {
        let mut gradient = Network::zero();
        for _ in 0..BATCH {
            add_gradient(&network, examples[random.index(examples.len())], &mut gradient);
        }

        let rate = RATE * (1.0 - step as f32 / STEPS as f32);
        let corrections = [MEAN_DECAY, SQUARE_DECAY].map(|decay| 1.0 - decay.powi(step));
        let slopes = gradient.rows.as_flattened();
        for (index, parameter) in network.rows.as_flattened_mut().iter_mut().enumerate() {
            let (mean, square) = &mut moments[index];
            *mean += (1.0 - MEAN_DECAY) * (slopes[index] - *mean);
            *square += (1.0 - SQUARE_DECAY) * (slopes[index].powi(2) - *square);
            let direction = *mean / corrections[0] / ((*square / corrections[1]).sqrt() + 1e-3);
            let decay = if index < BIAS_ROWS * HIDDEN { DECAY } else { OWN_DECAY };
            *parameter -= rate * (direction + decay * *parameter);
        }
    }
    network
}

/// Adds the gradient of the example's absolute error.
fn add_gradient(network: &Network, example: &Example, gradient: &mut Network) {
    let Example { features, errors } = example;
    let activations = network.activate(features);
    let error: f32 =
        activations.shares.iter().zip(errors).map(|(share, error)| share * error).sum();
    let score_slopes: [f32; COUNT] = std::array::from_fn(|column| {
        error.signum() * activations.shares[column] * (errors[column] - error)
    });

    let size: f32 = score_slopes.iter().map(|slope| slope.abs()).sum();
    let limit = GRADIENT_MAX / size.max(GRADIENT_MAX);

    let mut common = [0.0; HIDDEN];
    for (column, slope) in score_slopes.into_iter().enumerate() {
        // Most predictors have a negligible share.
        if slope.abs() <= size * 1e-3 {
            continue;
        }

        let slope = slope * limit;
        let hidden = &activations.hidden[column];
        add_scaled(&mut gradient.rows[OUTPUT_ROW], hidden, slope);
        add_scaled(&mut gradient.rows[OWN_OUTPUT_ROWS + column], hidden, slope);

        let output = network.output_weights(column);
        let units = std::array::from_fn(|i| if hidden[i] > 0.0 { slope * output[i] } else { 0.0 });
        add_scaled(&mut gradient.rows[BIAS_ROWS + column], &units, 1.0);
        add_scaled(&mut common, &units, 1.0);
        for (row, inputs) in gradient.rows[FEATURE_ROWS..].iter_mut().zip(&features.predictors) {
            add_scaled(row, &units, inputs[column]);
        }
    }

    for (row, input) in gradient.rows[CONTEXT_ROWS..].iter_mut().zip(features.context) {
        add_scaled(row, &common, input);
    }
}
