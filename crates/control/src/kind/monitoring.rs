//! Hooks of alerts, alert rules, alert routes, silences and dashboards.

use novacron_model::{Alert, AlertRoute, AlertRule, Dashboard, Silence};
use novacron_store::version::ALERTS;

use super::{Controlled, Hooks, Planner, QuotaUsage, Since};
use crate::monitoring::silence;

/// Admission limits the number of these objects per project, so they have no quota.
const fn hooks(subject: &'static str, planner: Option<Planner>) -> Hooks {
    Hooks {
        since: Since::Version(ALERTS, subject),
        planner,
        related: None,
        quota: QuotaUsage::None,
        tasks: None,
        worker: None,
    }
}

impl Controlled for Alert {
    const HOOKS: Hooks = hooks("an alert", None);
}

impl Controlled for AlertRule {
    const HOOKS: Hooks = hooks("an alert rule", None);
}

impl Controlled for AlertRoute {
    const HOOKS: Hooks = hooks("an alert route", None);
}

impl Controlled for Silence {
    const HOOKS: Hooks =
        hooks("a silence", Some(|state, key, now, _| silence::plan(state, key, now)));
}

impl Controlled for Dashboard {
    const HOOKS: Hooks = hooks("a dashboard", None);
}
