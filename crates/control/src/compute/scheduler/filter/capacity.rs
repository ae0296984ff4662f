//! Capacity filters: the node's unallocated memory and CPU.

use super::{CandidateNode, PlacementRequest, Rejection};

pub(super) fn memory<'a>(
    site: &'a CandidateNode,
    wish: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    let asked = wish.size.memory;
    if site.left(wish).memory < asked { Err(Rejection::Memory(asked)) } else { Ok(()) }
}

pub(super) fn cpus<'a>(
    site: &'a CandidateNode,
    wish: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    let asked = wish.size.cpus;
    if site.left(wish).cpu < site.size(wish).cpu { Err(Rejection::Cpus(asked)) } else { Ok(()) }
}
