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

/// Alerts, by the labels that each group shares.
type AlertGroups = BTreeMap<BTreeMap<String, String>, Vec<Object<Alert>>>;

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

/// The notifications that a route must send now, one for each group of alerts. Groups that were
/// never notified come first, and then those whose last notification is the oldest.
pub fn due(state: &Snapshot, route: &Object<AlertRoute>, now: Time) -> Result<Vec<Notification>> {
    // `test` is the time of the latest request for a test, and `tested` that of the last request
    // attempted. A pending test is sent alone; the alerts stay due for the next call.
    if route.status.test != route.status.delivery.tested {
        return Ok(vec![test_notification(route, now)]);
    }

    let scope = Some(ProjectRef::of(state, route)?.uid);
    let mut alerts = object::list::<Alert>(state, scope);
    if alerts.is_empty() {
        return Ok(Vec::new());
    }

    let silences = object::list::<Silence>(state, scope);
    alerts.retain(|alert| is_routed(route, alert, &silences, now));

    // The ledger records what was last sent for each group, and when.
    let route_key = key::object::<AlertRoute>(scope, route.name());
    let ledger: Ledger = object::section(state, &route_key, LEDGER)?.unwrap_or_default();
    let mut notifications = Vec::new();
    for (group, mut alerts) in group_alerts(route, alerts) {
        let sent = ledger.get(&fingerprint(&group));

        // Firing alerts are in every notification of their group, but a resolved one at most once.
        alerts.retain(|alert| is_reportable(route, alert, sent));
        if is_due(route, &alerts, sent, now) {
            notifications.push(Notification { group, alerts, test: None });
        }
    }

    notifications.sort_by_cached_key(|notification| {
        ledger.get(&notification.group_key()).map(|sent| sent.time)
    });
    Ok(notifications)
}

/// Whether the route selects an alert, and the alert is neither pending nor silenced.
fn is_routed(
    route: &Object<AlertRoute>,
    alert: &Object<Alert>,
    silences: &[Object<Silence>],
    now: Time,
) -> bool {
    let is_selected = alert.spec.scope == route.spec.scope
        && alert.spec.severity >= route.spec.min_severity
        && labels_match(&route.spec.matchers, &alert.spec.labels);
    if !is_selected {
        return false;
    }

    match alert.status.state {
        AlertState::Pending => false,
        AlertState::Firing => {
            silence::matching(silences, alert.meta.project.as_ref(), &alert.spec, now).is_empty()
        }
        // A silence must not hide the end of an alert that was already reported.
        AlertState::Resolved => true,
    }
}

/// Groups alerts by their values of the route's `group_by` labels.
fn group_alerts(route: &Object<AlertRoute>, alerts: Vec<Object<Alert>>) -> AlertGroups {
    let group_by: &[String] = match route.spec.receiver {
        // Alertmanager does its own grouping.
        AlertReceiver::Alertmanager => &[],
        _ => &route.spec.group_by,
    };

    let mut groups = AlertGroups::new();
    for alert in alerts {
        let mut labels = BTreeMap::new();
        for name in group_by {
            if let Some(value) = alert.spec.labels.get(name) {
                labels.insert(name.clone(), value.clone());
            }
        }
        groups.entry(labels).or_default().push(alert);
    }
    groups
}

/// Whether an alert belongs in its group's next notification. A firing one always does, and a
/// resolved one at most once.
fn is_reportable(route: &Object<AlertRoute>, alert: &Object<Alert>, sent: Option<&Sent>) -> bool {
    let evaluation = &alert.status.evaluation;
    let (Some(fired), Some(resolved)) = (evaluation.fired, evaluation.resolved) else {
        return true;
    };
    if route.spec.skip_resolved {
        return false;
    }

    match sent.and_then(|sent| sent.alerts.get(alert.name())) {
        Some(reported) => *reported == AlertState::Firing,
        // It came and went while the receiver was down, or between two notifications.
        None => {
            evaluation.silenced_by.is_empty()
                && fired >= route.meta.created
                && resolved >= fired.plus(route.spec.group_wait)
        }
    }
}

/// Whether a group's notification is due: the first after the group wait, a change after the group
/// interval, and a reminder after the repeat interval.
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
    let delay = if alerts.iter().any(is_new) { interval } else { repeat };
    has_passed(sent.time, delay)
}

fn test_notification(route: &Object<AlertRoute>, now: Time) -> Notification {
    let labels = BTreeMap::from([
        (NAME_LABEL.to_owned(), "test".to_owned()),
        (SEVERITY_LABEL.to_owned(), Severity::Info.as_str().to_owned()),
    ]);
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

/// Records an attempt to send a notification; `error` is `None` if the receiver accepted it. The
/// caller makes one attempt at a time for each route, so its writes of the ledger do not race.
pub fn record(
    state: &Snapshot,
    route: &Object<AlertRoute>,
    notification: &Notification,
    error: Option<String>,
    now: Time,
) -> Result<Txn> {
    let scope = Some(ProjectRef::of(state, route)?.uid);
    let route_key = key::object::<AlertRoute>(scope, route.name());
    let mut txn = Txn::new();

    // The ledger lists what the receiver was told about each group of alerts. A failed notification
    // stays out of it, so that it is still due.
    if error.is_none() && notification.test.is_none() {
        let mut ledger: Ledger = object::section(state, &route_key, LEDGER)?.unwrap_or_default();
        let sent = ledger.entry(notification.group_key()).or_default();
        sent.time = now;
        for alert in &notification.alerts {
            sent.alerts.insert(alert.meta.name.clone(), alert.status.state);
        }

        // Entries stay as long as their alerts, so that a resolved one is not reported again.
        ledger.retain(|_, sent| {
            sent.alerts.retain(|name, _| state.get(&key::object::<Alert>(scope, name)).is_some());
            !sent.alerts.is_empty()
        });
        object::put_section(&mut txn, state, &route_key, LEDGER, &ledger, Vec::new())?;
    }

    // A test counts as done even if it has failed, so it is not repeated.
    let old = &route.status.delivery;
    let sent = if error.is_none() { Some(now) } else { old.sent };
    let delivery = AlertDelivery { sent, error, tested: notification.test.or(old.tested) };
    if delivery != *old {
        object::put_section(&mut txn, state, &route_key, "delivery", &delivery, Vec::new())?;
    }

    require_unchanged(&mut txn, scope, route);
    Ok(txn)
}
