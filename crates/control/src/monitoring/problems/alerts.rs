//! Firing alerts as problems, and the problems of alerting itself.

use std::collections::{BTreeMap, BTreeSet};

use novacron_model::monitoring::alert::{AlertScope, AlertState, labels_match};
use novacron_model::monitoring::problem::{HealthProblem, ProblemReason};
use novacron_model::monitoring::query::PROJECT_LABEL;
use novacron_model::{Alert, AlertRoute, AlertRule, Object};
use novacron_store::object;

use super::scan::{ProblemEntry, ProblemScan};
use super::symptom::Symptom;
use crate::monitoring::built_in;

pub(super) fn rule(rule: &Object<AlertRule>) -> Option<Symptom> {
    let error = rule.status.error.as_deref().filter(|_| !rule.spec.disabled)?;
    Some(Symptom::warning(ProblemReason::Unreadable, format!("may miss alerts: {error}")))
}

pub(super) fn route(route: &Object<AlertRoute>) -> Option<Symptom> {
    let error = route.status.delivery.error.as_deref()?;
    Some(Symptom::warning(ProblemReason::Failed, format!("cannot deliver: {error}")))
}

/// Adds the firing alerts that are not silenced, or merges them with the problems they describe.
pub(super) fn add_firing(scan: &mut ProblemScan<'_>) {
    let mut alerts = Vec::new();
    scan.visit::<Alert>(|alert| alerts.push(alert));
    alerts.retain(|alert| alert.status.state == AlertState::Firing);

    // A cluster alert may have a copy in a project. For a reader of both, the original counts.
    alerts.sort_by_key(|alert| alert.spec.scope != AlertScope::Cluster);
    let mut seen = BTreeSet::new();
    alerts.retain(|alert| seen.insert((alert.spec.rule_uid, alert.spec.fingerprint.clone())));
    alerts.retain(|alert| alert.status.evaluation.silenced_by.is_empty());

    // A user's rule may have the name of a built-in one.
    let built_in_names: BTreeMap<_, _> = object::iter::<AlertRule>(scan.state, None)
        .filter_map(|rule| Some((rule.meta.uid, built_in::find(&rule)?.name)))
        .collect();

    for alert in alerts {
        if let Some(rule) = built_in_names.get(&alert.spec.rule_uid)
            && let Some(entry) = scan.entries.iter_mut().find(|entry| repeats(&alert, rule, entry))
        {
            entry.problem.severity = entry.problem.severity.max(alert.spec.severity);
            entry.problem.alert_rule = Some(alert.spec.rule);
            continue;
        }

        let message = match alert.status.evaluation.summary.as_str() {
            "" => format!("alert \"{}\" is firing", alert.spec.rule),
            summary => summary.to_owned(),
        };
        scan.add(HealthProblem {
            severity: alert.spec.severity,
            reason: ProblemReason::Alert,
            message,
            project: alert.spec.labels.get(PROJECT_LABEL).cloned(),
            object: Some(alert.reference()),
            alert_rule: Some(alert.spec.rule),
        });
    }
}

fn repeats(alert: &Object<Alert>, rule: &str, entry: &ProblemEntry) -> bool {
    let Some(selector) = &entry.alert else { return false };
    selector.rule == rule
        && entry.problem.project.as_ref() == alert.spec.labels.get(PROJECT_LABEL)
        && labels_match(&selector.labels, &alert.spec.labels)
}
