//! Selects the targets of a load balancer, and notifies their VMs when they are drained.
//!
//! A VM's membership is written in the same transaction as the selection, and `serving` is cleared
//! only after the proxy has confirmed that selection. So a guest whose membership is not `serving`
//! can stop without failing a request.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use novacron_model::compute::vm::{MigrationStep, Run, VmState};
use novacron_model::network::balancer::target::{
    Endpoint, FORWARDS, GuestPort, MEMBERSHIPS, Membership, TARGETS_MAX, Target, TargetForwards,
    TargetMode, WEIGHT_LABEL, WEIGHT_MAX,
};
use novacron_model::network::balancer::{Backend, SELECTION, TargetSet};
use novacron_model::network::{self, NetworkKind};
use novacron_model::{Name, Network, Node, Object, Result, Vm, key};
use novacron_store::{Key, ReadExt, Snapshot, Txn, object};

use super::plan::Context;
use crate::admission::{require_unchanged, require_unchanged_record};
use crate::index::row;

/// Index of the VMs that have a membership: (`load-balancer`, its object key).
pub(crate) const MEMBER_OF: &str = "load-balancer";
/// The most addresses that are taken from a guest agent's report.
const CLAIMED_ADDRESSES_MAX: usize = 8;

/// The keys of the membership sections of a load balancer.
pub(super) fn membership_keys(state: &Snapshot, balancer_key: &str, name: &str) -> Vec<Key> {
    let vms = state.indexed(MEMBER_OF, balancer_key, "");
    vms.iter().map(|vm| Key::from(key::section(vm.object_key(), &section_name(name)))).collect()
}

fn section_name(balancer: &str) -> String {
    format!("{MEMBERSHIPS}/{balancer}")
}

/// A VM that has or may get a membership, and its part of the new selection.
struct Candidate {
    key: Key,
    vm: Object<Vm>,
    stored: Option<Membership>,
    was_serving: bool,
    /// The positions of its targets in the selection.
    targets: Range<usize>,
    /// The ports that its node must forward.
    ports: Vec<GuestPort>,
}

/// Writes the load balancer's targets and the memberships of their VMs, where they have changed.
///
/// A target is one VM in one backend, and the selection is the list of all targets. A membership is
/// a status section of the VM, whose `serving` flag makes a stop of the guest wait for the proxy.
pub(super) fn select(context: &Context<'_>, txn: &mut Txn) -> Result<()> {
    let Context { state, balancer, .. } = *context;
    let previous = balancer.status.selection.clone().unwrap_or_default();
    let section = section_name(balancer.name());

    let vms = candidate_vms(context);
    let mut free_slots = count_free_slots(context, &previous, &vms);
    let mut targets = Vec::new();
    let mut candidates = Vec::new();
    for (key, vm) in vms {
        let stored = object::section::<Membership>(state, key.as_str(), &section)?;
        let was_serving = stored.as_ref().is_some_and(|stored| stored.serving);

        let first = targets.len();
        let mut ports = Vec::new();
        for backend in &balancer.spec.backends {
            // A VM whose labels no longer match stays a target until it is drained.
            let is_same =
                |target: &Target| target.uid == vm.meta.uid && target.backend == backend.name;
            let is_listed = previous.targets.iter().any(is_same);
            let may_have_traffic = was_serving && is_listed;
            let is_selected = backend.selects(&vm.meta.labels) && !vm.status.is_site_copy();
            if !is_selected && !may_have_traffic {
                continue;
            }

            // At the limit of targets, new ones are left out, and listed ones keep their slots.
            if !is_listed {
                if free_slots == 0 {
                    continue;
                }
                free_slots -= 1;
            }
            targets.push(build_target(context, &key, &vm, backend, &mut ports));
        }

        let positions = first..targets.len();
        candidates.push(Candidate { key, vm, stored, was_serving, targets: positions, ports });
    }

    // A VM stops serving only once the proxy reports it as drained, or if there is no proxy. The
    // report must name the current version of the selection, because an older one may predate the
    // VM's return to service. A changed selection is not stored yet, so no report matches it.
    let is_unchanged = balancer.status.selection.is_some() && targets == previous.targets;
    let stored_version = is_unchanged.then_some(previous.version);
    for candidate in candidates {
        let vm_targets = &targets[candidate.targets.clone()];
        let is_active = vm_targets.iter().any(|target| target.mode == TargetMode::Active);
        let serving = is_active
            || (candidate.was_serving && !are_drained(context, vm_targets, stored_version));
        write_membership(context, txn, &section, candidate, serving)?;
    }

    let version = if is_unchanged { previous.version } else { previous.version + 1 };
    write_selection(context, txn, &TargetSet { version, targets })
}

