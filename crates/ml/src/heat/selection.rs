//! Chooses the method that predicts the heat.
//!
//! Each method manages a simulated fast tier. Its score is the I/O that this tier served, less the
//! I/O of its moves. The method in use changes only for a clear lead, because a change exchanges
//! much of the real fast tier.

use super::Method;
use crate::tiering::MARGIN;

const METHODS: usize = Method::ALL.len();
/// The simulated fast tiers hold this share of the volumes.
const FAST_SHARE: f64 = 0.15;
/// The number of scored steps from which the errors count.
const WARM_UP: usize = 12;
/// Halves the weight of a step in about 140 steps, so that several days count.
const DECAY: f64 = 0.995;
/// The share of all I/O by which a method must lead the one in use to replace it.
const LEAD_MIN: f64 = 0.01;

/// One volume in one step.
pub(super) struct Observation {
    pub volume: usize,
    /// The heat for the planner that each method gave before the step.
    pub heat: [f64; METHODS],
    pub operations: f64,
    /// The operations that a move takes.
    pub move_cost: f64,
}

#[derive(Clone, Debug)]
struct SimulatedTier {
    is_fast: Vec<bool>,
    /// The decayed operations on the slow tier and in moves.
    missed: f64,
}

impl SimulatedTier {
    /// Makes the promotions that pay by the planner's rule, and returns their operations. A free
    /// place is filled without charge, because a real tier is not empty when the scores begin.
    fn rearrange(&mut self, method: Method, observations: &[Observation]) -> f64 {
        let heat = |observation: &Observation| observation.heat[method as usize];
        let capacity = (observations.len() as f64 * FAST_SHARE).ceil() as usize;
        let (mut fast, mut slow): (Vec<_>, Vec<_>) =
            observations.iter().partition(|observation| self.is_fast[observation.volume]);

        let busiest_first = |a: &&Observation, b: &&Observation| heat(b).total_cmp(&heat(a));
        let mut free = capacity.saturating_sub(fast.len());
        let candidates = free.max(capacity.div_ceil(4));
        if candidates < slow.len() {
            slow.select_nth_unstable_by(candidates, busiest_first);
            slow.truncate(candidates);
        }
        slow.sort_unstable_by(busiest_first);
        fast.sort_unstable_by(busiest_first);

        let mut operations = 0.0;
        for candidate in slow.into_iter().filter(|candidate| heat(candidate) > 0.0) {
            if free > 0 {
                free -= 1;
            } else {
                let Some(resident) = fast.last() else { break };
                let cost = candidate.move_cost + resident.move_cost;
                if heat(candidate) <= MARGIN * heat(resident) + cost {
                    continue;
                }

                self.is_fast[resident.volume] = false;
                operations += cost;
                fast.pop();
            }
            self.is_fast[candidate.volume] = true;
        }
        operations
    }
}

#[derive(Clone, Debug)]
pub(super) struct Selection {
    tiers: [SimulatedTier; METHODS],
    /// The decayed operations of all volumes.
    total: f64,
    scored_steps: usize,
    method: Method,
}

impl Selection {
    pub fn new(volumes: usize) -> Self {
        let tier = SimulatedTier { is_fast: vec![false; volumes], missed: 0.0 };
        let tiers = std::array::from_fn(|_| tier.clone());
        Self { tiers, total: 0.0, scored_steps: 0, method: Method::Lfu }
    }

    pub fn score(&mut self, observations: &[Observation]) {
        let total: f64 = observations.iter().map(|observation| observation.operations).sum();
        if total <= 0.0 {
            return;
        }

        for (tier, method) in self.tiers.iter_mut().zip(Method::ALL) {
            let moved = tier.rearrange(method, observations);
            let slow = observations.iter().filter(|observation| !tier.is_fast[observation.volume]);
            let missed: f64 = slow.map(|observation| observation.operations).sum();
            tier.missed = tier.missed * DECAY + missed + moved;
        }

        self.total = self.total * DECAY + total;
        self.scored_steps += 1;
        if self.scored_steps >= WARM_UP {
            self.choose();
        }
    }

    fn choose(&mut self) {
        let baseline = self.baseline();
        let is_learned_better = self.missed(Method::Learned) < self.missed(baseline);
        let best = if is_learned_better { Method::Learned } else { baseline };
        if self.missed(self.method) - self.missed(best) > LEAD_MIN * self.total {
            self.method = best;
        }
    }

    fn missed(&self, method: Method) -> f64 {
        self.tiers[method as usize].missed
    }

    pub fn error(&self, method: Method) -> Option<f64> {
        (self.scored_steps >= WARM_UP).then(|| self.missed(method) / self.total)
    }

    pub fn baseline(&self) -> Method {
        let better =
            |best, other| if self.missed(other) < self.missed(best) { other } else { best };
        [Method::Average, Method::Lru].into_iter().fold(Method::Lfu, better)
    }

    pub fn method(&self) -> Method {
        self.method
    }
}
