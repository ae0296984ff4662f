//! The conditions under which a node may be updated or rebooted. Each problem is a sentence.

use novacron_model::cluster::MemberView;
use novacron_model::cluster::condition::{ConditionStatus, ConditionType, NodeCondition};
use novacron_model::cluster::host::HostAction;
use novacron_model::cluster::member::MemberRole;
use novacron_model::cluster::update::{ClusterUpdateRequest, RebootPolicy};
use novacron_model::compute::driver::Driver;
use novacron_model::compute::placement::DryRunVm;
use novacron_model::compute::vm::{Run, requirements};
use novacron_model::network::uplink::UplinkLink;
use novacron_model::storage::replication::{Replica, ReplicaState};
use novacron_model::{
    ClusterView, LoadBalancer, Member, Node, Object, Pool, Result, Time, Uplink, Vm, Volume,
};
use novacron_store::{ReadExt, Snapshot, object};

use crate::cluster::host_operation::{is_responding, missing_command};
use crate::cluster::maintenance;
use crate::events::display_ref;
use crate::index;

/// Why the node cannot run the commands that the update needs, if it cannot.
pub(super) fn before_update(node: &Object<Node>, request: &ClusterUpdateRequest) -> Option<String> {
    if !is_responding(node) {
        return Some(format!("node \"{}\" is not responding", node.name()));
    }
    if let Some(problem) = missing_command(node, HostAction::Update) {
        return Some(problem);
    }

    if request.reboot == RebootPolicy::Never {
        return None;
    }
    missing_command(node, HostAction::Reboot)
}

/// Why the cluster or a replicated volume cannot do without the node, if so.
pub(super) fn before_reboot(
    state: &Snapshot,
    view: &ClusterView,
    node: &Object<Node>,
    request: &ClusterUpdateRequest,
) -> Option<String> {
    if !request.allow_quorum_loss && is_needed_for_quorum(view, node.name()) {
        return Some(format!("the cluster has no quorum without node \"{}\"", node.name()));
    }
    last_copy(state, node.name())
}

/// Warns that the restart of the node's daemon, which a new NovaCron package causes, interrupts the
/// quorum. That is no reason to refuse: a cluster of two voters has no other way to update.
pub(super) fn restart_warning(view: &ClusterView, node: &str) -> Option<String> {
    is_needed_for_quorum(view, node)
        .then(|| format!("the cluster has no quorum while the daemon of node \"{node}\" restarts"))
}

/// Whether the node is a voter without which the reachable voters are no majority.
fn is_needed_for_quorum(view: &ClusterView, node: &str) -> bool {
    // A cluster of one member has no guest that a lost quorum could harm.
    if view.members.len() == 1 {
        return false;
    }

    let voters: Vec<&MemberView> = view.members.iter().filter(|member| member.voter).collect();
    let is_voter = voters.iter().any(|voter| voter.name == node);
    let others = voters.iter().filter(|voter| voter.name != node && voter.reachable == Some(true));
    is_voter && others.count() <= voters.len() / 2
}

/// Names a replicated volume that has no current copy on another responding node, or that
/// cannot be decoded.
pub(in crate::cluster) fn last_copy(state: &Snapshot, node: &str) -> Option<String> {
    let is_available_elsewhere = |replica: &Replica| {
        let peer = object::get::<Node>(state, None, replica.node.as_str()).skip_undecodable();
        replica.node.as_str() != node
            && replica.state == ReplicaState::Current
            && peer.as_ref().is_some_and(is_responding)
    };

    let volumes = match object::try_indexed::<Volume>(state, index::REPLICA, node) {
        Ok(volumes) => volumes,
        Err(error) => return Some(error.message),
    };
    let volume = volumes.iter().filter(|volume| volume.meta.deleting.is_none()).find(|volume| {
        let replicas = &volume.status.replicas;
        !replicas.is_empty() && !replicas.iter().any(is_available_elsewhere)
    })?;
    Some(format!(
        "{} has no current copy outside node \"{node}\"",
        display_ref(&volume.reference())
    ))
}

/// What a drain of a node would do now.
#[derive(Default)]
pub(super) struct DrainForecast {
    /// The number of VMs that would migrate.
    pub migrations: u64,
    /// The running VMs that could not.
    pub blocked_vms: Vec<DryRunVm>,
}

/// Dry-runs a drain of the node.
pub(super) fn drain_forecast(
    state: &Snapshot,
    node: &Object<Node>,
    now: Time,
) -> Result<DrainForecast> {
    let mut vms = maintenance::dry_run_drain(state, node, now)?.vms;
    let migrations = vms.iter().filter(|entry| entry.node.is_some()).count() as u64;

    let mut running = object::try_indexed::<Vm>(state, index::NODE, node.name())?;
    running.retain(|vm| vm.spec.run != Run::Stopped);
    vms.retain(|entry| {
        entry.node.is_none() && running.iter().any(|vm| vm.meta.uid == entry.vm.uid)
    });
    Ok(DrainForecast { migrations, blocked_vms: vms })
}

