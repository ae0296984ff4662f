//! One evaluation of a group's policy: stores the desired size and records the decision.
//!
//! Nothing is written while nothing changes, so metrics enter the store only as the inputs of a
//! decision.

use std::collections::BTreeMap;

use novacron_model::autoscaling::group::AutoscalerStatus;
use novacron_model::autoscaling::policy::{
    ScalingDecision, ScalingInput, ScalingMetric, ScalingPolicy,
};
use novacron_model::text::count;
use novacron_model::{Level, Object, Result, ScalingGroup, Time, key};
use novacron_store::{Precondition, Snapshot, Txn, object};

use super::decide::{Cause, Recommendation, Situation, Stabilizer, decide, members_for};
use super::signals::{self, Readings, Signal};
use super::template;
use super::vertical::Resizer;
use crate::admission::{ProjectRef, require_unchanged_record};
use crate::events::{self, EventDraft};

const AUTOSCALER: &str = "autoscaler";
const DECISIONS: &str = "decisions";
/// How many decisions the status keeps. Events record all of them.
const DECISIONS_KEPT: usize = 50;

/// The autoscaler's in-memory state for one group. Losing it only delays a scale-in.
#[derive(Debug, Clone, Default)]
pub struct Evaluator {
    stabilizer: Stabilizer,
    resizer: Resizer,
}

/// The forecast peak of each signal's total, until a new member would serve.
pub type Predictions = BTreeMap<Signal, f64>;

#[derive(Debug, Clone)]
pub struct Evaluation {
    pub txn: Option<Txn>,
    pub reactive: u32,
    pub predicted: Option<u32>,
}

impl Evaluator {
    /// Decides the number and the size of a group's members, and returns a transaction if the
    /// autoscaler's status has changed. `group` must have been read from `state`.
    ///
    /// `self` remembers the recommended sizes, so that later calls do not shrink the group or its
    /// members on a brief drop in load.
    pub fn evaluate(
        &mut self,
        state: &Snapshot,
        group: &Object<ScalingGroup>,
        readings: &Readings,
        predictions: &Predictions,
        now: Time,
    ) -> Result<Evaluation> {
        let policy = &group.spec.policy;
        let project = ProjectRef::of(state, group)?.uid;
        // The status is absent before the first evaluation, which starts from the group's size.
        let stored = group.status.autoscaler.clone();
        let before = stored.clone().unwrap_or_else(|| AutoscalerStatus {
            desired: group.status.desired,
            ..AutoscalerStatus::default()
        });

        // `before.desired` is the autoscaler's last decision, and `group.status.desired` is that
        // size clamped to the policy's current limits. The new decision starts from the latter.
        let situation = Situation {
            now,
            desired: group.status.desired,
            serving: group.status.serving,
            settling: signals::is_settling(group, now),
            scaled_out: before.scaled_out,
            scaled_in: before.scaled_in,
            predicted: predicted_size(policy, predictions, group.status.desired),
        };
        let outcome = decide(policy, &situation, readings, &mut self.stabilizer);
        let mut status = next_status(policy, &before, &situation, &outcome);

        let mut reasons = Vec::new();
        // Comparing with the unclamped size also records a change that only new limits have caused.
        if status.desired != before.desired {
            reasons.push(describe_change(policy, &situation, &outcome, readings));
        }
        // A warning is recorded only when it first appears.
        if before.warning.is_none() {
            reasons.extend(status.warning.clone());
        }

        // Vertical scaling starts from the template's CPUs and memory, so it waits until the
        // group's planner has recorded the wanted template version.
        if policy.vertical.is_some()
            && let Some(wanted) = &group.status.fleet.wanted
        {
            let member = template::definition(state, project, wanted)?.vm;
            reasons.extend(self.resizer.resize(policy, &member, readings, now, &mut status));
        }

        // The sizes for the current and the forecast load are returned even if nothing changes.
        let reactive = outcome.reactive;
        let predicted = situation.predicted;
        if stored.as_ref() == Some(&status) {
            return Ok(Evaluation { txn: None, reactive, predicted });
        }

        // The decision is valid only for the policy and the status that it was made from.
        let group_key = key::object::<ScalingGroup>(Some(project), group.name());
        let mut txn =
            Txn::new().require(Precondition::At(group_key.clone().into(), group.meta.revision));
        require_unchanged_record(&mut txn, state, &key::section(&group_key, AUTOSCALER));
        object::put_section(&mut txn, state, &group_key, AUTOSCALER, &status, Vec::new())?;

        // Some changes, such as the end of a warning, are stored without recording a decision.
        if !reasons.is_empty() {
            let decision = ScalingDecision {
                time: now,
                from: before.desired,
                to: status.desired,
                reason: reasons.join("; "),
                serving: situation.serving,
                reactive,
                scheduled: outcome.scheduled,
                predicted,
                inputs: decision_inputs(policy, readings),
            };
            record_decision(&mut txn, state, &group_key, group, decision)?;
        }

        Ok(Evaluation { txn: Some(txn), reactive, predicted })
    }
}

/// The largest size that a target needs for its forecast, in a group of `current` members.
pub(super) fn predicted_size(
    policy: &ScalingPolicy,
    predictions: &Predictions,
    current: u32,
) -> Option<u32> {
    /// A member is kept while a forecast this much higher would need it. Otherwise it would be
    /// removed and added in turn, and cost its start-up time without serving.
    const HYSTERESIS: f64 = 1.04;

    let sizes = policy.targets.iter().filter_map(|target| {
        let load = predictions.get(&Signal::new(target.metric, target.query.as_deref()))?;
        if !load.is_finite() {
            return None;
        }

        let kept = members_for(load * HYSTERESIS, target.value).min(current);
        Some(members_for(*load, target.value).max(kept))
    });
    sizes.max()
}

