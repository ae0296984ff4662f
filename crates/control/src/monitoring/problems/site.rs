//! The symptoms of sites and replications.

use novacron_model::monitoring::problem::ProblemReason::{AtRisk, Degraded, Failed, Unreachable};
use novacron_model::site::SiteState;
use novacron_model::site::replication::ReplicationState;
use novacron_model::{Object, Replication, Site};

use super::symptom::Symptom;
use crate::site::alerts::{FAILED, RPO_MISSED};

pub(super) fn site(site: &Object<Site>) -> Option<Symptom> {
    let reason = site.status.reason.as_deref();
    let symptom = match site.status.state {
        SiteState::Disconnected => Symptom::warning(Unreachable, "does not answer"),
        SiteState::Invited | SiteState::Connecting | SiteState::Connected => {
            reason?;
            Symptom::warning(Degraded, "lacks a gateway")
        }
    };
    Some(symptom.because(reason))
}

pub(super) fn replication(replication: &Object<Replication>) -> Option<Symptom> {
    let labels = [("replication", replication.name())];
    let symptom = match replication.status.state {
        ReplicationState::Behind => {
            Symptom::warning(AtRisk, "misses its RPO").alerted_by(&RPO_MISSED, &labels)
        }
        ReplicationState::Failed => {
            Symptom::warning(Failed, "has failed").alerted_by(&FAILED, &labels)
        }
        ReplicationState::Diverged => {
            Symptom::warning(Failed, "has diverged").alerted_by(&FAILED, &labels)
        }
        ReplicationState::Current
        | ReplicationState::Pending
        | ReplicationState::Syncing
        | ReplicationState::FailingOver
        | ReplicationState::Deleting => return None,
    };
    Some(symptom.because(replication.status.reason.as_deref()))
}