/// How many targets may be added. Previous targets keep their slots, because a displaced one would
/// not be drained.
fn count_free_slots(
    context: &Context<'_>,
    previous: &TargetSet,
    vms: &BTreeMap<Key, Object<Vm>>,
) -> usize {
    let uids: BTreeSet<_> = vms.values().map(|vm| vm.meta.uid).collect();
    let remaining = previous.targets.iter().filter(|target| {
        uids.contains(&target.uid) && context.balancer.spec.backend(&target.backend).is_some()
    });
    TARGETS_MAX.saturating_sub(remaining.count())
}

/// Whether no proxy needs these targets any longer. `stored_version` is the version of their
/// selection, or `None` if that is not stored yet.
fn are_drained(context: &Context<'_>, targets: &[Target], stored_version: Option<u64>) -> bool {
    let status = &context.balancer.status;
    let report = status.current_report();
    let proxy_has_failed =
        report.is_some_and(|report| report.error.is_some() && report.pid.is_none());
    if status.node().is_none() || proxy_has_failed {
        return true;
    }

    // A report on another selection may be from before the target was last put into service.
    let Some(report) = report else { return false };
    if Some(report.selection_version) != stored_version {
        return false;
    }

    targets.iter().all(|target| {
        report.targets.iter().any(|reported| reported.id == target.id && reported.drained)
    })
}

/// Writes a VM's membership if it has changed, or deletes it if the VM has no target. The
/// membership tells the VM's node which ports to forward, and whether the proxy may still be using
/// the guest (`serving`).
fn write_membership(
    context: &Context<'_>,
    txn: &mut Txn,
    section: &str,
    candidate: Candidate,
    serving: bool,
) -> Result<()> {
    let Context { state, key, balancer, .. } = *context;
    let Candidate { key: vm_key, vm, stored, targets, ports, .. } = candidate;
    let wanted = if targets.is_empty() {
        None
    } else {
        Some(Membership {
            load_balancer: balancer.name().to_owned(),
            node: balancer.status.node().cloned(),
            serving,
            drain_timeout: balancer.spec.drain_timeout,
            ports,
        })
    };
    if wanted == stored {
        return Ok(());
    }

    // A stop waits for the proxy only if the VM is `serving` already. So a concurrent stop must
    // fail this commit, or a guest that is shutting down could be put into service.
    require_unchanged(txn, Some(context.project.uid), &vm);

    if let Some(wanted) = wanted {
        let rows = vec![row(MEMBER_OF, key)];
        object::put_section(txn, state, vm_key.as_str(), section, &wanted, rows)?;
    } else {
        txn.deletes.push(Key::from(key::section(vm_key.as_str(), section)));
    }
    Ok(())
}

