//! The metrics that a policy reads: their PromQL queries, and how complete each result is.

use std::collections::{BTreeMap, BTreeSet};

use novacron_model::autoscaling::group::MemberPhase;
use novacron_model::autoscaling::policy::{ScalingMetric, ScalingPolicy};
use novacron_model::monitoring::query::{Query, QueryResult};
use novacron_model::{Name, Object, ProjectName, ScalingGroup, Time};

use super::group::member_prefix;

/// A metric of a group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Signal {
    pub metric: ScalingMetric,
    pub query: Option<String>,
}

impl Signal {
    pub fn new(metric: ScalingMetric, query: Option<&str>) -> Self {
        Self { metric, query: query.map(str::to_owned) }
    }
}

/// The current value of a signal.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Reading {
    /// The load of the whole group. A member that has not reported counts as idle.
    pub total: f64,
    /// The load per member that has reported.
    pub average: f64,
    /// Every serving member and every node has reported.
    pub complete: bool,
}

/// A signal without data has no entry.
pub type Readings = BTreeMap<Signal, Reading>;

/// The signals of targets and steps.
pub fn horizontal(policy: &ScalingPolicy) -> BTreeSet<Signal> {
    let targets =
        policy.targets.iter().map(|target| Signal::new(target.metric, target.query.as_deref()));
    let steps = policy.steps.iter().map(|step| Signal::new(step.metric, step.query.as_deref()));
    targets.chain(steps).collect()
}

/// All signals that a policy reads.
pub fn all(policy: &ScalingPolicy) -> BTreeSet<Signal> {
    let mut signals = horizontal(policy);
    if let Some(bounds) = &policy.vertical {
        if bounds.max_cpus.is_some() {
            signals.insert(Signal::new(ScalingMetric::Cpu, None));
        }
        if bounds.max_memory.is_some() {
            signals.insert(Signal::new(ScalingMetric::Memory, None));
        }
    }
    signals
}

/// Builds the metrics query for a signal (a metric that the group scales on), limited to the
/// group's project. The queries for CPU, memory and requests read only the policy's window. If the
/// samples stop, they return no value, so the group does not scale on an outdated one.
pub fn query(group: &Object<ScalingGroup>, signal: &Signal, now: Time) -> Query {
    let window = group.spec.policy.window.0;
    // A member's name is the group's prefix followed by a number.
    let members = format!("{{vm=~\"{}[0-9]+\"}}[{window}s]", member_prefix(&group.meta));
    let average = |name: &str| format!("avg_over_time(novacron_vm_{name}{members})");

    // Admission has ensured that a metric has the load balancer or the query text that it needs.
    let expression = match signal.metric {
        ScalingMetric::Cpu => {
            format!("100 * rate(novacron_vm_cpu_seconds_total{members}) / {}", average("cpus"))
        }
        // A guest without a balloon driver reports no memory use, so `or` takes the host's view.
        ScalingMetric::Memory => format!(
            "100 * ((1 - {} / {}) or ({} / {}))",
            average("guest_memory_available_bytes"),
            average("guest_memory_total_bytes"),
            average("memory_bytes"),
            average("memory_max_bytes"),
        ),
        ScalingMetric::Requests => {
            let name = group.spec.load_balancer.as_ref().map_or("", Name::as_str);
            format!("sum(rate(novacron_lb_requests_total{{load_balancer=\"{name}\"}}[{window}s]))")
        }
        ScalingMetric::Query | ScalingMetric::AverageQuery => {
            signal.query.clone().unwrap_or_default()
        }
    };

    // A tenant writes the query, so it must not see the series of other projects.
    let project = group.meta.project.as_ref().map_or("", ProjectName::as_str);
    Query::instant(expression, now).in_project(project)
}

/// Whether a member began to serve during the window, so that its metrics include its start-up.
pub fn is_settling(group: &Object<ScalingGroup>, now: Time) -> bool {
    let window = group.spec.policy.window;
    let mut members = group.status.fleet.members.iter();
    members.any(|member| member.phase == MemberPhase::Serving && member.since.plus(window) > now)
}

/// Whether a member has just become unhealthy. An overloaded group completes fewer requests, which
/// must not look like less load.
fn has_newly_unhealthy_member(group: &Object<ScalingGroup>, now: Time) -> bool {
    let timeout = group.spec.health.timeout;
    let mut members = group.status.fleet.members.iter();
    members.any(|member| member.phase == MemberPhase::Unhealthy && member.since.plus(timeout) > now)
}

/// Reduces the result of [`query`] to the group's total and average load, or to `None` if it has no
/// usable value. Values that are not finite count as missing.
pub fn read(
    group: &Object<ScalingGroup>,
    signal: &Signal,
    result: &QueryResult,
    now: Time,
) -> Option<Reading> {
    // A member counts once it has served for a whole window, so that its boot is not taken for
    // load.
    let members = &group.status.fleet.members;
    let window = group.spec.policy.window;
    let is_settled = |name: Option<&str>| {
        members.iter().any(|member| {
            Some(member.name.as_str()) == name
                && member.phase == MemberPhase::Serving
                && member.since.plus(window) <= now
        })
    };

    // The percentages, CPU and memory, are the metrics with one series for each member.
    let is_per_member = signal.metric.is_percentage();
    let mut sum = 0.0_f64;
    let mut count = 0_u32;
    for series in &result.series {
        if is_per_member && !is_settled(series.label("vm")) {
            continue;
        }
        if let Some(value) = series.last_value()
            && value.is_finite()
        {
            sum += value.max(0.0);
            count += 1;
        }
    }
    if count == 0 || !sum.is_finite() {
        return None;
    }

    // An incomplete reading keeps the group from shrinking. A member that has just become unhealthy
    // may be overloaded, and its fewer completed requests must not look like less load.
    let complete = if is_per_member {
        count >= group.status.serving
    } else {
        let has_all_series = !result.is_partial() && count as usize == result.series.len();
        has_all_series && !has_newly_unhealthy_member(group, now)
    };

    // An empty group counts as one member, which avoids a division by zero.
    let serving = f64::from(group.status.serving.max(1));
    let mean = sum / f64::from(count);

    // `Requests` and `Query` measure the whole group, so their average is derived. `AverageQuery`
    // measures the load per member, so its total is derived.
    Some(match signal.metric {
        ScalingMetric::Cpu | ScalingMetric::Memory => {
            Reading { total: sum, average: mean, complete }
        }
        ScalingMetric::Requests | ScalingMetric::Query => {
            Reading { total: sum, average: sum / serving, complete }
        }
        ScalingMetric::AverageQuery => Reading { total: mean * serving, average: mean, complete },
    })
}
