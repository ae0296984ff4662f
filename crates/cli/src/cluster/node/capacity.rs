//! Formats a node's allocated, allocatable and physical CPUs and memory.

use novacron_model::Bytes;
use serde_json::Value;

use crate::table::NONE;

/// The formatted amounts of one resource.
pub struct Capacity {
    allocated: String,
    allocatable: String,
    physical: String,
}

/// The CPUs of a node; `None` until it has reported them.
pub fn cpus(node: &Value) -> Option<Capacity> {
    let physical = number(node, "/status/report/cpus")?;
    let allocatable = overcommit(physical.saturating_mul(1000), &node["spec"]["cpu_overcommit"]);
    Some(Capacity {
        allocated: format_millicores(number(node, "/status/allocated/cpu").unwrap_or(0)),
        allocatable: format_millicores(allocatable),
        physical: physical.to_string(),
    })
}

/// The memory of a node; `None` until it has reported it.
pub fn memory(node: &Value) -> Option<Capacity> {
    let physical = number(node, "/status/report/memory")?;
    let available = physical.saturating_sub(number(node, "/spec/memory_reserved").unwrap_or(0));
    Some(Capacity {
        allocated: Bytes(number(node, "/status/allocated/memory").unwrap_or(0)).to_string(),
        allocatable: Bytes(overcommit(available, &node["spec"]["memory_overcommit"])).to_string(),
        physical: Bytes(physical).to_string(),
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

fn number(node: &Value, pointer: &str) -> Option<u64> {
    node.pointer(pointer).and_then(Value::as_u64)
}

#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the result is only displayed, and the cast saturates"
)]
fn overcommit(amount: u64, ratio: &Value) -> u64 {
    (amount as f64 * ratio.as_f64().unwrap_or(1.0)) as u64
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
    use serde_json::json;

    use crate::cluster::node::NOUN;
    use crate::table;

    #[test]
    fn a_node_shows_allocated_allocatable_and_physical_amounts() {
        let gib = |count: u64| count << 30;
        let node = json!({
            "meta": {"name": "n1"},
            "spec": {"cpu_overcommit": 4.0, "memory_overcommit": 1.0, "memory_reserved": gib(1)},
            "status": {
                "state": "ready",
                "report": {"cpus": 16, "memory": gib(64), "version": "0.1.0"},
                "allocated": {"vms": 3, "cpu": 14_000, "memory": gib(8)},
            },
        });
        let detail = table::detail_view(NOUN.columns, &node, Time(0));
        assert!(detail.contains("14 allocated / 64 allocatable / 16 physical"), "{detail}");
        assert!(!detail.contains("CPUs allocated"), "{detail}");
        let list = table::list(NOUN.columns, &[node], Time(0));
        assert!(list.contains("14 of 64 (16 physical)"), "{list}");
        assert!(list.contains("8 GiB of 63 GiB (64 GiB physical)"), "{list}");
    }
}