/// Writes the load balancer's list of targets, with an index row for each managed network that they
/// are on. The row makes the proxy's node set up that network, so that it can reach the guests.
/// Does nothing if neither the list nor the rows have changed.
fn write_selection(context: &Context<'_>, txn: &mut Txn, selection: &TargetSet) -> Result<()> {
    let Context { state, key, balancer, .. } = *context;

    // An endpoint is on a managed network if it has a `network` but no `mac`: `mac` is set only on
    // a bridge network, and a port that the VM's node forwards has neither.
    let endpoints = selection.targets.iter().filter_map(|target| target.endpoint.as_ref());
    let managed = endpoints
        .filter(|endpoint| endpoint.mac.is_none())
        .filter_map(|endpoint| endpoint.network.as_ref());
    // There is no row for a network that is gone or unreadable, or while the proxy has no node.
    let access_row = |name: &Name| {
        let network = object::get::<Network>(state, Some(context.project.uid), name.as_str());
        Some(network::access_row(
            network.skip_undecodable()?.meta.uid,
            balancer.status.node()?.as_str(),
        ))
    };
    let names: BTreeSet<&Name> = managed.collect();
    let rows: Vec<_> = names.into_iter().filter_map(access_row).collect();

    // The rows name the proxy's node, so they can change while the targets stay the same.
    let section = key::section(key, SELECTION);
    let has_same_rows = state.get(&section).is_some_and(|record| {
        record.index.len() == rows.len() && rows.iter().all(|row| record.index.contains(row))
    });
    if has_same_rows && balancer.status.selection.as_ref() == Some(selection) {
        return Ok(());
    }

    require_unchanged_record(txn, state, &section);
    object::put_section(txn, state, key, SELECTION, selection, rows)
}

/// The project's VMs that have a backend's first label, or a membership.
fn candidate_vms(context: &Context<'_>) -> BTreeMap<Key, Object<Vm>> {
    let state = context.state;
    let mut keys: BTreeSet<Key> = state.indexed(MEMBER_OF, context.key, "").into_iter().collect();
    for backend in &context.balancer.spec.backends {
        if let Some((name, value)) = backend.labels.first_key_value() {
            keys.extend(state.indexed(&key::label_index(name), value, ""));
        }
    }

    // The label index covers all projects, and another tenant's VM must never become a target.
    let prefix = key::prefix::<Vm>(Some(context.project.uid));
    let own = keys.iter().map(Key::object_key).filter(|key| key.starts_with(&prefix));
    own.filter_map(|key| Some((Key::new(key), object::by_key(state, key).skip_undecodable()?)))
        .collect()
}

/// Builds the target for a VM in a backend, and adds to `ports` those that the VM's node must
/// forward for it. An unreachable guest still gets a target, with a reason and no endpoint.
fn build_target(
    context: &Context<'_>,
    vm_key: &Key,
    vm: &Object<Vm>,
    backend: &Backend,
    ports: &mut Vec<GuestPort>,
) -> Target {
    let (mode, inactive_reason) = if backend.selects(&vm.meta.labels) {
        target_mode(context.state, vm)
    } else {
        (TargetMode::Draining, Some("its labels no longer match"))
    };
    let endpoint = find_endpoint(context, vm_key, vm, backend, ports);
    let reason = match inactive_reason {
        Some(reason) => Some(reason.to_owned()),
        None => endpoint.as_ref().err().cloned(),
    };

    // The ID changes with every boot, so that the proxy checks the guest's health afresh.
    let runtime = vm.status.runtime.as_ref();
    let started = runtime.and_then(|runtime| runtime.started).unwrap_or_default();
    let resets = runtime.map_or(0, |runtime| runtime.done.reset);
    let id = format!("{}/{}/{}.{resets}", vm.meta.uid, backend.name, started.0);

    // A label that is missing or is not a number gives the default weight.
    let weight = vm.meta.labels.get(WEIGHT_LABEL).and_then(|weight| weight.parse::<u32>().ok());
    Target {
        id,
        vm: vm.name().to_owned(),
        uid: vm.meta.uid,
        backend: backend.name.clone(),
        weight: weight.unwrap_or(1).clamp(1, WEIGHT_MAX),
        mode,
        reason,
        endpoint: endpoint.ok(),
    }
}

