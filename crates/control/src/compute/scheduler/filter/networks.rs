//! Filter for bridge networks: rejects a node that lacks a bridge that other nodes have. If no node
//! has it, the VM is placed anywhere and reports the error when it starts. An uplink must be up,
//! except in a failover.

use novacron_model::Name;
use novacron_model::cluster::condition::{ConditionId, ConditionType, NodeCondition};

use super::{CandidateNode, PlacementRequest, Rejection};

pub(super) fn check<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    for network in &request.constraints.networks {
        let is_down = |uplink| has_lost_link(candidate, uplink);
        if request.constraints.is_failover && network.spec.uplink.as_ref().is_some_and(is_down) {
            continue;
        }

        let has_uplink = network.spec.uplink.is_some();
        let failed_report = match network.status.on(candidate.name.as_str()) {
            Some(report) if !report.ready => report,
            None if has_uplink => return Err(Rejection::Other("it has not built an uplink yet")),
            _ => continue,
        };

        if has_uplink || network.status.nodes.iter().any(|other| other.ready) {
            let reason = failed_report.reason.as_deref().unwrap_or("a network is missing there");
            return Err(Rejection::Other(reason));
        }
    }
    Ok(())
}

fn has_lost_link(candidate: &CandidateNode, uplink: &Name) -> bool {
    let id = ConditionId::named(ConditionType::Uplink, uplink.as_str());
    candidate.node.status.condition(&id).is_some_and(NodeCondition::has_failed)
}
