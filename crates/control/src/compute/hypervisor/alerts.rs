//! The built-in alert rule for remote hypervisors.

use novacron_model::compute::hypervisor::HypervisorState;
use novacron_model::monitoring::alert::Severity;
use novacron_model::{Hypervisor, Seconds, Time};
use novacron_store::{Snapshot, object};

use crate::monitoring::Finding;
use crate::monitoring::built_in::{BuiltIn, Check};

pub(crate) const UNREACHABLE: BuiltIn = BuiltIn {
    name: "hypervisor-unreachable",
    description: "The gateway node cannot connect or log in to a remote hypervisor.",
    severity: Severity::Critical,
    pending: Seconds(60),
    check: Check::State(unreachable),
};

fn unreachable(state: &Snapshot, _: Time) -> Vec<Finding> {
    let mut findings = Vec::new();
    for hypervisor in object::list::<Hypervisor>(state, None) {
        if hypervisor.status.state == HypervisorState::Unreachable {
            let name = hypervisor.name();
            let reason = hypervisor.status.reason.as_deref().unwrap_or_default();
            let finding = Finding::new(format!("hypervisor \"{name}\" is unreachable: {reason}"));
            findings.push(finding.label("hypervisor", name));
        }
    }
    findings
}
