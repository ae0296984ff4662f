//! The ways in which guests can reach storage and the cluster with their host's address.

use novacron_model::monitoring::alert::Severity;
use novacron_model::monitoring::problem::HealthProblem;
use novacron_model::monitoring::problem::ProblemReason::{AtRisk, Degraded};
use novacron_model::{Member, Node, Object, Organization, Project, Vm};
use novacron_store::version::GUEST_EGRESS;
use novacron_store::{ReadExt, Snapshot, object};

use super::symptom::Symptom;
use crate::cluster::member::version;
use crate::cluster::settings;
use crate::network::egress::ceph;

const COMMAND_NOTE: &str = "(CLI: `novacron cluster set --restrict-egress true`)";

pub(super) fn cluster(state: &Snapshot) -> Option<HealthProblem> {
    if settings::read(state).restrict_egress {
        return None;
    }

    let mut message = format!(
        "guests can reach storage, BMCs and the cluster's ports with their host's address: restrict \
         their egress {COMMAND_NOTE}"
    );
    if !version::is_active(state, GUEST_EGRESS) {
        message = format!("{message} once cluster version {GUEST_EGRESS} is active");
    }

    Some(HealthProblem {
        severity: Severity::Critical,
        reason: AtRisk,
        message,
        project: None,
        object: None,
        alert_rule: None,
    })
}

pub(super) fn member(member: &Object<Member>) -> Option<Symptom> {
    let error = member.status.egress.as_ref()?.error.as_deref()?;
    Some(Symptom::warning(Degraded, format!("does not restrict egress as configured: {error}")))
}

/// Such a node runs only `user` networks, on which only tenants are restricted.
pub(super) fn node(state: &Snapshot, node: &Object<Node>) -> Option<Symptom> {
    let is_open = node.status.report.as_ref()?.lacks_packet_filter
        && settings::read(state).restrict_egress
        && !crate::storage::storage_placement::is_witness(state, node.name())
        && object::iter::<Organization>(state, None).count() > 1;
    let predicate = "cannot restrict the egress of tenants' guests: that needs root and nft";
    is_open.then(|| Symptom::warning(AtRisk, predicate))
}

/// Call it only if [`ceph::is_restricted`].
pub(super) fn vm(state: &Snapshot, vm: &Object<Vm>) -> Option<Symptom> {
    let project =
        object::get::<Project>(state, None, vm.meta.project.as_ref()?.as_str()).for_display()?;
    ceph::is_exposed(state, Some(project.meta.uid), vm).then(|| {
        let predicate = "can reach Ceph with its host's address, through its NIC on a user network";
        Symptom::critical(AtRisk, format!("{predicate}: {} and restart it", ceph::REMEDY))
    })
}
