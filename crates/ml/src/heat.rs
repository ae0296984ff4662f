//! Predicts the I/O of volumes in the next steps, with the learned model or a simple baseline.
//!
//! The prediction is a non-negative sum of simple estimates: averages over several time scales, a
//! trend, and the same time on earlier days and weeks. The weights are learned online, by
//! expectation maximization of the Poisson likelihood. Each volume has its own weights, which start
//! from those of all volumes together.
//!
//! A burst that the prediction missed may recur at any time, and a tier cannot be refilled in one
//! step. No prediction is therefore below the volume's average of such bursts.

mod selection;

use crate::tiering::MOVE_COST;
use crate::{DAY, WEEK};
use selection::{Observation, Selection};

/// The number of steps that a prediction covers.
pub const HORIZON: usize = 2;
/// The number of steps of history that are worth reading: three weeks of hours.
pub const HISTORY: usize = 504;

/// The windows of the moving averages, in steps. The last one is the plain mean.
const WINDOWS: [f64; 6] = [1.0, 2.0, 4.0, 16.0, 64.0, f64::MAX];
/// The position in [`WINDOWS`] of the average that is also a baseline.
const BASELINE_WINDOW: usize = 3;
const ESTIMATES: usize = WINDOWS.len() + 4;
/// The shared weights count as this many steps of a volume's own history.
const PRIOR_STEPS: f64 = 4.0;
const OWN_DECAY: f64 = 0.98;
const SHARED_DECAY: f64 = 0.9;
/// Lets an estimate recover after a time in which it was useless.
const WEIGHT_MIN: f64 = 0.005;
/// The I/O above this multiple of its prediction is a burst.
const BURST_FACTOR: f64 = 2.0;
const BURST_WINDOW: f64 = 128.0;
/// The number of latest steps on which the methods are compared.
pub const SCORED_STEPS: usize = 200;

type Vector = [f64; ESTIMATES];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Learned,
    /// Least recently used: the I/O of the last step, and for the others their order of use.
    Lru,
    /// Least frequently used: the mean I/O of all steps.
    Lfu,
    /// The exponential moving average over 16 steps.
    Average,
}

impl Method {
    pub const ALL: [Self; 4] = [Self::Learned, Self::Lru, Self::Lfu, Self::Average];

    pub fn name(self) -> &'static str {
        match self {
            Self::Learned => "learned",
            Self::Lru => "LRU",
            Self::Lfu => "LFU",
            Self::Average => "moving average",
        }
    }

    /// The number of horizons for which a prediction is expected to hold, and in which a move must
    /// therefore pay for itself. The planner's heat is the prediction times this.
    pub fn payback_horizons(self) -> f64 {
        match self {
            Self::Lru => 1.0,
            Self::Learned => 2.0,
            Self::Lfu | Self::Average => 8.0,
        }
    }
}

/// The I/O that each estimate explained, and the I/O that it predicted. Their ratio is its weight.
#[derive(Clone, Debug, Default)]
struct Evidence {
    explained: Vector,
    predicted: Vector,
}

impl Evidence {
    fn decay(&mut self, factor: f64) {
        for value in self.explained.iter_mut().chain(&mut self.predicted) {
            *value *= factor;
        }
    }
}

/// The average I/O at each position of a period. It is empty if the period does not apply.
#[derive(Clone, Debug)]
struct Profile(Vec<f64>);

impl Profile {
    fn new(period: i64, step: i64) -> Self {
        let steps = (period / step.max(1)) as usize;
        let applies = period % step.max(1) == 0 && (HORIZON + 1..=HISTORY).contains(&steps);
        Self(vec![0.0; if applies { steps } else { 0 }])
    }

    fn add(&mut self, age: usize, count: f64, window: usize) {
        let length = self.0.len();
        if length > 0 {
            let average = &mut self.0[age % length];
            *average += (count - *average) / (age / length + 1).min(window) as f64;
        }
    }

    fn at(&self, age: usize) -> Option<f64> {
        (!self.0.is_empty() && age >= self.0.len()).then(|| self.0[age % self.0.len()])
    }
}

