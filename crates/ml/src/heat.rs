//! Predicts the I/O of volumes in the next steps, with LRU and LFU as baselines.
//!
//! The prediction is a non-negative sum of simple estimates: averages over several time scales, a
//! trend, and the same time on earlier days and weeks. The weights are learned online, by
//! expectation maximization of the Poisson likelihood. Each volume has its own weights, which start
//! from those of all volumes together.
//!
//! A burst that the prediction missed may recur at any time, and a tier cannot be refilled in one
//! step. No prediction is therefore below the volume's average of such bursts.

use crate::{DAY, WEEK};

/// The number of steps that a prediction covers.
pub const HORIZON: usize = 2;
/// The number of steps of history that are worth reading: three weeks of hours.
pub const HISTORY: usize = 504;
/// The number of scored steps from which the model may replace its baselines.
pub const WARM_UP: usize = 12;

/// The windows of the moving averages, in steps. The last one is the plain mean.
const WINDOWS: [f64; 6] = [1.0, 2.0, 4.0, 16.0, 64.0, f64::MAX];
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
/// A baseline replaces the model if the model's error exceeds this multiple of its own. The errors
/// ignore moves, and a change of method exchanges much of the fast tier.
const TOLERANCE: f64 = 1.1;
const SCORE_DECAY: f64 = 0.98;
const SCORED_STEPS: usize = 200;
/// Methods are scored by the I/O outside their top fifth of the volumes.
const SCORED_SHARE: f64 = 0.2;

type Vector = [f64; ESTIMATES];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Learned,
    /// Least recently used: the I/O of the last step, and for the others their order of use.
    Lru,
    /// Least frequently used: the mean I/O of all steps.
    Lfu,
}

impl Method {
    pub const ALL: [Self; 3] = [Self::Learned, Self::Lru, Self::Lfu];

    pub fn name(self) -> &'static str {
        match self {
            Self::Learned => "learned",
            Self::Lru => "LRU",
            Self::Lfu => "LFU",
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
        let (mut daily, mut weekly) = (0.0, 0.0);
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
        let (prior, own) = (PRIOR_STEPS * (self.mean() + 1e-6), &self.evidence);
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
    /// The decayed I/O that each method missed, and that of all volumes.
    missed: [f64; 3],
    total: f64,
    scored_steps: usize,
}

impl HeatModel {
    /// `step` is in milliseconds.
    pub fn new(volumes: usize, step: i64) -> Self {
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
        };
        let volumes = vec![volume; volumes];
        Self { volumes, shared: Evidence::default(), missed: [0.0; 3], total: 0.0, scored_steps: 0 }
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
        let known = || self.volumes.iter().zip(counts).filter(|(volume, _)| volume.age > 0);
        let total: f64 = known().map(|(_, count)| usable(*count)).sum();
        if total <= 0.0 {
            return;
        }
        let mut ranked = Vec::new();
        for method in Method::ALL {
            ranked.clear();
            ranked.extend(known().map(|(volume, count)| (volume.value(method), usable(*count))));
            let last_fast = ((ranked.len() - 1) as f64 * SCORED_SHARE) as usize;
            let (_, _, slow) = ranked.select_nth_unstable_by(last_fast, |a, b| b.0.total_cmp(&a.0));
            let missed = &mut self.missed[method as usize];
            *missed = *missed * SCORE_DECAY + slow.iter().map(|(_, count)| count).sum::<f64>();
        }
        self.total = self.total * SCORE_DECAY + total;
        self.scored_steps += 1;
    }

    /// The share of recent I/O that fell outside the method's top fifth of the volumes. `None`
    /// until [`WARM_UP`] steps had I/O.
    pub fn error(&self, method: Method) -> Option<f64> {
        (self.scored_steps >= WARM_UP).then(|| self.missed[method as usize] / self.total)
    }

    /// The baseline with the smaller error.
    pub fn baseline(&self) -> Method {
        let missed = |method: Method| self.missed[method as usize];
        if missed(Method::Lru) < missed(Method::Lfu) { Method::Lru } else { Method::Lfu }
    }

    /// The learned model, unless it has too little data, or a baseline or chance is clearly better.
    pub fn method(&self) -> Method {
        let of_chance = 1.0 - SCORED_SHARE;
        match self.error(Method::Learned).zip(self.error(self.baseline())) {
            Some((learned, baseline)) if learned <= TOLERANCE * baseline.min(of_chance) => {
                Method::Learned
            }
            _ => self.baseline(),
        }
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
