//! Replays a policy on past load, and compares it with the rule of Kubernetes' Horizontal Pod
//! Autoscaler (HPA) at equal VM-hours.
//!
//! Each value is the load during one step. The policy sees it at the end of that step, and the
//! members that it adds serve one start-up time later. The load does not depend on the members.

use std::collections::VecDeque;

use novacron_model::autoscaling::policy::{PredictiveMode, ScalingMetric, ScalingPolicy};
use novacron_model::autoscaling::simulation::{
    ScalingOutcome, ScalingSimulation, ScalingSimulationPoint, ScalingSimulationRequest, VALUES_MAX,
};
use novacron_model::monitoring::collect::float;
use novacron_model::{Error, Result, Seconds, Time};

use super::check;
use super::decide::{Situation, Stabilizer, decide, members_for};
use super::evaluation::predicted_size;
use super::signals::{self, Reading, Readings, Signal};

const POINTS_MAX: usize = 500;
/// HPA ignores a ratio of the metric to its target that is this close to one.
const HPA_TOLERANCE: f64 = 0.1;
const HPA_STABILIZATION: Seconds = Seconds(300);
/// Each round halves the range in which HPA's target is searched.
const SEARCH_ROUNDS: usize = 12;

/// Receives each value with its time, and returns the forecast peak of the load until a member that
/// is added now would serve.
pub type Predict<'a> = &'a mut dyn FnMut(Time, f64) -> Option<f64>;

/// Validates a request. [`simulate`] does so too.
pub fn check_request(request: &ScalingSimulationRequest) -> Result<()> {
    check::policy(&request.policy, "policy")?;
    check::duration("step", request.step, 1..=86_400)?;
    check::duration("startup", request.startup, 0..=86_400)?;
    let values = &request.values;
    if values.len() > VALUES_MAX {
        let message = format!("the series has {} values; the limit is {VALUES_MAX}", values.len());
        return Err(Error::invalid("values", message).hint("use a larger step or a shorter time"));
    }
    if values.iter().all(Option::is_none) {
        return Err(Error::invalid("values", "the series has no values"));
    }
    let is_invalid = |value: &Option<f64>| value.is_some_and(|it| !(0.0..1e15).contains(&it));
    if let Some(position) = values.iter().position(is_invalid) {
        let message = format!("value {} of the series is negative or too large", position + 1);
        return Err(Error::invalid(format!("values[{position}]"), message));
    }
    if signals::horizontal(&request.policy).len() > 1 {
        let message = "a simulation has one series, so the policy must use one metric";
        return Err(Error::invalid("policy.targets", message));
    }
    capacity(request).map(drop)
}

pub fn simulate(
    request: &ScalingSimulationRequest,
    predict: Predict<'_>,
) -> Result<ScalingSimulation> {
    check_request(request)?;
    let replay = Replay { request, capacity: capacity(request)? };
    let (policy, serving) = replay.run_policy(predict);
    let (hpa_target, hpa) = replay.match_hpa(policy.vm_hours);
    let needed = request.values.iter().flatten().map(|load| members_for(*load, replay.capacity));
    let known = float(needed.clone().count() as u64);
    let above_max = float(needed.clone().filter(|size| *size > request.policy.max).count() as u64);
    let ideal: f64 = needed.map(|size| f64::from(request.policy.bounded(size))).sum();
    Ok(ScalingSimulation {
        policy,
        hpa,
        hpa_target,
        ideal_vm_hours: ideal * float(request.step.0) / 3600.0,
        above_max: 100.0 * above_max / known,
        points: replay.points(&serving),
    })
}

fn capacity(request: &ScalingSimulationRequest) -> Result<f64> {
    let policy = &request.policy;
    let of_steps = policy.steps.first().filter(|step| step.metric.is_percentage()).map(|_| 100.0);
    let capacity = request.capacity.or(policy.targets.first().map(|it| it.value)).or(of_steps);
    capacity.filter(|capacity| capacity.is_finite() && *capacity > 0.0).ok_or_else(|| {
        Error::invalid("capacity", "the load that one member can carry is not known")
            .hint("give the policy a target, or set a positive capacity")
    })
}

/// The members of a simulated group.
struct Members {
    serving: u32,
    /// When each starting member will serve, in ascending order.
    starting: VecDeque<Time>,
}

impl Members {
    fn total(&self) -> u32 {
        self.serving + u32::try_from(self.starting.len()).unwrap_or(0)
    }

    fn advance(&mut self, now: Time) {
        while self.starting.front().is_some_and(|ready| *ready <= now) {
            self.starting.pop_front();
            self.serving += 1;
        }
    }

    fn resize(&mut self, size: u32, ready: Time) {
        self.serving = self.serving.min(size);
        self.starting.resize((size - self.serving) as usize, ready);
    }
}

struct Replay<'a> {
    request: &'a ScalingSimulationRequest,
    capacity: f64,
}

