//! Chooses the CPU model that a guest starts with on this node.

use novacron_model::cluster::member::MemberRole;
use novacron_model::compute::vm::{Cpu, CpuModel};
use novacron_model::{Member, Node as NodeKind, Object, Vm};
use novacron_store::{Snapshot, object};

use crate::node::Node;

/// The baseline CPU that this node shares with all nodes the guest could migrate to; `None` for the
/// host's own CPU. A node that joins later affects only guests that start later.
pub(super) fn of(node: &Node, at: &Snapshot, vm: &Object<Vm>) -> Option<Cpu> {
    let here = node.config.hypervisor.capabilities();
    let own = here.cpu.as_ref().filter(|_| vm.spec.cpu_model == CpuModel::Baseline)?;
    let nodes = object::list::<NodeKind>(at, None);
    let reports = nodes.iter().filter(|node| takes_vms(at, node));
    let drivers = reports.flat_map(|node| node.status.report.iter().flat_map(|it| &it.hypervisors));
    let alike = drivers
        .filter(|there| there.driver == here.driver && there.accelerator == here.accelerator);
    Some(own.in_common(alike.filter_map(|there| there.cpu.as_ref())))
}

fn takes_vms(at: &Snapshot, node: &Object<NodeKind>) -> bool {
    let member = object::get::<Member>(at, None, node.name()).ok().flatten();
    member.is_none_or(|member| member.spec.role != MemberRole::Witness)
}
