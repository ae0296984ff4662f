//! Node selector filter: the initial node, zone and labels that the VM requires.

use novacron_model::compute::vm::VmNodeSelector;

use super::{CandidateNode, PlacementRequest, Rejection};

/// Checks the node that a new VM asks for. This is a filter of its own, because the choice of a
/// standby node ignores it but must still check the zone and the labels.
pub(super) fn initial_node<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    if let Some(node) = &request.constraints.initial_node
        && *node != candidate.name
    {
        return Err(Rejection::NotChosen(node));
    }
    Ok(())
}

pub(super) fn check<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    match &request.constraints.on {
        Some(on) if !on.preferred => matches(candidate, on),
        _ => Ok(()),
    }
}

/// Checks the node's zone and labels against a selector.
pub(in crate::compute::scheduler) fn matches<'a>(
    candidate: &CandidateNode,
    on: &'a VmNodeSelector,
) -> Result<(), Rejection<'a>> {
    if let Some(zone) = &on.zone
        && candidate.node.spec.zone.as_ref() != Some(zone)
    {
        return Err(Rejection::Zone(zone));
    }

    for (key, value) in &on.labels {
        if candidate.node.meta.labels.get(key) != Some(value) {
            return Err(Rejection::Label(key, value));
        }
    }
    Ok(())
}
