//! The built-in rules for VMs that are down, and for the file systems of guests.

use novacron_model::compute::vm::{Placement, VmState};
use novacron_model::monitoring::alert::Severity;
use novacron_model::{Object, Seconds, Vm};
use novacron_store::{Snapshot, version};

use super::Finding;
use super::built_in::{BuiltIn, Check};
use crate::compute::vm::observed;

pub(super) const VM_FAILED: BuiltIn = BuiltIn {
    name: "vm-failed",
    description: "A VM has crashed or cannot start, and stays down.",
    severity: Severity::Critical,
    pending: Seconds(60),
    check: Check::Vm(check_failed),
};

pub(super) const VM_DOWN: BuiltIn = BuiltIn {
    name: "vm-down",
    description: "A VM should run, but does not, is not known to, or is cut off by its node.",
    severity: Severity::Critical,
    pending: Seconds(60),
    check: Check::Vm(check_down),
};

pub(super) const FILESYSTEM_FILLING: BuiltIn = BuiltIn {
    name: "vm-filesystem-filling",
    description: "A file system of a guest is at least 90 % full.",
    severity: Severity::Warning,
    pending: Seconds(300),
    // With one alert per VM, a guest can neither use up the rule's alerts nor put its own text into
    // the store and the operators' notifications.
    check: Check::Query {
        expr: "floor(max by (project, vm) (100 * novacron_vm_filesystem_used_bytes \
               / novacron_vm_filesystem_size_bytes)) >= 90",
        summary: "a file system of VM \"{{ $labels.vm }}\" is {{ $value }} % full",
    },
};

/// An older leader would take these rules for users' rules.
pub(super) fn is_supported(state: &Snapshot) -> bool {
    version::active(state.state()) >= version::GUEST_ALERTS
}

fn check_failed(vm: &Object<Vm>) -> Option<Finding> {
    let project = vm.meta.project.as_ref().filter(|_| vm.status.state == VmState::Failed)?;

    let reason = vm.status.reason.as_deref().unwrap_or("the reason is unknown");
    let finding = Finding::new(format!("VM \"{}\" has failed: {reason}", vm.name()));
    Some(finding.label("vm", vm.name()).in_project(project.as_str()))
}

fn check_down(vm: &Object<Vm>) -> Option<Finding> {
    let project = vm.meta.project.as_ref().filter(|_| observed::should_run(vm) && is_down(vm))?;

    let reason = vm.status.reason.as_deref().unwrap_or("its node has given no reason");
    let summary = format!("VM \"{}\" is {}: {reason}", vm.name(), vm.status.shown_state());
    Some(Finding::new(summary).label("vm", vm.name()).in_project(project.as_str()))
}

/// Whether a VM that should run is out of service. One that has failed has [`VM_FAILED`].
pub(super) fn is_down(vm: &Object<Vm>) -> bool {
    let status = &vm.status;
    let placement = status.placement.as_ref();
    let planner_reason = placement.and_then(|placement| placement.reason.as_deref());
    let has_run = placement.is_some_and(|placement| placement.failover.is_some())
        || status.runtime.as_ref().is_some_and(|runtime| runtime.epoch > 0);

    match status.state {
        _ if status.observed_state.is_some() => true,
        VmState::Failed | VmState::Deleting => false,
        VmState::Running => planner_reason.is_some(),
        // A new VM may wait long for its image and its disks.
        VmState::Pending => planner_reason.is_some_and(|text| text.starts_with(Placement::NO_FIT)),
        VmState::Creating => has_run || planner_reason.is_some(),
        VmState::Starting
        | VmState::Paused
        | VmState::Stopping
        | VmState::Stopped
        | VmState::Unknown => true,
    }
}