/// Names the first VM that cannot leave the node, unless the request allows stopping it.
pub(super) fn drain_problem(
    node: &Object<Node>,
    blocked: &[DryRunVm],
    request: &ClusterUpdateRequest,
) -> Option<String> {
    if request.stop {
        return None;
    }

    let first = blocked.first()?;
    let reason = first.reason.as_deref().unwrap_or("it fits nowhere else");
    Some(format!("{} cannot leave node \"{}\": {reason}", display_ref(&first.vm), node.name()))
}

/// The load balancers that cannot leave the node.
pub(super) fn interruptions(state: &Snapshot, node: &Object<Node>) -> Vec<String> {
    let mut balancers = object::indexed::<LoadBalancer>(state, index::NODE, node.name());
    balancers
        .retain(|balancer| balancer.spec.floating_ip.is_none() || balancer.spec.node.is_some());

    let describe = |balancer: &Object<LoadBalancer>| {
        let name = display_ref(&balancer.reference());
        format!("{name} cannot leave node \"{}\", and is down during its reboot", node.name())
    };
    balancers.iter().map(describe).collect()
}

pub(super) fn witnesses(view: &ClusterView) -> impl Iterator<Item = String> {
    let witnesses = view.members.iter().filter(|member| member.role == MemberRole::Witness);
    witnesses.map(|member| format!("the witness \"{}\" is not updated", member.name))
}

/// What the node's hypervisors lack for its VMs, including those that a drain has moved away.
pub(super) fn unmet_requirements(state: &Snapshot, node: &Object<Node>) -> Vec<String> {
    let Some(report) = &node.status.report else { return Vec::new() };
    let vms =
        [index::NODE, index::AWAY].map(|index| object::indexed::<Vm>(state, index, node.name()));

    let mut unmet = Vec::new();
    for vm in vms.iter().flatten() {
        let mut hypervisors = report.hypervisors.iter();
        match hypervisors.find(|found| Driver::of_name(&found.driver) == Some(vm.spec.driver)) {
            Some(found) => {
                unmet.extend(requirements::unmet(vm, &found.lacks, &found.machine_types));
            }
            None => unmet.push(format!("the {} driver is missing", vm.spec.driver)),
        }
    }

    unmet.sort();
    unmet.dedup();
    unmet
}

/// Whether the node's reports on pools and uplinks cover a condition. Older nodes have those too.
fn has_own_report(condition: &NodeCondition) -> bool {
    matches!(condition.kind, ConditionType::Pool | ConditionType::Uplink)
}

/// What is observed to work on the node, and will be again before its VMs return. A bridge is left
/// out, because its networks may be deleted. A worker has no overlay peers without its VMs.
pub(super) fn working(state: &Snapshot, node: &Object<Node>) -> Vec<String> {
    let member = object::get::<Member>(state, None, node.name()).skip_undecodable();
    let is_worker = member.is_some_and(|member| !member.spec.replica);

    let conditions = node.status.conditions.iter().filter(|condition| {
        let is_lasting = match condition.kind {
            ConditionType::Bridge => false,
            ConditionType::Overlay => !is_worker,
            _ => !has_own_report(condition),
        };
        is_lasting && condition.status == ConditionStatus::Ok
    });
    conditions.map(NodeCondition::subject).collect()
}

/// What is wrong with the node.
pub(super) fn faults(state: &Snapshot, node: &Object<Node>) -> Vec<String> {
    let failed = node.status.failed_conditions().filter(|condition| !has_own_report(condition));
    let mut faults: Vec<String> =
        failed.map(|condition| format!("{} does not work", condition.subject())).collect();

    let node = node.name();
    for pool in object::list::<Pool>(state, None) {
        if pool.status.on(node).is_some_and(|usage| usage.error.is_some()) {
            faults.push(format!("pool \"{}\" is unusable", pool.name()));
        }
    }

    // A link that is down has both faults, so an improvement to degraded is not a new fault.
    for uplink in object::list::<Uplink>(state, None) {
        let link = uplink.status.on(node).map(|here| here.link);
        if matches!(link, Some(UplinkLink::Down | UplinkLink::Degraded)) {
            faults.push(format!("uplink \"{}\" is impaired", uplink.name()));
        }
        if link == Some(UplinkLink::Down) {
            faults.push(format!("uplink \"{}\" is down", uplink.name()));
        }
    }
    faults
}
