//! The conditions of sites and replications.

use novacron_model::monitoring::problem::ProblemReason::{AtRisk, Degraded, Failed, Unreachable};
use novacron_model::site::SiteState;
use novacron_model::site::replication::ReplicationState;
use novacron_model::{Object, Replication, Site};

use super::condition::Condition;
use crate::site::alerts::{FAILED, RPO_MISSED};

pub(super) fn site(site: &Object<Site>) -> Option<Condition> {
    let reason = site.status.reason.as_deref();
    let condition = match site.status.state {
        SiteState::Disconnected => Condition::warning(Unreachable, "does not answer"),
        SiteState::Invited | SiteState::Connecting | SiteState::Connected => {
            reason?;
            Condition::warning(Degraded, "lacks a gateway")
        }
    };
    Some(condition.because(reason))
}

pub(super) fn replication(replication: &Object<Replication>) -> Option<Condition> {
    let labels = [("replication", replication.name())];
    let condition = match replication.status.state {
        ReplicationState::Behind => {
            Condition::warning(AtRisk, "misses its RPO").alerted_by(&RPO_MISSED, &labels)
        }
        ReplicationState::Failed => {
            Condition::warning(Failed, "has failed").alerted_by(&FAILED, &labels)
        }
        ReplicationState::Diverged => {
            Condition::warning(Failed, "has diverged").alerted_by(&FAILED, &labels)
        }
        ReplicationState::Current
        | ReplicationState::Pending
        | ReplicationState::Syncing
        | ReplicationState::FailingOver
        | ReplicationState::Deleting => return None,
    };
    Some(condition.because(replication.status.reason.as_deref()))
}
