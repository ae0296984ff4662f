//! Filter for optional machine features: firmware and TPM need software installed on the node.

use super::{CandidateNode, PlacementRequest, Rejection};

pub(super) fn check<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    let missing = request.features.iter().find(|feature| lacks(candidate, feature));
    missing.map_or(Ok(()), |feature| Err(Rejection::MissingFeature(feature)))
}

pub(in crate::compute::scheduler) fn lacks(candidate: &CandidateNode, feature: &str) -> bool {
    let report = candidate.node.status.report.as_ref();
    let mut drivers = report.into_iter().flat_map(|report| &report.hypervisors);
    drivers.all(|driver| driver.lacks.iter().any(|other| other == feature))
}
