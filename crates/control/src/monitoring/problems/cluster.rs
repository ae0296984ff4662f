//! The symptoms of nodes, BMCs, identity providers, quotas and validations.

use novacron_model::cluster::bmc::BmcState;
use novacron_model::cluster::condition::{ConditionType, NodeCondition};
use novacron_model::cluster::node::NodeState;
use novacron_model::cluster::validation::ValidationState;
use novacron_model::compute::vm::platform::LIVE_BACKUP;
use novacron_model::monitoring::alert::Severity;
use novacron_model::monitoring::problem::HealthProblem;
use novacron_model::monitoring::problem::ProblemReason::{AtRisk, Degraded, Failed, Unreachable};
use novacron_model::{Bmc, Node, Object, Provider, Quota, Validation};
use novacron_store::{Snapshot, object};

use super::symptom::Symptom;
use crate::cluster::bmc::checks::UNREACHABLE;
use crate::cluster::ha_suspension;
use crate::monitoring::checks::{NODE_DOWN, is_down_as_planned};
use crate::monitoring::impairments::NODE_IMPAIRED;

/// Nothing fails over meanwhile, and a suspension is easily forgotten.
pub(super) fn suspension(state: &Snapshot) -> Option<HealthProblem> {
    if !ha_suspension::is_suspended(state) {
        return None;
    }

    let suspensions = ha_suspension::status(state).map(|status| status.suspensions);
    let longest = suspensions.into_iter().flatten().max_by_key(|it| it.remaining_seconds);
    let details = longest.map(|it| format!(" by {} until {}", it.requested_by, it.expires_at));
    let message = format!(
        "HA is suspended{}, so no VM fails over (CLI: `novacron cluster ha resume`)",
        details.unwrap_or_default()
    );
    Some(HealthProblem {
        severity: Severity::Warning,
        reason: AtRisk,
        message,
        project: None,
        object: None,
        alert_rule: None,
    })
}

pub(super) fn node(state: &Snapshot, node: &Object<Node>) -> Option<Symptom> {
    let symptom = match node.status.state {
        NodeState::Unknown => {
            Symptom::warning(Unreachable, "has not reported or is not a cluster member")
        }
        NodeState::Suspect => Symptom::warning(Unreachable, "is not responding"),
        NodeState::Lost | NodeState::Fenced if is_down_as_planned(state, node) => {
            Symptom::warning(Unreachable, "is down for maintenance")
        }
        NodeState::Lost => {
            Symptom::critical(Unreachable, "is not responding and its lease has expired")
        }
        NodeState::Fenced => Symptom::critical(Unreachable, "was confirmed as powered off"),
        NodeState::Ready | NodeState::Maintenance => return responding_node(node),
    };
    Some(symptom.alerted_by(&NODE_DOWN, &[("node", node.name())]))
}

/// A lost pool is a problem of that pool.
pub(super) fn impairments(node: &Object<Node>) -> Vec<Symptom> {
    let faults = node.status.failed_conditions().filter(|fault| fault.kind != ConditionType::Pool);

    let symptom = |fault: &NodeCondition| {
        let kind = fault.kind.to_string();
        let name = fault.name.as_deref().unwrap_or_default();
        let labels = [("node", node.name()), ("condition", &kind), ("name", name)];
        Symptom::critical(Degraded, fault.failure_with_reason()).alerted_by(&NODE_IMPAIRED, &labels)
    };
    faults.map(symptom).collect()
}

fn responding_node(node: &Object<Node>) -> Option<Symptom> {
    let drivers = &node.status.report.as_ref()?.hypervisors;
    let predicate = "cannot back up or replicate running VMs: its QEMU lacks the block drivers";
    let lacks_backups = drivers.iter().any(|driver| !driver.has(LIVE_BACKUP));
    lacks_backups.then(|| Symptom::warning(AtRisk, predicate))
}

pub(super) fn bmc(bmc: &Object<Bmc>) -> Option<Symptom> {
    match bmc.status.state {
        BmcState::Error => {
            let symptom = Symptom::warning(Unreachable, "is not usable");
            let labels = [("node", bmc.name())];
            Some(symptom.because(bmc.status.reason.as_deref()).alerted_by(&UNREACHABLE, &labels))
        }
        BmcState::Connecting | BmcState::Ready => {
            let cause = bmc.status.fencing_suspended.as_deref()?;
            Some(Symptom::warning(AtRisk, format!("does not fence its node: {cause}")))
        }
    }
}

pub(super) fn provider(provider: &Object<Provider>) -> Option<Symptom> {
    let error = provider.status.sync_error.as_deref()?;
    Some(Symptom::warning(Degraded, format!("cannot synchronize its users: {error}")))
}

pub(super) fn quota(quota: &Object<Quota>) -> Option<Symptom> {
    let is_exceeded = !quota.status.over.is_empty();
    is_exceeded.then(|| Symptom::warning(AtRisk, "has a soft limit that is exceeded"))
}

/// A failed validation is a problem until a later one has run to its end.
pub(super) fn validation(state: &Snapshot, validation: &Object<Validation>) -> Option<Symptom> {
    if let Some(error) = &validation.status.run.cleanup_error {
        return Some(Symptom::warning(Degraded, format!("cannot clean up: {error}")));
    }
    if validation.status.state != ValidationState::Failed {
        return None;
    }

    let is_superseded = object::list::<Validation>(state, None).iter().any(|other| {
        other.meta.revision > validation.meta.revision
            && matches!(other.status.state, ValidationState::Passed | ValidationState::Failed)
    });
    let predicate = format!("has found faults: {}", validation.status.summary);
    (!is_superseded).then(|| Symptom::warning(Failed, predicate))
}
