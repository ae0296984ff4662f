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
use super::evaluation::{Predictions, predicted_size};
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

/// Validates a request to simulate a policy on a series of past loads. [`simulate`] does so too.
pub fn check_request(request: &ScalingSimulationRequest) -> Result<()> {
    check::policy(&request.policy, "policy")?;
    check::duration("step", request.step, 1..=86_400)?;
    check::duration("startup", request.startup, 0..=86_400)?;

    // `None` is a gap in the series.
    let values = &request.values;
    if values.len() > VALUES_MAX {
        let message = format!("the series has {} values; the limit is {VALUES_MAX}", values.len());
        return Err(Error::invalid("values", message).hint("use a larger step or a shorter time"));
    }
    if values.iter().all(Option::is_none) {
        return Err(Error::invalid("values", "the series has no values"));
    }
    let is_invalid = |value: &Option<f64>| value.is_some_and(|load| !(0.0..1e15).contains(&load));
    if let Some(position) = values.iter().position(is_invalid) {
        let message = format!("value {} of the series is negative or too large", position + 1);
        return Err(Error::invalid(format!("values[{position}]"), message));
    }

    if signals::horizontal(&request.policy).len() > 1 {
        let message = "a simulation has one series, so the policy must use one metric";
        return Err(Error::invalid("policy.targets", message));
    }
    // The request or its policy must also tell how much load one member can carry.
    capacity(request).map(drop)
}

/// Replays the request's policy, and compares it with HPA and with a group that always has the size
/// that its load needs.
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