#[derive(Clone, Debug)]
struct Volume {
    /// The number of observed steps.
    age: usize,
    averages: [f64; WINDOWS.len()],
    /// The average of square roots, on which a single burst has little effect.
    root_average: f64,
    day: Profile,
    week: Profile,
    recency: f64,
    evidence: Evidence,
    /// The counts of the last steps, and the estimates and weights from the time before each.
    counts: [f64; HORIZON],
    predictions: [(Vector, Vector); HORIZON],
    prediction: f64,
    /// The average I/O per step in bursts.
    bursts: f64,
    /// The operations that a move takes.
    move_cost: f64,
}

impl Volume {
    fn mean(&self) -> f64 {
        self.averages[WINDOWS.len() - 1]
    }

    fn value(&self, method: Method) -> f64 {
        match method {
            Method::Learned => self.prediction.max(self.bursts),
            Method::Lru => self.recency,
            Method::Lfu => self.mean(),
            Method::Average => self.averages[BASELINE_WINDOW],
        }
    }

    /// Compares the prediction whose horizon ends with this step to the real I/O.
    fn learn(&mut self, count: f64, shared: &mut Evidence) {
        self.counts[self.age % HORIZON] = count;
        if self.age < HORIZON {
            return;
        }

        let (estimates, weights) = &self.predictions[self.age % HORIZON];
        let actual = self.counts.iter().sum::<f64>() / HORIZON as f64;
        let ratio = actual / (dot(estimates, weights) + 1e-9);

        self.evidence.decay(OWN_DECAY);
        for (index, (estimate, weight)) in estimates.iter().zip(weights).enumerate() {
            for evidence in [&mut self.evidence, &mut *shared] {
                evidence.explained[index] += ratio * weight * estimate;
                evidence.predicted[index] += estimate;
            }
        }
    }

    fn add(&mut self, count: f64) {
        let steps = (self.age + 1) as f64;
        for (average, window) in self.averages.iter_mut().zip(WINDOWS) {
            *average += (count - *average) / window.min(steps);
        }
        self.root_average += (count.sqrt() - self.root_average) / steps.min(16.0);

        let burst = (count - BURST_FACTOR * self.prediction).max(0.0);
        self.bursts += (burst - self.bursts) / steps.min(BURST_WINDOW);

        self.day.add(self.age, count, 5);
        self.week.add(self.age, count, 2);
        self.recency = if count > 0.0 { count } else { self.recency.min(1.0) * 0.5 };
        self.age += 1;
    }

    fn predict(&mut self, shared: &Vector) {
        let mut daily = 0.0;
        let mut weekly = 0.0;
        for age in self.age..self.age + HORIZON {
            let of_day = self.day.at(age).unwrap_or(self.mean());
            daily += of_day / HORIZON as f64;
            weekly += self.week.at(age).unwrap_or(of_day) / HORIZON as f64;
        }

        let trend = (2.0 * self.averages[1] - self.averages[2]).max(0.0);
        let mut estimates = [0.0; ESTIMATES];
        let (averages, others) = estimates.split_at_mut(WINDOWS.len());
        averages.copy_from_slice(&self.averages);
        others.copy_from_slice(&[daily, weekly, self.root_average.powi(2), trend]);

        let prior = PRIOR_STEPS * (self.mean() + 1e-6);
        let own = &self.evidence;
        let weights: Vector = std::array::from_fn(|index| {
            (own.explained[index] + prior * shared[index]) / (own.predicted[index] + prior)
        });

        self.prediction = dot(&estimates, &weights);
        self.predictions[(self.age - 1) % HORIZON] = (estimates, weights);
    }
}

fn dot(left: &Vector, right: &Vector) -> f64 {
    left.iter().zip(right).map(|(left, right)| left * right).sum()
}

/// The model of a set of volumes. Each step is scored before it is learned from.
#[derive(Clone, Debug)]
pub struct HeatModel {
    volumes: Vec<Volume>,
    shared: Evidence,
    selection: Selection,
}

