//! The built-in rule for VMs that fencing has interrupted. They are running again by the time that
//! anyone can be told, so the rule reads the recent events.

use std::collections::BTreeMap;

use novacron_model::cluster::ha::{FAILED_OVER, FROZEN, THAWED};
use novacron_model::compute::vm::ExitCause;
use novacron_model::monitoring::alert::Severity;
use novacron_model::monitoring::event;
use novacron_model::{Event, Level, ObjectRef, Project, Seconds, Time, Vm};
use novacron_store::{ReadExt, Snapshot, object, version};

use super::Finding;
use super::built_in::{BuiltIn, Check};

/// How long an alert fires after its event.
const LIFETIME_MS: u64 = 15 * 60 * 1000;
const STOPPED: &str = "vm.stopped";

pub(super) const RULE: BuiltIn = BuiltIn {
    name: "vm-interrupted",
    description: "A VM was frozen, killed by fencing or failed over in the last 15 minutes.",
    severity: Severity::Warning,
    pending: Seconds(0),
    check: Check::State(interrupted_vms),
};

/// An older leader would take this rule for a user's rule without a query.
pub(super) fn is_supported(state: &Snapshot) -> bool {
    version::active(state.state()) >= version::FROZEN_GUESTS
}

fn interrupted_vms(state: &Snapshot, now: Time) -> Vec<Finding> {
    // Decoding all events would take far longer than this search.
    let candidates = state.stream(event::STREAM, 0).map(|entry| entry.value.get());
    let candidates = candidates.filter(|json| json.contains("\"warning\""));
    let events = candidates.filter_map(|json| serde_json::from_str::<Event>(json).ok());

    // A later event replaces an earlier one with the same labels.
    let mut findings = BTreeMap::new();
    for event in events.filter(|event| event.time.0.abs_diff(now.0) < LIFETIME_MS) {
        if let Some(finding) = finding(state, &event) {
            findings.insert(finding.labels.clone(), finding);
        }
    }
    findings.into_values().collect()
}

fn finding(state: &Snapshot, event: &Event) -> Option<Finding> {
    if event.level != Level::Warning {
        return None;
    }

    let vm = event.object.as_ref()?;
    let action = match event.kind.as_str() {
        FROZEN | THAWED => "frozen",
        FAILED_OVER => "failed-over",
        STOPPED if was_fenced(state, vm) == Some(true) => "killed",
        _ => return None,
    };

    let project = vm.project.as_ref()?.as_str();
    let finding = Finding::new(&event.text).label("vm", &vm.name).label("action", action);
    Some(Finding { project: Some(project.to_owned()), ..finding.label("project", project) })
}

/// Whether the VM last exited because its node lost the lease. `None` if that is not known.
fn was_fenced(state: &Snapshot, vm: &ObjectRef) -> Option<bool> {
    let project =
        object::get::<Project>(state, None, vm.project.as_ref()?.as_str()).for_display()?;
    let current = object::get::<Vm>(state, Some(project.meta.uid), &vm.name).for_display()?;
    Some(current.meta.uid == vm.uid && current.status.runtime?.exit?.cause == ExitCause::Lease)
}
