//! The built-in rules for the disks, memory, networks and clocks of the hosts.

use novacron_model::cluster::node::NodeState;
use novacron_model::monitoring::alert::Severity;
use novacron_model::{Node, Seconds, Time};
use novacron_store::{Snapshot, object, version};

use super::Finding;
use super::built_in::{BuiltIn, Check};

pub(super) const DISK_FAILING: BuiltIn = BuiltIn {
    name: "disk-failing",
    description: "A disk of a host fails its SMART health check, or is worn out.",
    severity: Severity::Critical,
    pending: Seconds(0),
    check: Check::Source,
};

pub(super) const RAID_DEGRADED: BuiltIn = BuiltIn {
    name: "raid-degraded",
    description: "An md array or a ZFS pool of a host is degraded or has failed.",
    severity: Severity::Critical,
    pending: Seconds(60),
    check: Check::Source,
};

pub(super) const DISK_UNAVAILABLE: BuiltIn = BuiltIn {
    name: "disk-unavailable",
    description: "A disk of a host has vanished, or cannot be read any more.",
    severity: Severity::Critical,
    pending: Seconds(180),
    check: Check::Source,
};

pub(super) const NIC_DOWN: BuiltIn = BuiltIn {
    name: "nic-down",
    description: "A NIC that a host or an uplink uses has no link.",
    severity: Severity::Warning,
    pending: Seconds(60),
    check: Check::State(lost_links),
};

pub(super) const CLOCK_SKEW: BuiltIn = BuiltIn {
    name: "clock-skew",
    description: "The clock of a host is more than a second from those of the others.",
    severity: Severity::Warning,
    pending: Seconds(120),
    check: Check::Source,
};

pub(super) const NETWORK_DOWN: BuiltIn = BuiltIn {
    name: "network-down",
    description: "A host's cluster network, data network or encrypted overlay carries no traffic.",
    severity: Severity::Critical,
    pending: Seconds(60),
    check: Check::Source,
};

pub(super) const MEMORY_PRESSURE: BuiltIn = BuiltIn {
    name: "memory-pressure",
    description: "The processes of a host wait for memory more than a tenth of the time.",
    severity: Severity::Warning,
    pending: Seconds(60),
    check: Check::Query {
        expr: r#"rate(novacron_node_pressure_seconds_total{resource="memory"}[3m]) > 0.1"#,
        summary: "node {{ $labels.node }} is short of memory",
    },
};

pub(super) fn supports_disk_alerts(state: &Snapshot) -> bool {
    version::active(state.state()) >= version::DISK_ALERTS
}

pub(super) fn supports_memory_pressure(state: &Snapshot) -> bool {
    version::active(state.state()) >= version::LARGE_GUESTS
}

/// An older leader would take these rules for users' rules without a query.
pub(super) fn is_supported(state: &Snapshot) -> bool {
    version::active(state.state()) >= version::HOST_HEALTH
}

fn lost_links(state: &Snapshot, _now: Time) -> Vec<Finding> {
    let mut findings = Vec::new();
    for node in object::list::<Node>(state, None) {
        // The report of a node that is not ready may be out of date.
        if node.status.state != NodeState::Ready {
            continue;
        }
        let Some(report) = &node.status.report else { continue };

        for nic in report.nics.iter().filter(|nic| nic.has_lost_link()) {
            let summary = format!("NIC {} of node \"{}\" has no link", nic.name, node.name());
            findings.push(Finding::new(summary).label("node", node.name()).label("nic", &nic.name));
        }
    }
    findings
}