impl HeatModel {
    /// `sizes` has the bytes that a move of each volume copies. `step` is in milliseconds.
    pub fn new(sizes: &[u64], step: i64) -> Self {
        let volume = Volume {
            age: 0,
            averages: [0.0; WINDOWS.len()],
            root_average: 0.0,
            day: Profile::new(DAY, step),
            week: Profile::new(WEEK, step),
            recency: 0.0,
            evidence: Evidence::default(),
            counts: [0.0; HORIZON],
            predictions: [([0.0; ESTIMATES], [0.0; ESTIMATES]); HORIZON],
            prediction: 0.0,
            bursts: 0.0,
            move_cost: 0.0,
        };

        let with_size =
            |bytes: &u64| Volume { move_cost: *bytes as f64 * MOVE_COST, ..volume.clone() };
        let volumes = sizes.iter().map(with_size).collect();
        Self { volumes, shared: Evidence::default(), selection: Selection::new(sizes.len()) }
    }

    /// Adds one step: the operations of each volume, or NaN for one that does not exist yet.
    pub fn observe(&mut self, counts: &[f64]) {
        self.score(counts);
        self.learn(counts);
    }

    /// Adds the step at `position` of a history of [`HISTORY`] steps. Old steps are not scored,
    /// which saves time, because their scores would have decayed.
    pub fn replay(&mut self, position: usize, counts: &[f64]) {
        if position + SCORED_STEPS >= HISTORY {
            self.score(counts);
        }
        self.learn(counts);
    }

    fn learn(&mut self, counts: &[f64]) {
        self.shared.decay(SHARED_DECAY);
        for (volume, count) in self.volumes.iter_mut().zip(counts) {
            if volume.age > 0 || !count.is_nan() {
                volume.learn(usable(*count), &mut self.shared);
                volume.add(usable(*count));
            }
        }

        let Evidence { explained, predicted } = &self.shared;
        let shared: Vector = std::array::from_fn(|index| {
            let weight = (explained[index] + 1e-3 / ESTIMATES as f64) / (predicted[index] + 1e-3);
            weight.max(WEIGHT_MIN)
        });

        for volume in self.volumes.iter_mut().filter(|volume| volume.age > 0) {
            volume.predict(&shared);
        }
    }

    fn score(&mut self, counts: &[f64]) {
        let steps = Method::ALL.map(|method| HORIZON as f64 * method.payback_horizons());
        let volumes = self.volumes.iter().zip(counts).enumerate();
        let known = volumes.filter(|(_, (volume, _))| volume.age > 0);
        let observations = known.map(|(index, (volume, count))| Observation {
            volume: index,
            heat: Method::ALL.map(|method| volume.value(method) * steps[method as usize]),
            operations: usable(*count),
            move_cost: volume.move_cost,
        });
        self.selection.score(&observations.collect::<Vec<_>>());
    }

    /// The recent I/O outside a fast tier that the method manages, and that of its moves, as a
    /// share of all I/O. `None` until enough steps had I/O.
    pub fn error(&self, method: Method) -> Option<f64> {
        self.selection.error(method)
    }

    /// The baseline with the smallest error.
    pub fn baseline(&self) -> Method {
        self.selection.baseline()
    }

    /// The method to plan with: LFU at first, and then the last one that had a clear lead.
    pub fn method(&self) -> Method {
        self.selection.method()
    }

    /// The operations of each volume in the next [`HORIZON`] steps together.
    pub fn predict(&self, method: Method) -> Vec<f64> {
        self.volumes.iter().map(|volume| volume.value(method) * HORIZON as f64).collect()
    }

    /// Like the learned prediction, but without the allowance for bursts.
    pub fn predict_regular(&self) -> Vec<f64> {
        self.volumes.iter().map(|volume| volume.prediction * HORIZON as f64).collect()
    }
}

fn usable(count: f64) -> f64 {
    if count.is_finite() { count.clamp(0.0, 1e15) } else { 0.0 }
}
