//! Decides the size of a group from its policy and the current metrics. The autoscaler and the
//! replay of past load both use it.

use std::collections::VecDeque;

use novacron_model::autoscaling::policy::{
    MEMBERS_MAX, PredictiveMode, ScalingMetric, ScalingPolicy, ScalingStep,
};
use novacron_model::{Seconds, Time};

use super::signals::{self, Readings, Signal};

/// The state of a group at an evaluation.
#[derive(Debug, Clone, Copy, Default)]
pub struct Situation {
    pub now: Time,
    pub desired: u32,
    pub serving: u32,
    /// The metrics do not show the effect of the newest member yet.
    pub settling: bool,
    pub scaled_out: Option<Time>,
    pub scaled_in: Option<Time>,
    /// The size for the forecast load.
    pub predicted: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recommendation {
    pub desired: u32,
    pub cause: Cause,
    pub reactive: u32,
    pub scheduled: Option<u32>,
    /// A metric that is missing or incomplete, and therefore prevents a scale-in.
    pub missing: Option<ScalingMetric>,
}

/// The rule that determined the size. A `usize` is its position in the policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    Size,
    Target(usize),
    Step(usize),
    Forecast,
    Schedule,
    Stabilization,
    /// A cool-down or a missing metric, or no rule matched.
    Unchanged,
}

/// The largest recommendation of the recent past.
#[derive(Debug, Clone, Default)]
pub struct Stabilizer {
    /// Sizes in descending order, each with the last time at which it was recommended.
    recent: VecDeque<(Time, u32)>,
}

impl Stabilizer {
    /// Adds a recommendation and returns the largest one in the window. A new stabilizer assumes
    /// that `current` was just recommended, so that a new leader waits for a whole window.
    pub fn stabilize(&mut self, now: Time, window: Seconds, current: u32, size: u32) -> u32 {
        // It also starts over if the clock was set back.
        if self.recent.back().is_none_or(|(time, _)| *time > now) {
            self.recent = VecDeque::from([(now, current)]);
        }

        // An earlier size that does not exceed this one can never be the largest again.
        self.recent.retain(|(time, earlier)| *earlier > size && time.plus(window) > now);
        self.recent.push_back((now, size));
        self.recent.front().map_or(size, |(_, largest)| *largest)
    }
}

/// The number of members that keeps the load of each at or below `target`.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is clamped")]
pub fn members_for(load: f64, target: f64) -> u32 {
    // A load that equals the target except for rounding needs no further member.
    (load / target - 1e-9).ceil().clamp(0.0, f64::from(1000 * MEMBERS_MAX)) as u32
}

/// Recommends the size of a group. It starts from the size for the current load, and then applies
/// the forecast, the rules that delay a change, the schedules and the policy's limits.
///
/// If the policy uses metrics, the call also records a size in `stabilizer`, which limits later
/// scale-ins. Pass the same stabilizer for each decision of a group.
pub fn decide(
    policy: &ScalingPolicy,
    situation: &Situation,
    readings: &Readings,
    stabilizer: &mut Stabilizer,
) -> Recommendation {
    let Situation { now, desired: current, .. } = *situation;
    let is_missing = |signal: &Signal| readings.get(signal).is_none_or(|reading| !reading.complete);
    let missing =
        signals::horizontal(policy).into_iter().find(is_missing).map(|signal| signal.metric);

    // Without metrics, `reactive` is the configured size, to which no forecast or delay applies.
    let (reactive, mut cause) = reactive_size(policy, situation, readings);
    let mut size = reactive;
    if policy.uses_metrics() {
        // A forecast only adds members, so a wrong one cannot leave the current load unserved.
        if policy.predictive == PredictiveMode::On
            && let Some(predicted) = situation.predicted
            && predicted > size
        {
            size = predicted;
            cause = Cause::Forecast;
        }

        // A missing or incomplete metric looks like less load, so it must not shrink the group.
        if missing.is_some() && size < current {
            size = current;
            cause = Cause::Unchanged;
        }

        // The stabilizer records every recommendation, and returns the largest in its window. A
        // scale-in stops at that peak, so that a short dip in the load removes no member.
        let bounded = policy.bounded(size);
        let recent_peak = stabilizer.stabilize(now, policy.stabilization, current, bounded);
        if size < current && recent_peak > bounded {
            size = recent_peak.min(current);
            cause = Cause::Stabilization;
        }

        if is_cooling_down(policy, situation, size) {
            size = current;
            cause = Cause::Unchanged;
        }
    }

    // Schedules come last, so that a cool-down does not delay them.
    let active = policy.schedules.iter().filter(|schedule| schedule.includes(now));
    let scheduled = active.map(|schedule| schedule.min).max();
    if let Some(floor) = scheduled
        && floor > size
    {
        size = floor;
        cause = Cause::Schedule;
    }

    Recommendation { desired: policy.bounded(size), cause, reactive, scheduled, missing }
}

/// Returns the size for the current load, and the rule that asks for it: the largest size that a
/// target or a step asks for, or the current size if none applies.
///
/// A target is a load to maintain for each member. A step adds or removes a fixed number of members
/// while a metric is within its thresholds.
fn reactive_size(
    policy: &ScalingPolicy,
    situation: &Situation,
    readings: &Readings,
) -> (u32, Cause) {
    if !policy.uses_metrics() {
        return (policy.initial_size(), Cause::Size);
    }

    // A target without a reading is skipped. `decide` then keeps the group from shrinking.
    let targets = policy.targets.iter().enumerate().filter_map(|(position, target)| {
        let reading = readings.get(&Signal::new(target.metric, target.query.as_deref()))?;
        Some((members_for(reading.total, target.value), Cause::Target(position)))
    });

    // One step applies: a scale-out before a scale-in, and then the largest change.
    let matching = policy.steps.iter().enumerate().filter(|(_, step)| step_matches(step, readings));
    let step = matching.max_by_key(|(_, step)| (step.change > 0, step.change.unsigned_abs()));
    let step = step.map(|(position, step)| {
        let Situation { desired, serving, settling, .. } = *situation;
        // A scale-out counts from the serving members, because those that are starting were already
        // added for this load. It waits while the group is `settling`: the metrics do not show the
        // effect of the newest member yet.
        let size = match step.change {
            ..0 => desired.saturating_add_signed(step.change),
            _ if settling => desired,
            _ => desired.max(serving.saturating_add_signed(step.change)),
        };
        (size, Cause::Step(position))
    });

    let largest = targets.chain(step).max_by_key(|(size, _)| *size);
    largest.unwrap_or((situation.desired, Cause::Unchanged))
}

fn step_matches(step: &ScalingStep, readings: &Readings) -> bool {
    readings.get(&Signal::new(step.metric, step.query.as_deref())).is_some_and(|reading| {
        step.above.is_none_or(|above| reading.average > above)
            && step.below.is_none_or(|below| reading.average < below)
    })
}

fn is_cooling_down(policy: &ScalingPolicy, situation: &Situation, size: u32) -> bool {
    let Situation { now, desired, scaled_out, scaled_in, .. } = *situation;
    let (last, cooldown) = if size > desired {
        (scaled_out, policy.scale_out_cooldown)
    } else {
        (scaled_out.max(scaled_in), policy.scale_in_cooldown)
    };
    last.is_some_and(|last| last <= now && now < last.plus(cooldown))
}
