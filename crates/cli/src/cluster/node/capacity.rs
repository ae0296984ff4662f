//! Formats a node's allocated, allocatable and physical CPUs and memory.

use novacron_model::{Bytes, Node, Object};

use crate::table::NONE;

/// The formatted amounts of one resource.
pub struct Capacity {
    allocated: String,
    allocatable: String,
    physical: String,
}

impl Capacity {
    /// A remote hypervisor applies its own overcommit rules.
    fn of_remote_host(allocated: String, physical: String) -> Self {
        Self { allocated, allocatable: physical.clone(), physical }
    }
}

/// The CPUs of a node; `None` until it has reported them.
pub fn cpus(node: &Object<Node>) -> Option<Capacity> {
    if let Some(remote) = &node.status.remote {
        let allocated = format_millicores(node.status.allocated.cpu.0);
        return Some(Capacity::of_remote_host(allocated, remote.host.cpus.to_string()));
    }
    let physical = u64::from(node.status.report.as_ref()?.cpus);
    let allocatable = overcommit(physical.saturating_mul(1000), node.spec.cpu_overcommit);
    Some(Capacity {
        allocated: format_millicores(node.status.allocated.cpu.0),
        allocatable: format_millicores(allocatable),
        physical: physical.to_string(),
    })
}

/// The memory of a node; `None` until it has reported it.
pub fn memory(node: &Object<Node>) -> Option<Capacity> {
    if let Some(remote) = &node.status.remote {
        let allocated = node.status.allocated.memory.to_string();
        return Some(Capacity::of_remote_host(allocated, remote.host.memory.to_string()));
    }
    let report = node.status.report.as_ref()?;
    let available = node.spec.available_memory(report).0;
    Some(Capacity {
        allocated: node.status.allocated.memory.to_string(),
        allocatable: Bytes(overcommit(available, node.spec.memory_overcommit)).to_string(),
        physical: report.memory.to_string(),
    })
}

/// `14 of 64 (16 physical)`
pub fn summary(capacity: Option<Capacity>) -> String {
    let Some(Capacity { allocated, allocatable, physical }) = capacity else {
        return NONE.to_owned();
    };
    format!("{allocated} of {allocatable} ({physical} physical)")
}

/// `14 allocated / 64 allocatable / 16 physical`
pub fn detail(capacity: Option<Capacity>) -> String {
    let Some(Capacity { allocated, allocatable, physical }) = capacity else {
        return NONE.to_owned();
    };
    format!("{allocated} allocated / {allocatable} allocatable / {physical} physical")
}

#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the result is only displayed, and the cast saturates"
)]
fn overcommit(amount: u64, ratio: f64) -> u64 {
    (amount as f64 * ratio) as u64
}

fn format_millicores(millicores: u64) -> String {
    match (millicores / 1000, millicores % 1000) {
        (whole, 0) => whole.to_string(),
        (whole, fraction) => format!("{whole}.{}", fraction / 100),
    }
}

#[cfg(test)]
mod tests {
    use novacron_model::Time;

    use crate::cluster::node::NOUN;
    use crate::table;

    #[test]
    fn a_node_shows_allocated_allocatable_and_physical_amounts() {
        let node = crate::cluster::node::tests::node();
        let detail = table::detail_view(NOUN.columns, &node, Time(0));
        assert!(detail.contains("14 allocated / 64 allocatable / 16 physical"), "{detail}");
        assert!(!detail.contains("CPUs allocated"), "{detail}");
        let list = table::list(NOUN.columns, &[node], Time(0));
        assert!(list.contains("14 of 64 (16 physical)"), "{list}");
        assert!(list.contains("8 GiB of 63 GiB (64 GiB physical)"), "{list}");
    }
}
