//! Publishes the number of alerts while this node is the leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use novacron_model::Alert;
use novacron_model::monitoring::alert::{AlertScope, AlertState};
use novacron_model::monitoring::collect::{MetricSource, Scrape, float};
use novacron_raft::RaftStore;
use novacron_store::{Store, object};

use crate::leadership::{LeaderFlag, leader_flag};

pub struct AlertSeries {
    store: Arc<RaftStore>,
    is_leader: LeaderFlag,
}

impl AlertSeries {
    pub fn new(store: Arc<RaftStore>) -> Self {
        Self { is_leader: leader_flag(&store), store }
    }
}

#[async_trait]
impl MetricSource for AlertSeries {
    /// Records the number of pending and of firing alerts by rule, severity and project. Only the
    /// leader does, so that each series exists once.
    async fn collect(&self, out: &mut Scrape) {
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
            if spec.scope == AlertScope::Project
                && let Some(project) = &alert.meta.project
            {
                labels.push(("project", project.as_str()));
            }
            *counts.entry(labels).or_default() += 1;
        }

        for (labels, count) in counts {
            out.record("novacron_alerts", &labels, float(count));
        }
    }
}