/// The autoscaler's status after a recommendation: the desired size, when it changed, and a warning
/// if a metric is missing unexpectedly.
fn next_status(
    policy: &ScalingPolicy,
    before: &AutoscalerStatus,
    situation: &Situation,
    outcome: &Recommendation,
) -> AutoscalerStatus {
    // The other fields carry over: the times for the cool-downs, and those of vertical scaling.
    let mut status = AutoscalerStatus { desired: outcome.desired, ..before.clone() };
    if outcome.desired > situation.desired {
        status.scaled_out = Some(situation.now);
    } else if outcome.desired < situation.desired {
        status.scaled_in = Some(situation.now);
    }

    // It is normal that members that have just started have no metrics.
    let is_starting = situation.settling || situation.serving == 0;
    // Without a schedule, only its query can make an empty group grow. If that query has no result,
    // the group stays empty, which the user must be told.
    let is_stuck_at_zero = outcome.desired == 0
        && outcome.missing == Some(ScalingMetric::Query)
        && policy.schedules.is_empty();
    // An existing warning stays until the metric returns, even if another member starts meanwhile.
    let is_absence_expected = is_starting && !is_stuck_at_zero && before.warning.is_none();
    status.warning = match outcome.missing {
        Some(metric) if !is_absence_expected => Some(format!(
            "the metric {} is missing or incomplete; the group does not shrink",
            metric.as_str()
        )),
        _ => None,
    };

    status
}

/// Explains to the user why the desired size in the autoscaler's status changes.
fn describe_change(
    policy: &ScalingPolicy,
    situation: &Situation,
    outcome: &Recommendation,
    readings: &Readings,
) -> String {
    // `situation.desired` is the autoscaler's last size, clamped to the policy's limits. If the new
    // size equals it, only a change of those limits can have caused the difference.
    if outcome.desired == situation.desired {
        return format!("the limits are {} to {}", policy.min, policy.max);
    }

    let describe_reading = |signal: Signal| {
        let value = readings.get(&signal).map(|reading| signal.metric.display(reading.average));
        format!("{} is {} per member", signal.metric.as_str(), value.unwrap_or_default())
    };

    // `outcome` was decided from this policy and these readings, so the rule at `position` exists
    // and has a reading. `Unchanged` keeps the size, so that case has already returned above.
    let text = match outcome.cause {
        Cause::Size | Cause::Unchanged => format!("the configured size is {}", outcome.desired),
        Cause::Target(position) => {
            let target = &policy.targets[position];
            let value = describe_reading(Signal::new(target.metric, target.query.as_deref()));
            format!("{value}, target {}", target.metric.display(target.value))
        }
        Cause::Step(position) => {
            let step = &policy.steps[position];
            let value = describe_reading(Signal::new(step.metric, step.query.as_deref()));
            format!("{value}, step {:+}", step.change)
        }
        Cause::Forecast => {
            let size = situation.predicted.unwrap_or_default();
            format!(
                "the forecast needs {}, the current load {}",
                count(size, "member"),
                outcome.reactive
            )
        }
        Cause::Schedule => format!("a schedule requires {}", count(outcome.desired, "member")),
        Cause::Stabilization => {
            let window = policy.stabilization.0;
            format!("no more than {} members were needed for {window} s", outcome.desired)
        }
    };

    if outcome.reactive > policy.max { format!("{text}; limited by the maximum") } else { text }
}

fn decision_inputs(policy: &ScalingPolicy, readings: &Readings) -> Vec<ScalingInput> {
    let input = |signal: Signal| {
        let reading = readings.get(&signal);
        let mut targets = policy.targets.iter();
        let target =
            targets.find(|target| target.metric == signal.metric && target.query == signal.query);
        ScalingInput {
            metric: signal.metric,
            value: reading.map(|reading| (reading.average * 1000.0).round() / 1000.0),
            target: target.map(|target| target.value),
            complete: reading.is_some_and(|reading| reading.complete),
        }
    };
    signals::all(policy).into_iter().map(input).collect()
}

/// Records a decision as an event, and among the group's latest decisions.
fn record_decision(
    txn: &mut Txn,
    state: &Snapshot,
    group_key: &str,
    group: &Object<ScalingGroup>,
    decision: ScalingDecision,
) -> Result<()> {
    let ScalingDecision { time, from, to, .. } = decision;
    let change = if from == to { String::new() } else { format!(" {from} → {to}") };
    let text = format!("scaling group \"{}\"{change}: {}", group.name(), decision.reason);
    let is_complete = decision.inputs.iter().all(|input| input.complete);
    let level = if from == to && !is_complete { Level::Warning } else { Level::Info };
    let actor = format!("scaling group {}", group.name());
    let object = Some(group.reference());
    let kind = "scaling-group.decided";
    events::note(txn, time, EventDraft { actor: &actor, level, kind, object, text })?;

    let earlier = &group.status.decisions;
    let excess = (earlier.len() + 1).saturating_sub(DECISIONS_KEPT);
    let mut decisions = earlier[excess..].to_vec();
    decisions.push(decision);
    object::put_section(txn, state, group_key, DECISIONS, &decisions, Vec::new())
}
