//! The built-in alert rules that rest on learned models.

use novacron_model::monitoring::alert::Severity;
use novacron_model::monitoring::anomaly::{Anomaly, PREFIX};
use novacron_model::{Seconds, Time};
use novacron_store::Snapshot;

use super::Finding;
use super::built_in::{BuiltIn, Check};

pub const CAPACITY_RUNNING_OUT: BuiltIn = BuiltIn {
    name: "capacity-running-out",
    description: "A pool, or the cluster's CPU or memory, is forecast to run out within a week.",
    severity: Severity::Warning,
    pending: Seconds(3600),
    check: Check::Query {
        expr: "novacron_capacity_remaining_seconds < 7 * 86400",
        summary: "{{ $labels.resource }} is forecast to run out within a week",
    },
};

/// The open anomalies that raise an alert. Tenants do not see causes in other projects.
pub fn anomalies(state: &Snapshot, _now: Time) -> Vec<Finding> {
    let records = state.scan(PREFIX, PREFIX);
    let all = records.filter_map(|record| serde_json::from_str::<Anomaly>(record.value.get()).ok());
    all.filter(|anomaly| anomaly.alerts && anomaly.ended.is_none()).map(finding).collect()
}

fn finding(anomaly: Anomaly) -> Finding {
    let metric = serde_json::to_value(anomaly.metric).unwrap_or_default();
    let finding = Finding::new(anomaly.summary.as_str())
        .label(&anomaly.subject.kind, &anomaly.subject.name)
        .label("metric", metric.as_str().unwrap_or_default());

    let Some(project) = anomaly.subject.project.as_ref().map(ToString::to_string) else {
        return finding;
    };
    let summary = anomaly.for_tenant(std::slice::from_ref(&project)).summary;
    finding.in_project(project).tenant_summary(summary)
}
