//! Filter for bridge networks: rejects a node that lacks a bridge that other nodes have. If no node
//! has it, the VM is placed anywhere and reports the error when it starts.

use super::{CandidateNode, PlacementRequest, Rejection};

pub(super) fn check<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    for network in &request.constraints.networks {
        let Some(here) = network.status.on(candidate.name.as_str()).filter(|here| !here.ready)
        else {
            continue;
        };
        if network.status.nodes.iter().any(|other| other.ready) {
            return Err(Rejection::Other(
                here.reason.as_deref().unwrap_or("a network is missing there"),
            ));
        }
    }
    Ok(())
}
