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
    least: u32,
    most: u32,
}

impl Resizer {
    /// Updates the members' size in `status`. Returns the reason if it has changed.
    pub fn resize(
        &mut self,
        policy: &ScalingPolicy,
        template: &VmSpec,
        readings: &Readings,
        now: Time,
        status: &mut AutoscalerStatus,
    ) -> Option<String> {
        let bounds = policy.vertical?;
        // The metrics must show the last change first.
        if status.resized.is_some_and(|time| time <= now && now < time.plus(policy.window)) {
            return None;
        }
        let input = Input { policy, readings, now, desired: status.desired };
        let mut reasons = Vec::new();
        if let Some(most) = bounds.max_cpus {
            let (least, current) = (template.cpus, status.cpus.unwrap_or(template.cpus));
            let cpus = Resource { metric: ScalingMetric::Cpu, current, least, most };
            if let Some((wanted, reason)) = input.wanted(&cpus, &mut self.cpus) {
                reasons.push(format!("CPUs {current} → {wanted}: {reason}"));
                status.cpus = Some(wanted);
            }
        }
        if let Some(most) = bounds.max_memory {
            // Counted from the template's size, which need not be a multiple of the step.
            let rest = template.memory.0 % MEMORY_STEP;
            let steps = |size: Bytes| {
                u32::try_from(size.0.saturating_sub(rest) / MEMORY_STEP).unwrap_or(u32::MAX)
            };
            let before = status.memory.unwrap_or(template.memory);
            let (current, least, most) = (steps(before), steps(template.memory), steps(most));
            let memory = Resource { metric: ScalingMetric::Memory, current, least, most };
            if let Some((wanted, reason)) = input.wanted(&memory, &mut self.memory) {
                let wanted = Bytes(u64::from(wanted) * MEMORY_STEP + rest);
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
    /// The new amount of a resource and the reason, if it should change.
    fn wanted(&self, resource: &Resource, stabilizer: &mut Stabilizer) -> Option<(u32, String)> {
        let Resource { metric, current, least, most } = *resource;
        let (policy, signal) = (self.policy, Signal::new(metric, None));
        let utilization = policy.vertical?.utilization;
        let reading = self.readings.get(&signal).filter(|reading| reading.complete);
        let needed =
            reading.map(|it| members_for(it.average * f64::from(current.max(1)), utilization));
        // Adding and removing members has priority over resizing them.
        let is_shared = signals::horizontal(policy).contains(&signal);
        let needed = needed.filter(|needed| {
            !is_shared || self.desired == if *needed > current { policy.max } else { policy.min }
        });
        let size = needed.unwrap_or(current);
        let stable = stabilizer.stabilize(self.now, policy.stabilization, current, size);
        let size = if size < current { stable.min(current) } else { size };
        let size = size.min(most).max(least);
        let reason = reading.map_or_else(
            || "the bounds have changed".to_owned(),
            |reading| {
                let (value, target) =
                    (metric.display(reading.average), metric.display(utilization));
                format!("{} is {value}, target {target}", metric.as_str())
            },
        );
        (size != current).then_some((size, reason))
    }
}
