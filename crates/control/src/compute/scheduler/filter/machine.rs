//! Filter for optional machine features: firmware and TPM need software installed on the node.

use super::{CandidateNode, PlacementRequest, Rejection};

pub(super) fn check<'a>(
    site: &'a CandidateNode,
    wish: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    let missing = wish.parts.iter().find(|part| lacks(site, part));
    missing.map_or(Ok(()), |part| Err(Rejection::Lacks(part)))
}

pub(in crate::compute::scheduler) fn lacks(site: &CandidateNode, part: &str) -> bool {
    let report = site.node.status.report.as_ref();
    let mut drivers = report.into_iter().flat_map(|report| &report.hypervisors);
    drivers.all(|driver| driver.lacks.iter().any(|each| each == part))
}
