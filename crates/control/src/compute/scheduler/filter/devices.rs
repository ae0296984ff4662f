//! Host device filter: checks that the node has enough free devices of each requested class.

use novacron_model::compute::host_device::AssignedDevice;

use super::{CandidateNode, PlacementRequest, Rejection};
use crate::compute::capacity::{cells, devices};

pub(super) fn check<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    assigned(candidate, request).map(drop)
}

/// The devices that the VM would get: if possible, all from one NUMA cell that also has capacity
/// for the VM.
pub(in crate::compute::scheduler) fn assigned<'a>(
    candidate: &CandidateNode,
    request: &PlacementRequest<'a>,
) -> Result<Vec<AssignedDevice>, Rejection<'a>> {
    let needs = &request.constraints.devices;
    if needs.is_empty() {
        return Ok(Vec::new());
    }
    let here = request.placement.filter(|it| it.node.as_ref() == Some(&candidate.name));
    let holds = here.map_or(&[][..], |placement| &placement.devices);
    let choose =
        |cell| devices::choose(&candidate.node, &candidate.reserved_devices, holds, needs, cell);
    let local = candidate
        .cells
        .iter()
        .filter(|cell| cells::fit_in_cell(&candidate.cells, &request.size, cell.cell).is_some())
        .find_map(|cell| choose(Some(cell.cell)).ok());
    local
        .map_or_else(|| choose(None), Ok)
        .map_err(|need| Rejection::Devices(need.name.as_str(), need.count))
}
