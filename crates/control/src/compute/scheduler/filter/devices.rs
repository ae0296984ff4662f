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

    // On its current node, the VM keeps the devices that it has, although they count as reserved.
    let own_devices: &[AssignedDevice] = match request.placement {
        Some(placement) if candidate.is_current_node(request) => &placement.devices,
        _ => &[],
    };
    let choose_in = |cell| {
        devices::choose(&candidate.node, &candidate.reserved_devices, own_devices, needs, cell)
    };

    for cell in &candidate.cells {
        let has_room = cells::fit_in_cell(&candidate.cells, &request.size, cell.cell).is_some();
        if has_room && let Ok(chosen) = choose_in(Some(cell.cell)) {
            return Ok(chosen);
        }
    }
    choose_in(None).map_err(|need| Rejection::Devices(need.name.as_str(), need.count))
}
