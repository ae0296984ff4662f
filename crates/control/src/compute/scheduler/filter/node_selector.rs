//! Node selector filter: the initial node, zone and labels that the VM requires.

use novacron_model::compute::vm::VmNodeSelector;

use super::{CandidateNode, PlacementRequest, Rejection};

pub(super) fn check<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    if let Some(node) =
        request.constraints.initial_node.as_ref().filter(|node| **node != candidate.name)
    {
        return Err(Rejection::NotChosen(node));
    }
    match &request.constraints.on {
        Some(on) if !on.preferred => matches(candidate, on),
        _ => Ok(()),
    }
}

pub(in crate::compute::scheduler) fn matches<'a>(
    candidate: &CandidateNode,
    on: &'a VmNodeSelector,
) -> Result<(), Rejection<'a>> {
    let spec = &candidate.node.spec;
    if let Some(zone) = on.zone.as_ref().filter(|zone| spec.zone.as_ref() != Some(*zone)) {
        return Err(Rejection::Zone(zone));
    }
    let labels = &candidate.node.meta.labels;
    let missing = on.labels.iter().find(|(key, value)| labels.get(*key) != Some(*value));
    missing.map_or(Ok(()), |(key, value)| Err(Rejection::Label(key, value)))
}
