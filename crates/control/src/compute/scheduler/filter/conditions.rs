//! Filter for the node's conditions.

use super::{CandidateNode, PlacementRequest, Rejection};
use crate::cluster::hosting::Obstacle;

/// A guest without a network is better than none, so in a failover such a fault only ranks a node
/// last.
pub(super) fn check<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    let is_failover = request.constraints.is_failover;
    let mut faults = request.needs.faults(&candidate.node);
    match faults.find(|fault| !(is_failover && fault.kind.is_network())) {
        Some(fault) => Err(Rejection::Host(Obstacle::Failed(fault))),
        None => Ok(()),
    }
}
