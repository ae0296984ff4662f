//! Filter for the driver, and for machine features that need software installed on the node.

use novacron_model::compute::driver::Driver;

use super::{CandidateNode, PlacementRequest, Rejection};

pub(super) fn check<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    let driver = request.constraints.driver;
    let reports =
        candidate.node.status.report.as_ref().map_or(&[][..], |report| &report.hypervisors);

    // A node without any driver is unschedulable already.
    if !reports.is_empty() && !reports.iter().any(|report| report.serves(driver)) {
        return Err(Rejection::MissingDriver(driver));
    }

    if let Some(name) = &request.constraints.machine_type
        && !reports.iter().any(|report| report.has_machine_type(name))
    {
        return Err(Rejection::MissingMachineType(name));
    }

    match request.features.iter().find(|feature| lacks(candidate, driver, feature)) {
        Some(feature) => Err(Rejection::MissingFeature(feature)),
        None => Ok(()),
    }
}

/// Whether the node lacks a machine feature for VMs of this driver.
pub(in crate::compute::scheduler) fn lacks(
    candidate: &CandidateNode,
    driver: Driver,
    feature: &str,
) -> bool {
    let Some(report) = &candidate.node.status.report else { return true };
    !report
        .hypervisors
        .iter()
        .any(|hypervisor| hypervisor.serves(driver) && hypervisor.has(feature))
}