impl Replay<'_> {
    fn time(&self, position: usize) -> Time {
        let start = self.request.start.unwrap_or_default();
        start.plus(Seconds(self.request.step.0 * position as u64))
    }

    /// Runs a rule, which gets the step's position, its load and the members, and returns their new
    /// number. Also returns the serving members of each step.
    fn run(
        &self,
        mut rule: impl FnMut(usize, Option<f64>, &Members) -> u32,
    ) -> (ScalingOutcome, Vec<u32>) {
        let ScalingSimulationRequest { policy, values, step, startup, .. } = self.request;
        let first = values.iter().flatten().next().map_or(0, |it| members_for(*it, self.capacity));
        let mut members = Members { serving: policy.bounded(first), starting: VecDeque::new() };
        let (mut outcome, mut serving) = (ScalingOutcome::default(), Vec::new());
        let (mut known, mut short) = (0.0, 0.0);
        for (position, load) in values.iter().enumerate() {
            members.advance(self.time(position));
            serving.push(members.serving);
            let before = members.total();
            if let Some(load) = load {
                outcome.vm_hours += f64::from(before) * float(step.0) / 3600.0;
                known += 1.0;
                short += f64::from(u8::from(members_for(*load, self.capacity) > members.serving));
            }
            let size = policy.bounded(rule(position, *load, &members));
            outcome.scale_outs += u32::from(size > before);
            outcome.scale_ins += u32::from(size < before);
            members.resize(size, self.time(position + 1).plus(*startup));
        }
        outcome.under_provisioned = 100.0 * short / known;
        (outcome, serving)
    }

    fn run_policy(&self, predict: Predict<'_>) -> (ScalingOutcome, Vec<u32>) {
        let policy: &ScalingPolicy = &self.request.policy;
        let signal = signals::horizontal(policy).pop_first();
        let signal = signal.unwrap_or_else(|| Signal::new(ScalingMetric::Cpu, None));
        let (mut situation, mut stabilizer) = (Situation::default(), Stabilizer::default());
        self.run(|position, load, members| {
            let now = self.time(position + 1);
            let reading = load.map(|total| {
                let average = total / f64::from(members.serving.max(1));
                (signal.clone(), Reading { total, average, complete: true })
            });
            let forecast = load.filter(|_| policy.predictive == PredictiveMode::On);
            let peak = forecast.and_then(|load| predict(self.time(position), load));
            let predictions = peak.map(|peak| (signal.clone(), peak)).into_iter().collect();
            situation.predicted = predicted_size(policy, &predictions, members.total());
            (situation.now, situation.desired) = (now, members.total());
            situation.serving = members.serving;
            let readings: Readings = reading.into_iter().collect();
            let size = decide(policy, &situation, &readings, &mut stabilizer).desired;
            if size > situation.desired {
                situation.scaled_out = Some(now);
            } else if size < situation.desired {
                situation.scaled_in = Some(now);
            }
            size
        })
    }

    /// HPA with its default tolerance and scale-in window, and without a limit on its growth.
    fn run_hpa(&self, target: f64) -> ScalingOutcome {
        let mut stabilizer = Stabilizer::default();
        let rule = |position: usize, load: Option<f64>, members: &Members| {
            let current = members.total();
            let size = load.map_or(current, |load| {
                // Members that are not ready are left out, except that they damp a scale-out.
                let of_ready = load / (target * f64::from(members.serving.max(1)));
                let of_all = load / (target * f64::from(current.max(1)));
                let ratio = if of_ready > 1.0 { of_all.max(1.0) } else { of_ready };
                let is_tolerated = (ratio - 1.0).abs() <= HPA_TOLERANCE && current > 0;
                if is_tolerated { current } else { members_for(load, target) }
            });
            let now = self.time(position + 1);
            let stable = stabilizer.stabilize(now, HPA_STABILIZATION, current, size);
            if size < current { stable.min(current) } else { size }
        };
        self.run(rule).0
    }

    /// The target at which HPA uses the fewest VM-hours that are at least `vm_hours`.
    fn match_hpa(&self, vm_hours: f64) -> (f64, ScalingOutcome) {
        let (mut low, mut high) = (self.capacity / 8.0, self.capacity * 8.0);
        let mut best = (low, self.run_hpa(low));
        for _ in 0..SEARCH_ROUNDS {
            let target = (low * high).sqrt();
            let outcome = self.run_hpa(target);
            if outcome.vm_hours < vm_hours {
                high = target;
                continue;
            }
            low = target;
            if outcome.vm_hours <= best.1.vm_hours {
                best = (target, outcome);
            }
        }
        best
    }

    fn points(&self, serving: &[u32]) -> Vec<ScalingSimulationPoint> {
        let values = &self.request.values;
        let width = values.len().div_ceil(POINTS_MAX);
        let chunks = values.chunks(width).zip(serving.chunks(width)).enumerate();
        let point = |(position, (loads, serving)): (usize, (&[Option<f64>], &[u32]))| {
            let known = loads.iter().flatten();
            let count = float(known.clone().count() as u64);
            (count > 0.0).then(|| ScalingSimulationPoint {
                time: self.time(position * width),
                needed: known.sum::<f64>() / count / self.capacity,
                serving: f64::from(serving.iter().sum::<u32>()) / float(serving.len() as u64),
            })
        };
        chunks.filter_map(point).collect()
    }
}
