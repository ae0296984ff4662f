//! The symptoms of VMs, their groups, remote hypervisors and import plans.

use novacron_model::autoscaling::group::ScalingGroupState;
use novacron_model::compute::bulk_import::status::ImportState;
use novacron_model::compute::hypervisor::HypervisorState;
use novacron_model::compute::qemu_defect::{self, QemuDefect};
use novacron_model::compute::vm::{ObservedState, Run, VmState};
use novacron_model::monitoring::problem::ProblemReason::{
    AtRisk, Blocked, Degraded, Failed, Unreachable,
};
use novacron_model::{BulkImport, Group, Hypervisor, Object, ScalingGroup, Seconds, Time, Vm};

use super::symptom::Symptom;
use crate::autoscaling::alerts::STUCK;
use crate::compute::hypervisor::alerts::UNREACHABLE;
use crate::compute::vm::observed;
use crate::monitoring::guests::{VM_DOWN, VM_FAILED};

/// A new VM is expected to be pending for this long.
const SCHEDULING_TIME: Seconds = Seconds(10);

pub(super) fn vm(vm: &Object<Vm>, now: Time) -> Vec<Symptom> {
    let with_alert = |symptom: Symptom| match symptom.alert {
        Some(_) => symptom,
        None => symptom.alerted_by(&VM_DOWN, &[("vm", vm.name())]),
    };
    state(vm, now).map(with_alert).into_iter().chain(exposure(vm)).collect()
}

/// One symptom for all the defects of QEMU whose workaround the guest lacks.
fn exposure(vm: &Object<Vm>) -> Option<Symptom> {
    let ids = &vm.status.runtime.as_ref()?.qemu_defects;
    let defects: Vec<&QemuDefect> = ids.iter().filter_map(|id| qemu_defect::by_id(id)).collect();
    let likely = defects.iter().find(|defect| defect.is_likely);
    let worst = likely.or(defects.first())?;

    // A restart applies every workaround, and a migration only some.
    let hardest = defects.iter().find(|defect| !defect.ends_with_migration).unwrap_or(worst);
    let predicate = format!(
        "is exposed to defects of QEMU ({}): {}; {}",
        ids.join(", "),
        worst.description,
        hardest.remedy()
    );

    if worst.is_likely {
        return Some(Symptom::critical(AtRisk, predicate));
    }
    Some(Symptom::warning(AtRisk, predicate))
}

fn state(vm: &Object<Vm>, now: Time) -> Option<Symptom> {
    let reason = vm.status.reason.as_deref();
    if let Some(observed) = vm.status.observed_state {
        let symptom = match observed {
            ObservedState::Frozen => Symptom::critical(Blocked, "is frozen"),
            ObservedState::Stopped => Symptom::critical(Failed, "is not running"),
            // Until its node is lost, or has been silent for long, that node's problem covers it.
            ObservedState::Unknown if vm.status.placement.as_ref()?.reason.is_none() => {
                return None;
            }
            ObservedState::Unknown => Symptom::critical(Unreachable, "is in an unknown state"),
        };
        return Some(symptom.because(reason));
    }

    let symptom = match vm.status.state {
        VmState::Failed => {
            Symptom::critical(Failed, "has failed").alerted_by(&VM_FAILED, &[("vm", vm.name())])
        }
        VmState::Unknown => Symptom::warning(Unreachable, "is in an unknown state"),
        // A pause that a user has requested has no reason; one for a full disk does.
        VmState::Paused if reason.is_some() && vm.spec.run != Run::Paused => {
            Symptom::critical(Blocked, "is not running")
        }
        VmState::Pending if now >= vm.meta.created.plus(SCHEDULING_TIME) => {
            Symptom::warning(Blocked, "is not scheduled")
        }
        VmState::Running => return running_vm(vm),
        // The planner gives a placed VM a reason only if its node has a fault.
        VmState::Creating | VmState::Starting | VmState::Stopped
            if observed::should_run(vm) && vm.status.placement.as_ref()?.reason.is_some() =>
        {
            Symptom::critical(Blocked, "is not running")
        }
        VmState::Pending
        | VmState::Creating
        | VmState::Starting
        | VmState::Paused
        | VmState::Stopping
        | VmState::Stopped
        | VmState::Deleting => return None,
    };
    Some(symptom.because(reason))
}

fn running_vm(vm: &Object<Vm>) -> Option<Symptom> {
    // A VM keeps its state while its hypervisor is silent or its node is impaired.
    if let Some(reason) = &vm.status.reason {
        return Some(Symptom::warning(Degraded, format!("needs attention: {reason}")));
    }

    let cause = vm.status.runtime.as_ref()?.nics.iter().find_map(|nic| nic.unplugged.as_ref())?;
    Some(Symptom::warning(Degraded, format!("has a disconnected NIC: {cause}")))
}

pub(super) fn group(group: &Object<Group>) -> Option<Symptom> {
    let violation = group.status.reason.as_deref().filter(|_| !group.spec.preferred)?;
    Some(Symptom::warning(AtRisk, format!("violates its rule: {violation}")))
}

pub(super) fn scaling_group(group: &Object<ScalingGroup>) -> Option<Symptom> {
    let symptom = match group.status.state {
        ScalingGroupState::Blocked => Symptom::warning(Blocked, "is blocked"),
        ScalingGroupState::Halted => Symptom::warning(Failed, "has halted"),
        ScalingGroupState::Steady
        | ScalingGroupState::Scaling
        | ScalingGroupState::Updating
        | ScalingGroupState::Deleting => return None,
    };
    let labels = [("scaling_group", group.name())];
    Some(symptom.because(group.status.reason.as_deref()).alerted_by(&STUCK, &labels))
}

pub(super) fn hypervisor(hypervisor: &Object<Hypervisor>) -> Option<Symptom> {
    let symptom = match hypervisor.status.state {
        HypervisorState::Unreachable => Symptom::critical(Unreachable, "is unreachable"),
        HypervisorState::Connecting | HypervisorState::Ready => return None,
    };
    let labels = [("hypervisor", hypervisor.name())];
    Some(symptom.because(hypervisor.status.reason.as_deref()).alerted_by(&UNREACHABLE, &labels))
}

pub(super) fn bulk_import(plan: &Object<BulkImport>) -> Option<Symptom> {
    let symptom = match plan.status.state {
        ImportState::Failed => Symptom::warning(Failed, "has failed"),
        ImportState::Created
        | ImportState::Pending
        | ImportState::Copying
        | ImportState::Ready
        | ImportState::Testing
        | ImportState::CuttingOver
        | ImportState::Completed
        | ImportState::RollingBack
        | ImportState::RolledBack
        | ImportState::Deleting => return None,
    };
    Some(symptom.because(plan.status.reason.as_deref()))
}
