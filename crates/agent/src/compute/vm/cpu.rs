//! Chooses the CPU model that a guest starts with on this node.

use novacron_model::compute::vm::{Cpu, CpuModel};
use novacron_model::{Object, Vm};

use crate::cluster::baseline::Baseline;

/// The baseline CPU that this node shares with all nodes the guest could migrate to; `None` for the
/// host's own CPU. A node that joins later affects only guests that start later.
pub(super) fn for_new_guest(baseline: &Baseline, vm: &Object<Vm>) -> Option<Cpu> {
    if vm.spec.cpu_model != CpuModel::Baseline {
        return None;
    }

    let common = baseline.cpu.clone()?;
    // A VM without a profile keeps the CPU family that its guest was installed on.
    Some(if vm.spec.profile.is_some() { common } else { Cpu { kvm: None, ..common } })
}
