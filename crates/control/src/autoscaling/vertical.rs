//! Decides the CPUs and memory of a group's members.

use novacron_model::autoscaling::group::AutoscalerStatus;
use novacron_model::autoscaling::policy::{ScalingMetric, ScalingPolicy};
use novacron_model::compute::vm::VmSpec;
use novacron_model::{Bytes, Time};

use super::decide::{Stabilizer, members_for};
use super::signals::{self, Readings, Signal};

/// Memory changes in multiples of this, which guests can plug and unplug.
const MEMORY_STEP: u64 = 128 * Bytes::MIB;

/// The recent recommendations for CPUs and for memory.
#[derive(Debug, Clone, Default)]
pub(super) struct Resizer {
    cpus: Stabilizer,
    memory: Stabilizer,
}

/// One resource, counted in whole CPUs or in memory steps.
struct Resource {
    metric: ScalingMetric,
    current: u32,
    min: u32,
    max: u32,
}

impl Resizer {
    /// Decides the CPUs and memory of each member, and updates them in `status`. Returns the reason
    /// for the change, or `None` if nothing changes or the policy has no vertical scaling.
    pub fn resize(
        &mut self,
        policy: &ScalingPolicy,
        template: &VmSpec,
        readings: &Readings,
        now: Time,
        status: &mut AutoscalerStatus,
    ) -> Option<String> {
        let bounds = policy.vertical?;

        // The metrics must cover a whole window since the last change. A change that is dated in
        // the future is ignored, so that a wrong clock cannot block resizing.
        if status.resized.is_some_and(|time| time <= now && now < time.plus(policy.window)) {
            return None;
        }

        let input = Input { policy, readings, now, desired: status.desired };
        let mut reasons = Vec::new();
        if let Some(max) = bounds.max_cpus {
            let current = status.cpus.unwrap_or(template.cpus);
            let cpus = Resource { metric: ScalingMetric::Cpu, current, min: template.cpus, max };
            if let Some((wanted, reason)) = input.new_amount(&cpus, &mut self.cpus) {
                reasons.push(format!("CPUs {current} → {wanted}: {reason}"));
                status.cpus = Some(wanted);
            }
        }

        if let Some(max) = bounds.max_memory {
            // Memory is hot-plugged in whole steps on top of the template's size, which need not be
            // a multiple of the step. The remainder is taken off here, and added back to the
            // result.
            let remainder = template.memory.0 % MEMORY_STEP;
            let to_steps = |size: Bytes| {
                u32::try_from(size.0.saturating_sub(remainder) / MEMORY_STEP).unwrap_or(u32::MAX)
            };

            let before = status.memory.unwrap_or(template.memory);
            let memory = Resource {
                metric: ScalingMetric::Memory,
                current: to_steps(before),
                min: to_steps(template.memory),
                max: to_steps(max),
            };
            if let Some((steps, reason)) = input.new_amount(&memory, &mut self.memory) {
                let wanted = Bytes(u64::from(steps) * MEMORY_STEP + remainder);
                reasons.push(format!("memory {before} → {wanted}: {reason}"));
                status.memory = Some(wanted);
            }
        }

        if reasons.is_empty() {
            return None;
        }
        status.resized = Some(now);
        Some(reasons.join("; "))
    }
}

struct Input<'a> {
    policy: &'a ScalingPolicy,
    readings: &'a Readings,
    now: Time,
    desired: u32,
}

impl Input<'_> {
    /// Returns the number of CPUs or memory steps that each member should have, with the reason, or
    /// `None` if it should stay. Without a complete reading, only the bounds can change it.
    ///
    /// Each call also records its recommendation in `stabilizer`, which limits later decreases.
    fn new_amount(
        &self,
        resource: &Resource,
        stabilizer: &mut Stabilizer,
    ) -> Option<(u32, String)> {
        let Resource { metric, current, min, max } = *resource;
        let policy = self.policy;
        let utilization = policy.vertical?.utilization;
        let signal = Signal::new(metric, None);
        let reading = self.readings.get(&signal).filter(|reading| reading.complete);

        let mut amount = current;
        if let Some(reading) = reading {
            // `members_for` divides a load by a target and rounds up. Here that gives the number of
            // CPUs or memory steps that keeps utilization at or below the target.
            let needed = members_for(reading.average * f64::from(current.max(1)), utilization);

            // Adding and removing members has priority over resizing them. If this metric drives
            // both, members grow only in a group at its maximum size, and shrink only at its
            // minimum.
            let scales_horizontally = signals::horizontal(policy).contains(&signal);
            let member_limit = if needed > current { policy.max } else { policy.min };
            if !scales_horizontally || self.desired == member_limit {
                amount = needed;
            }
        }

        // An increase applies at once. A decrease stops at the largest recommendation of the
        // stabilization window, so that a brief drop in load does not shrink the members.
        let recent_peak = stabilizer.stabilize(self.now, policy.stabilization, current, amount);
        if amount < current {
            amount = recent_peak.min(current);
        }

        // Not `clamp`, which would panic if a later template version exceeds the bound.
        let amount = amount.min(max).max(min);
        if amount == current {
            return None;
        }

        let reason = match reading {
            Some(reading) => {
                let value = metric.display(reading.average);
                let target = metric.display(utilization);
                format!("{} is {value}, target {target}", metric.as_str())
            }
            None => "the bounds have changed".to_owned(),
        };
        Some((amount, reason))
    }
}
