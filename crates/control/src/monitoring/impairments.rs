//! The built-in rule for nodes that respond, but on which something has failed.

use novacron_model::monitoring::alert::Severity;
use novacron_model::{Node, Seconds, Time};
use novacron_store::{Snapshot, object, version};

use super::Finding;
use super::built_in::{BuiltIn, Check};

pub(super) const NODE_IMPAIRED: BuiltIn = BuiltIn {
    name: "node-impaired",
    description: "A node responds, but has lost the state, a driver, a pool or a link.",
    severity: Severity::Critical,
    pending: Seconds(30),
    check: Check::State(impaired_nodes),
};

/// An older leader would take this rule for a user's rule without a query.
pub(super) fn is_supported(state: &Snapshot) -> bool {
    version::active(state.state()) >= version::NODE_CONDITIONS
}

fn impaired_nodes(state: &Snapshot, _now: Time) -> Vec<Finding> {
    let mut findings = Vec::new();
    for node in object::iter::<Node>(state, None) {
        for fault in node.status.failed_conditions() {
            let summary = format!("node \"{}\" {}", node.name(), fault.failure_with_reason());
            let finding = Finding::new(summary)
                .label("node", node.name())
                .label("condition", fault.kind.to_string())
                .label("name", fault.name.as_deref().unwrap_or_default());
            findings.push(finding);
        }
    }
    findings
}
