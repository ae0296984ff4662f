//! Chooses the CPU model that a guest starts with on this node.

use novacron_model::cluster::member::MemberRole;
use novacron_model::compute::vm::{Cpu, CpuModel};
use novacron_model::{Member, Node as NodeKind, Object, Vm};
use novacron_store::{Snapshot, object};

use crate::node::Node;

/// The baseline CPU that this node shares with all nodes the guest could migrate to; `None` for the
/// host's own CPU. A node that joins later affects only guests that start later.
pub(super) fn baseline(node: &Node, state: &Snapshot, vm: &Object<Vm>) -> Option<Cpu> {
    let local = node.config.hypervisor.capabilities();
    let own = local.cpu.as_ref().filter(|_| vm.spec.cpu_model == CpuModel::Baseline)?;
    let nodes = object::list::<NodeKind>(state, None);
    let reports = nodes.iter().filter(|node| takes_vms(state, node));
    let drivers = reports.flat_map(|node| node.status.report.iter().flat_map(|it| &it.hypervisors));
    let compatible = drivers
        .filter(|remote| remote.driver == local.driver && remote.accelerator == local.accelerator);
    Some(own.in_common(compatible.filter_map(|remote| remote.cpu.as_ref())))
}

fn takes_vms(state: &Snapshot, node: &Object<NodeKind>) -> bool {
    let member = object::get::<Member>(state, None, node.name()).ok().flatten();
    member.is_none_or(|member| member.spec.role != MemberRole::Witness)
}
