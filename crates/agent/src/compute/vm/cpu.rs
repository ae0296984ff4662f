//! Chooses the CPU model that a guest starts with on this node.

use novacron_model::cluster::member::MemberRole;
use novacron_model::cluster::node::HypervisorReport;
use novacron_model::compute::vm::{Cpu, CpuModel};
use novacron_model::{Member, Node as NodeKind, Object, Vm};
use novacron_store::{Snapshot, object};

use crate::node::Node;

/// The baseline CPU that this node shares with all nodes the guest could migrate to; `None` for the
/// host's own CPU. A node that joins later affects only guests that start later.
pub(super) fn baseline(node: &Node, state: &Snapshot, vm: &Object<Vm>) -> Option<Cpu> {
    let local = node.config.hypervisor.capabilities();
    let own = local.cpu.as_ref().filter(|_| vm.spec.cpu_model == CpuModel::Baseline)?;
    let peers = peers(node, state);
    let common = own.in_common(peers.iter().filter_map(|remote| remote.cpu.as_ref()));
    // A VM without a profile keeps the CPU family that its guest was installed on.
    Some(if vm.spec.profile.is_some() { common } else { Cpu { kvm: None, ..common } })
}

/// The hypervisors in the cluster that this node's guests could migrate to.
pub(super) fn peers(node: &Node, state: &Snapshot) -> Vec<HypervisorReport> {
    let local = node.config.hypervisor.capabilities();
    let nodes = object::list::<NodeKind>(state, None);
    let reports = nodes.into_iter().filter(|node| takes_vms(state, node));
    let drivers = reports.filter_map(|node| node.status.report).flat_map(|it| it.hypervisors);
    drivers
        .filter(|remote| remote.driver == local.driver && remote.accelerator == local.accelerator)
        .collect()
}

fn takes_vms(state: &Snapshot, node: &Object<NodeKind>) -> bool {
    let member = object::get::<Member>(state, None, node.name()).ok().flatten();
    member.is_none_or(|member| member.spec.role != MemberRole::Witness)
}
