//! Capacity filters: the node's unallocated memory and CPU.

use super::{CandidateNode, PlacementRequest, Rejection};

pub(super) fn memory<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    let requested = candidate.size(request).memory;
    if candidate.limit(request).memory < requested {
        Err(Rejection::Memory(requested))
    } else {
        Ok(())
    }
}

pub(super) fn cpus<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    let requested = request.size.cpus;
    if candidate.limit(request).cpu < candidate.size(request).cpu {
        Err(Rejection::Cpus(requested))
    } else {
        Ok(())
    }
}