/// The load that one member can carry: as requested, or the first target, or 100 % if the first
/// step reads a percentage.
fn capacity(request: &ScalingSimulationRequest) -> Result<f64> {
    let policy = &request.policy;
    let from_target = policy.targets.first().map(|target| target.value);
    let from_step = match policy.steps.first() {
        Some(step) if step.metric.is_percentage() => Some(100.0),
        _ => None,
    };

    let capacity = request.capacity.or(from_target).or(from_step);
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

    /// Simulates a group that `rule` scales. Returns its cost and overload, and the number of
    /// serving members in each step of the series.
    ///
    /// `rule` gets a step's position, its load (`None` in a gap) and the members, and returns the
    /// new number of members.
    fn run(
        &self,
        mut rule: impl FnMut(usize, Option<f64>, &Members) -> u32,
    ) -> (ScalingOutcome, Vec<u32>) {
        let ScalingSimulationRequest { policy, values, step, startup, .. } = self.request;

        // The group begins with the size that the first known load needs.
        let first_load = values.iter().flatten().next();
        let initial_size = first_load.map_or(0, |load| members_for(*load, self.capacity));
        let mut members =
            Members { serving: policy.bounded(initial_size), starting: VecDeque::new() };

        let mut outcome = ScalingOutcome::default();
        let mut serving = Vec::new();
        let mut known_steps = 0.0;
        let mut overloaded_steps = 0.0;
        for (position, load) in values.iter().enumerate() {
            members.advance(self.time(position));
            serving.push(members.serving);

            // Starting members cost VM-hours but carry no load. Gaps in the series are not scored.
            let before = members.total();
            if let Some(load) = load {
                outcome.vm_hours += f64::from(before) * float(step.0) / 3600.0;
                known_steps += 1.0;
                if members_for(*load, self.capacity) > members.serving {
                    overloaded_steps += 1.0;
                }
            }

            // The rule sees a step's load only at the end of the step.
            let size = policy.bounded(rule(position, *load, &members));
            outcome.scale_outs += u32::from(size > before);
            outcome.scale_ins += u32::from(size < before);
            members.resize(size, self.time(position + 1).plus(*startup));
        }

        // `check_request` has ensured that at least one step has a load.
        outcome.under_provisioned = 100.0 * overloaded_steps / known_steps;
        (outcome, serving)
    }

    /// Replays the request's policy through the autoscaler's own [`decide`]. With predictive
    /// scaling, `predict` gets each load with its time, and returns the forecast peak, if any.
    ///
    /// Returns the outcome, and the number of serving members in each step of the series.
    fn run_policy(&self, predict: Predict<'_>) -> (ScalingOutcome, Vec<u32>) {
        let policy: &ScalingPolicy = &self.request.policy;
        // `check_request` allows at most one signal. A policy without any ignores the readings, so
        // the CPU signal is only a placeholder.
        let signal = signals::horizontal(policy).pop_first();
        let signal = signal.unwrap_or_else(|| Signal::new(ScalingMetric::Cpu, None));

        let mut situation = Situation::default();
        let mut stabilizer = Stabilizer::default();
        self.run(|position, load, members| {
            let mut readings = Readings::new();
            let mut predictions = Predictions::new();
            // A gap in the series gives no reading, which `decide` treats as a missing metric.
            if let Some(total) = load {
                let average = total / f64::from(members.serving.max(1));
                readings.insert(signal.clone(), Reading { total, average, complete: true });
                if policy.predictive == PredictiveMode::On
                    && let Some(peak) = predict(self.time(position), total)
                {
                    predictions.insert(signal.clone(), peak);
                }
            }

            // The decision is made at the end of the step, when its load is known.
            let now = self.time(position + 1);
            situation.now = now;
            situation.desired = members.total();
            situation.serving = members.serving;
            situation.predicted = predicted_size(policy, &predictions, members.total());

            let size = decide(policy, &situation, &readings, &mut stabilizer).desired;
            // Later decisions count their cool-downs from these times.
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
                let ready_ratio = load / (target * f64::from(members.serving.max(1)));
                let overall_ratio = load / (target * f64::from(current.max(1)));
                let ratio = if ready_ratio > 1.0 { overall_ratio.max(1.0) } else { ready_ratio };
                let is_tolerated = (ratio - 1.0).abs() <= HPA_TOLERANCE && current > 0;
                if is_tolerated { current } else { members_for(load, target) }
            });

            let now = self.time(position + 1);
            let recent_peak = stabilizer.stabilize(now, HPA_STABILIZATION, current, size);
            if size < current { recent_peak.min(current) } else { size }
        };

        let (outcome, _) = self.run(rule);
        outcome
    }

    /// The target at which HPA uses the fewest VM-hours that are at least `vm_hours`.
    fn match_hpa(&self, vm_hours: f64) -> (f64, ScalingOutcome) {
        let mut low = self.capacity / 8.0;
        let mut high = self.capacity * 8.0;
        let mut best_target = low;
        let mut best = self.run_hpa(low);

        // A bisection on a logarithmic scale: the higher the target, the fewer VM-hours.
        for _ in 0..SEARCH_ROUNDS {
            let target = (low * high).sqrt();
            let outcome = self.run_hpa(target);
            if outcome.vm_hours < vm_hours {
                high = target;
                continue;
            }

            low = target;
            if outcome.vm_hours <= best.vm_hours {
                best_target = target;
                best = outcome;
            }
        }

        (best_target, best)
    }

    /// Averages the needed and the serving members into at most [`POINTS_MAX`] points.
    fn points(&self, serving: &[u32]) -> Vec<ScalingSimulationPoint> {
        let values = &self.request.values;
        let width = values.len().div_ceil(POINTS_MAX);
        let chunks = values.chunks(width).zip(serving.chunks(width));

        let mut points = Vec::new();
        for (position, (loads, serving)) in chunks.enumerate() {
            let known = loads.iter().flatten();
            let count = float(known.clone().count() as u64);
            if count > 0.0 {
                points.push(ScalingSimulationPoint {
                    time: self.time(position * width),
                    needed: known.sum::<f64>() / count / self.capacity,
                    serving: f64::from(serving.iter().sum::<u32>()) / float(serving.len() as u64),
                });
            }
        }
        points
    }
}
