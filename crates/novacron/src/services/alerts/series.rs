//! Publishes the number of alerts and the expiry of the API certificate as series.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use novacron_model::monitoring::alert::{AlertScope, AlertState};
use novacron_model::monitoring::collect::{MetricSource, Scrape, float};
use novacron_model::{Alert, Time};
use novacron_store::{Store, object};
use novacron_trace::recorder;

pub struct AlertSeries {
    pub store: Arc<dyn Store>,
    pub is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
    pub certificate_expires: Option<Time>,
}

#[async_trait]
impl MetricSource for AlertSeries {
    async fn collect(&self, out: &mut Scrape) {
        if let Some(expires) = self.certificate_expires {
            out.record(
                "novacron_api_certificate_expiry_timestamp_seconds",
                &[("node", recorder::node())],
                float(expires.since(Time(0)) / 1000),
            );
        }
        if !(self.is_leader)() {
            return;
        }
        let alerts = object::list::<Alert>(&self.store.snapshot(), None);
        // An alert's own labels are left out, because a tenant's rule could create any number.
        let mut counts = BTreeMap::<Vec<(&str, &str)>, u64>::new();
        for alert in &alerts {
            let state = match alert.status.state {
                AlertState::Pending => "pending",
                AlertState::Firing => "firing",
                AlertState::Resolved => continue,
            };
            let spec = &alert.spec;
            let severity = spec.severity.as_str();
            let mut labels =
                vec![("alertname", spec.rule.as_str()), ("severity", severity), ("state", state)];
            let project = alert.meta.project.as_ref().filter(|_| spec.scope == AlertScope::Project);
            labels.extend(project.map(|project| ("project", project.as_str())));
            *counts.entry(labels).or_default() += 1;
        }
        for (labels, count) in counts {
            out.record("novacron_alerts", &labels, float(count));
        }
    }
}
