//! Decides which notifications a route must send, and records those that it has sent.
//!
//! A notification is recorded after the receiver has accepted it, so it is sent at least once.

use std::collections::BTreeMap;

use novacron_model::monitoring::alert::{
    AlertEvaluation, AlertSpec, AlertState, AlertStatus, NAME_LABEL, SEVERITY_LABEL, Severity,
    labels_match,
};
use novacron_model::monitoring::alert_route::{AlertDelivery, AlertReceiver};
use novacron_model::{Alert, AlertRoute, Meta, Object, Result, Seconds, Silence, Time, key};
use novacron_store::{Snapshot, Txn, object};
use serde::{Deserialize, Serialize};

use super::evaluate::fingerprint;
use super::silence;
use crate::admission::{ProjectRef, require_unchanged};

/// The section of a route that holds its [`Ledger`]. The API does not show it.
const LEDGER: &str = "ledger";
/// Alertmanager resolves an alert that is not sent again, so it is repeated at this interval.
pub const ALERTMANAGER_INTERVAL: Seconds = Seconds(60);

/// A route's sent notifications, by the fingerprint of each group's labels.
type Ledger = BTreeMap<String, Sent>;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Sent {
    time: Time,
    /// The state that was last reported, by the alert's name.
    alerts: BTreeMap<String, AlertState>,
}

/// One message to a receiver.
#[derive(Debug, Clone)]
pub struct Notification {
    /// The labels that the group's alerts share.
    pub group: BTreeMap<String, String>,
    /// All firing alerts of the group, and those that resolved since its last notification.
    pub alerts: Vec<Object<Alert>>,
    /// For a test notification: when it was requested.
    pub test: Option<Time>,
}

impl Notification {
    pub fn group_key(&self) -> String {
        fingerprint(&self.group)
    }
}

/// The notifications that are due, the longest waiting group first.
pub fn due(state: &Snapshot, route: &Object<AlertRoute>, now: Time) -> Result<Vec<Notification>> {
    if route.status.test != route.status.delivery.tested {
        return Ok(vec![test_notification(route, now)]);
    }
    let scope = Some(ProjectRef::of(state, route)?.uid);
    let mut alerts = object::list::<Alert>(state, scope);
    if alerts.is_empty() {
        return Ok(Vec::new());
    }
    let (spec, silences) = (&route.spec, object::list::<Silence>(state, scope));
    let is_silenced = |alert: &Object<Alert>| {
        !silence::matching(&silences, alert.meta.project.as_ref(), &alert.spec, now).is_empty()
    };
    alerts.retain(|alert| {
        alert.spec.scope == spec.scope
            && alert.spec.severity >= spec.min_severity
            && labels_match(&spec.matchers, &alert.spec.labels)
            && alert.status.state != AlertState::Pending
            && (alert.status.state == AlertState::Resolved || !is_silenced(alert))
    });
    let group_by = spec.group_by.iter().filter(|_| spec.receiver != AlertReceiver::Alertmanager);
    let mut groups = BTreeMap::<BTreeMap<String, String>, Vec<Object<Alert>>>::new();
    for alert in alerts {
        let label = |name: &String| Some((name.clone(), alert.spec.labels.get(name)?.clone()));
        let group = group_by.clone().filter_map(label).collect();
        groups.entry(group).or_default().push(alert);
    }
    let route_key = key::object::<AlertRoute>(scope, route.name());
    let ledger: Ledger = object::section(state, &route_key, LEDGER)?.unwrap_or_default();
    let mut notifications = Vec::new();
    for (group, mut alerts) in groups {
        let sent = ledger.get(&fingerprint(&group));
        alerts.retain(|alert| is_reportable(route, alert, sent));
        if is_due(route, &alerts, sent, now) {
            notifications.push(Notification { group, alerts, test: None });
        }
    }
    notifications.sort_by_cached_key(|it| ledger.get(&it.group_key()).map(|sent| sent.time));
    Ok(notifications)
}

