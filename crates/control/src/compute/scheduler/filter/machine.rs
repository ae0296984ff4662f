//! Filter for the driver, and for machine features that need software installed on the node.

use novacron_model::compute::driver::Driver;

use super::{CandidateNode, PlacementRequest, Rejection};

pub(super) fn check<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    let driver = request.constraints.driver;
    let reports = candidate.node.status.report.as_ref().map_or(&[][..], |it| &it.hypervisors);
    // A node without any driver is unschedulable already.
    if !reports.is_empty() && !reports.iter().any(|report| report.serves(driver)) {
        return Err(Rejection::MissingDriver(driver));
    }
    if let Some(name) = &request.constraints.machine_type
        && !reports.iter().any(|report| report.has_machine_type(name))
    {
        return Err(Rejection::MissingMachineType(name));
    }
    let missing = request.features.iter().find(|feature| lacks(candidate, driver, feature));
    missing.map_or(Ok(()), |feature| Err(Rejection::MissingFeature(feature)))
}

pub(in crate::compute::scheduler) fn lacks(
    candidate: &CandidateNode,
    driver: Driver,
    feature: &str,
) -> bool {
    let report = candidate.node.status.report.as_ref();
    let mut drivers = report.into_iter().flat_map(|report| &report.hypervisors);
    !drivers.any(|report| report.serves(driver) && report.has(feature))
}
