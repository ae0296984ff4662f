//! The alert for a lost quorum. Nothing can be stored then, so each replica that notices the loss
//! builds the notifications from its own replica.

use novacron_model::monitoring::alert::{
    AlertEvaluation, AlertScope, AlertState, AlertStatus, NAME_LABEL, Severity, labels_match,
};
use novacron_model::{Alert, AlertRoute, AlertRule, Object, Seconds, Silence, Time};
use novacron_store::{Snapshot, object};

use super::built_in::{BuiltIn, Check};
use super::notify::Notification;
use super::{Finding, evaluate, silence};

pub(super) const RULE: BuiltIn = BuiltIn {
    name: "quorum-lost",
    description: "A node cannot reach a quorum. It sends the notification itself.",
    severity: Severity::Critical,
    pending: Seconds(30),
    check: Check::Source,
};

/// The notifications of a node that has had no quorum since `since`, each with its route. There are
/// none while the built-in rule is disabled, silenced or within its pending period.
pub fn notifications(
    state: &Snapshot,
    node: &str,
    since: Time,
    now: Time,
) -> Vec<(Object<AlertRoute>, Notification)> {
    // Users cannot create a rule with this name, so it identifies the built-in one.
    let is_due = |rule: &Object<AlertRule>| {
        rule.name() == RULE.name && !rule.spec.disabled && now >= since.plus(rule.spec.pending)
    };
    let Some(rule) = object::list::<AlertRule>(state, None).into_iter().find(is_due) else {
        return Vec::new();
    };

    let spec = evaluate::spec_of(&rule, &Finding::default().label("node", node));
    let silences = object::list::<Silence>(state, None);
    if !silence::matching(&silences, rule.meta.project.as_ref(), &spec, now).is_empty() {
        return Vec::new();
    }

    let mut routes = object::list::<AlertRoute>(state, None);
    routes.retain(|route| {
        route.spec.scope == AlertScope::Cluster
            && spec.severity >= route.spec.min_severity
            && labels_match(&route.spec.matchers, &spec.labels)
    });

    let summary = format!(
        "node \"{node}\" cannot reach a quorum; unless the other voters have one, nothing can be \
         changed and no other alert is raised"
    );
    let evaluation =
        AlertEvaluation { summary, updated: now, fired: Some(since), ..AlertEvaluation::default() };
    let status = AlertStatus { state: AlertState::Firing, evaluation };

    // Each node sends its own notification, so the routes' `group_by` does not apply.
    let mut group = spec.labels.clone();
    group.retain(|name, _| name == NAME_LABEL || name == "node");

    // Nothing can be stored without a quorum, so the alert exists only in the notification and uses
    // the rule's metadata.
    let alerts = vec![Object::<Alert> { meta: rule.meta, spec, status }];
    let notification = Notification { group, alerts, test: None };
    routes.into_iter().map(|route| (route, notification.clone())).collect()
}

/// The notification that ends an earlier one.
pub fn resolved(mut notification: Notification, now: Time) -> Notification {
    for alert in &mut notification.alerts {
        alert.status.state = AlertState::Resolved;
        alert.status.evaluation.resolved = Some(now);
    }
    notification
}
