//! Huge page accounting. A node's huge pages are part of its memory, but only guests that are
//! backed by them can use them.

use novacron_model::cluster::node::Allocation;
use novacron_model::compute::vm::Placement;
use novacron_model::{Bytes, Node, Object};

use super::cells::ResourceRequest;

/// The size of a node's huge page pool.
pub(crate) fn total(node: &Object<Node>) -> Bytes {
    node.status.report.as_ref().map_or(Bytes(0), |report| report.huge_pages)
}

/// Whether a VM gets huge pages on a node where `others` is allocated to other VMs.
pub(crate) fn granted(node: &Object<Node>, others: &Allocation, request: &ResourceRequest) -> bool {
    request.huge_pages && others.huge_pages.0.saturating_add(request.memory.0) <= total(node).0
}

/// The free huge pages, which a VM on ordinary pages cannot use.
pub(crate) fn unused(node: &Object<Node>, allocated: &Allocation) -> Bytes {
    Bytes(total(node).0.saturating_sub(allocated.huge_pages.0))
}

/// A node's allocation without the huge pages of one VM on it.
pub(crate) fn without(allocated: Allocation, placement: &Placement) -> Allocation {
    let own = if placement.huge_pages { placement.memory.0 } else { 0 };
    Allocation { huge_pages: Bytes(allocated.huge_pages.0.saturating_sub(own)), ..allocated }
}