/// Whether the proxy may send new traffic to a VM, with the reason for any mode but `Active`.
///
/// A `Migrating` VM, whose memory is being copied, gets traffic only if no other target is healthy.
/// A `Switching` VM gets none, but requests wait for it if there is no other target.
fn target_mode(state: &Snapshot, vm: &Object<Vm>) -> (TargetMode, Option<&'static str>) {
    if let Some(reason) = drain_reason(state, vm) {
        return (TargetMode::Draining, Some(reason));
    }

    let status = &vm.status;
    let Some(runtime) = &status.runtime else {
        return (TargetMode::Starting, Some("the VM is starting"));
    };
    if status.state != VmState::Running {
        return (TargetMode::Starting, Some("the VM is starting"));
    }

    // A guest has arrived once its runtime status is from its new node.
    let has_arrived =
        status.placement.as_ref().is_some_and(|placement| !runtime.is_stale(placement));
    match status.migration.as_ref().map(|migration| migration.step) {
        None | Some(MigrationStep::Prepare | MigrationStep::Snapshots) => {
            (TargetMode::Active, None)
        }
        Some(MigrationStep::Resume) if has_arrived => (TargetMode::Active, None),
        Some(MigrationStep::Copy) => (TargetMode::Migrating, Some("the VM is migrating")),
        Some(_) => (TargetMode::Switching, Some("the VM is switching nodes")),
    }
}

/// Why a VM must be taken out of service, if it must. A request to stop or restart counts before
/// the VM's node has carried it out, because the node first waits for the drain.
fn drain_reason(state: &Snapshot, vm: &Object<Vm>) -> Option<&'static str> {
    let status = &vm.status;
    if vm.meta.deleting.is_some() {
        return Some("the VM is being deleted");
    }
    match (vm.spec.run, status.state) {
        (Run::Paused, _) | (_, VmState::Paused) => return Some("the VM is paused"),
        (Run::Stopped, _) => return Some("the VM is stopped"),
        (_, VmState::Failed) => return Some("the VM has failed"),
        _ => {}
    }

    if let Some(name) = status.placement.as_ref().and_then(|placement| placement.node.as_ref()) {
        match object::get::<Node>(state, None, name.as_str()) {
            // Nothing else would stop the traffic: the VM keeps its last status, and a UDP backend
            // may have no health check.
            Ok(None) => return Some("its node was removed"),
            Ok(Some(node)) if node.status.active_hold().is_some() => {
                return Some("its node is stopping all guests");
            }
            // A node that cannot be decoded is no reason to take its guests out of service.
            Ok(Some(_)) | Err(_) => {}
        }
    }

    // `orders` counts the requests of each kind, and `done` those that the node has carried out. A
    // VM without a runtime status has no guest to drain; the caller treats it as starting.
    let orders = &status.orders;
    let done = &status.runtime.as_ref()?.done;
    let has_pending_order =
        orders.restart > done.restart || orders.reset > done.reset || orders.restore > done.restore;
    if has_pending_order || status.state == VmState::Stopping {
        return Some("the VM is restarting");
    }
    None
}

/// How the proxy reaches a guest, or why it cannot. On a `user` network, it also adds to `ports`
/// the guest ports that the VM's node must forward.
fn find_endpoint(
    context: &Context<'_>,
    vm_key: &Key,
    vm: &Object<Vm>,
    backend: &Backend,
    ports: &mut Vec<GuestPort>,
) -> Result<Endpoint, String> {
    let (nic, name) = find_nic(vm, backend).ok_or("the VM has no NIC on the backend's network")?;
    let network = object::expect::<Network>(context.state, Some(context.project.uid), name)
        .map_err(|error| error.message)?;

    let guest_ports =
        backend.guest_ports().map(|(protocol, port)| GuestPort { nic, protocol, port });
    match network.spec.kind {
        NetworkKind::User => {
            // The ports are added even if this returns an error, because the endpoint exists only
            // after the node has forwarded them.
            for port in guest_ports {
                if !ports.contains(&port) {
                    ports.push(port);
                }
            }
            forwarded_endpoint(context, vm_key, vm, guest_ports)
        }
        NetworkKind::Managed => managed_endpoint(context.state, vm, &network, guest_ports),
        NetworkKind::Bridge => bridge_endpoint(vm, network, guest_ports),
    }
}