fn is_reportable(route: &Object<AlertRoute>, alert: &Object<Alert>, sent: Option<&Sent>) -> bool {
    let evaluation = &alert.status.evaluation;
    let (Some(fired), Some(resolved)) = (evaluation.fired, evaluation.resolved) else {
        return true;
    };
    match sent.and_then(|sent| sent.alerts.get(alert.name())) {
        _ if route.spec.skip_resolved => false,
        Some(reported) => *reported == AlertState::Firing,
        // It came and went while the receiver was down, or between two notifications.
        None => {
            evaluation.silenced_by.is_empty()
                && fired >= route.meta.created
                && resolved >= fired.plus(route.spec.group_wait)
        }
    }
}

fn is_due(
    route: &Object<AlertRoute>,
    alerts: &[Object<Alert>],
    sent: Option<&Sent>,
    now: Time,
) -> bool {
    let spec = &route.spec;
    let (wait, interval, repeat) = match spec.receiver {
        AlertReceiver::Alertmanager => (Seconds(0), Seconds(1), ALERTMANAGER_INTERVAL),
        _ => (spec.group_wait, spec.group_interval, spec.repeat_interval),
    };
    // A clock that was set back must not postpone a notification.
    let has_passed = |since: Time, duration| now < since || now >= since.plus(duration);
    let Some(first) = alerts.iter().filter_map(|alert| alert.status.evaluation.fired).min() else {
        return false;
    };
    let Some(sent) = sent else { return has_passed(first, wait) };
    let is_new = |alert: &Object<Alert>| sent.alerts.get(alert.name()) != Some(&alert.status.state);
    has_passed(sent.time, if alerts.iter().any(is_new) { interval } else { repeat })
}

fn test_notification(route: &Object<AlertRoute>, now: Time) -> Notification {
    let labels = BTreeMap::from([(NAME_LABEL, "test"), (SEVERITY_LABEL, Severity::Info.as_str())]);
    let labels: BTreeMap<String, String> =
        labels.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let spec = AlertSpec {
        scope: route.spec.scope,
        rule: "test".to_owned(),
        rule_uid: route.meta.uid,
        severity: Severity::Info,
        fingerprint: fingerprint(&labels),
        labels: labels.clone(),
    };
    let summary = format!("this is a test of alert route \"{}\"", route.name());
    let evaluation =
        AlertEvaluation { summary, updated: now, fired: Some(now), ..AlertEvaluation::default() };
    let status = AlertStatus { state: AlertState::Firing, evaluation };
    let meta = Meta { name: "test".to_owned(), ..route.meta.clone() };
    let alerts = vec![Object::<Alert> { meta, spec, status }];
    Notification { group: labels, alerts, test: route.status.test }
}

/// Records an attempt to send a notification; `error` is `None` if the receiver accepted it.
pub fn record(
    state: &Snapshot,
    route: &Object<AlertRoute>,
    notification: &Notification,
    error: Option<String>,
    now: Time,
) -> Result<Txn> {
    let scope = Some(ProjectRef::of(state, route)?.uid);
    let (mut txn, route_key) = (Txn::new(), key::object::<AlertRoute>(scope, route.name()));
    let old = &route.status.delivery;
    if error.is_none() && notification.test.is_none() {
        let mut ledger: Ledger = object::section(state, &route_key, LEDGER)?.unwrap_or_default();
        let sent = ledger.entry(notification.group_key()).or_default();
        sent.time = now;
        let states = notification.alerts.iter().map(|it| (it.meta.name.clone(), it.status.state));
        sent.alerts.extend(states);
        ledger.retain(|_, sent| {
            sent.alerts.retain(|name, _| state.get(&key::object::<Alert>(scope, name)).is_some());
            !sent.alerts.is_empty()
        });
        object::put_section(&mut txn, state, &route_key, LEDGER, &ledger, Vec::new())?;
    }
    let sent = if error.is_none() { Some(now) } else { old.sent };
    let delivery = AlertDelivery { sent, error, tested: notification.test.or(old.tested) };
    if delivery != *old {
        object::put_section(&mut txn, state, &route_key, "delivery", &delivery, Vec::new())?;
    }
    require_unchanged(&mut txn, scope, route);
    Ok(txn)
}