/// The index and the network of the first NIC that a backend may use.
fn find_nic<'a>(vm: &'a Object<Vm>, backend: &Backend) -> Option<(usize, &'a str)> {
    // The spec may have changes that the running guest does not have yet.
    let runtime = vm.status.runtime.as_ref();
    let live = runtime.and_then(|runtime| runtime.hardware.as_ref()).map(|live| &live.nics[..]);
    let nics = live.or(vm.spec.nics.as_deref()).unwrap_or_default();

    let names = nics.iter().map(|nic| nic.network.as_ref().map_or(network::DEFAULT, Name::as_str));
    let wanted = backend.network.as_ref().map(Name::as_str);
    names.enumerate().find(|(_, name)| wanted.is_none_or(|wanted| wanted == *name))
}

/// The host address of a guest's port on a managed network.
fn managed_endpoint(
    state: &Snapshot,
    vm: &Object<Vm>,
    network: &Object<Network>,
    [traffic, check]: [GuestPort; 2],
) -> Result<Endpoint, String> {
    let ports = crate::network::port::of_vm(state, vm.meta.uid);
    let port = ports.iter().find(|port| port.spec.network_uid == network.meta.uid);
    let address = port.and_then(|port| port.spec.host_address).ok_or("its NIC has no address")?;

    Ok(Endpoint {
        addresses: vec![address.into()],
        port: traffic.port,
        check_port: check.port,
        network: Name::new(network.name()).ok(),
        device: None,
        mac: None,
    })
}

/// The addresses that the agent of a guest on a bridge network reports.
fn bridge_endpoint(
    vm: &Object<Vm>,
    network: Object<Network>,
    [traffic, check]: [GuestPort; 2],
) -> Result<Endpoint, String> {
    if network.spec.uplink.is_some() {
        return Err("the nodes have no address on the network of an uplink".into());
    }

    // A guest can claim any address, so the proxy uses only one that resolves to the NIC's MAC.
    let runtime = vm.status.runtime.as_ref().ok_or("the VM is starting")?;
    let mac = runtime.nics.get(traffic.nic).ok_or("the VM is starting")?.mac.clone();
    let claimed = runtime.agent.iter().flat_map(|agent| &agent.addresses);
    let claimed = claimed.filter_map(|address| address.split('/').next()?.parse().ok());

    Ok(Endpoint {
        addresses: claimed.filter(std::net::IpAddr::is_ipv4).take(CLAIMED_ADDRESSES_MAX).collect(),
        port: traffic.port,
        check_port: check.port,
        network: Name::new(network.name()).ok(),
        device: network.spec.bridge,
        mac: Some(mac),
    })
}

/// The host ports that the VM's node forwards to a guest on a `user` network, one for traffic and
/// one for health checks. The error is the reason to show in the target's status.
fn forwarded_endpoint(
    context: &Context<'_>,
    vm_key: &Key,
    vm: &Object<Vm>,
    [traffic, check]: [GuestPort; 2],
) -> Result<Endpoint, String> {
    let waiting = || "waiting for its node to forward the port".to_owned();
    let placement = vm.status.placement.as_ref().ok_or_else(waiting)?;
    let runtime = vm.status.runtime.as_ref().filter(|runtime| !runtime.is_stale(placement));
    let runtime = runtime.ok_or_else(waiting)?;

    // Forwards end with the guest's process, and their host ports may then lead to another guest.
    // So only a report about the current process counts.
    let reported = object::section::<TargetForwards>(context.state, vm_key.as_str(), FORWARDS);
    let reported = reported.map_err(|error| error.message)?.ok_or_else(waiting)?;
    if reported.process != (runtime.epoch, runtime.pid) {
        return Err(waiting());
    }

    // A proxy on another node needs a forward on the cluster address, not on loopback.
    let remote = placement.node.as_ref() != context.balancer.status.node();
    let host_address = |port: GuestPort| {
        let mut forwards = reported.forwards.iter();
        match forwards.find(|forward| forward.guest == port && forward.remote == remote) {
            Some(forward) => Ok(forward.host),
            None => Err(reported.error.clone().unwrap_or_else(waiting)),
        }
    };

    let traffic_address = host_address(traffic)?;
    let check_address = host_address(check)?;
    Ok(Endpoint {
        addresses: vec![traffic_address.ip()],
        port: traffic_address.port(),
        check_port: check_address.port(),
        network: None,
        device: None,
        mac: None,
    })
}
