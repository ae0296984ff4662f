//! Selects the targets of a load balancer, and notifies their VMs when they are drained.
//!
//! A VM's membership is written in the same transaction as the selection, and `serving` is cleared
//! only after the proxy has confirmed that selection. So a guest whose membership is not `serving`
//! can stop without failing a request.

use std::collections::{BTreeMap, BTreeSet};

use novacron_model::compute::vm::{MigrationStep, Run, VmState};
use novacron_model::network::balancer::target::{
    Endpoint, FORWARDS, GuestPort, MEMBERSHIPS, Membership, TARGETS_MAX, Target, TargetForwards,
    TargetMode, WEIGHT_LABEL, WEIGHT_MAX,
};
use novacron_model::network::balancer::{Backend, SELECTION, TargetSet};
use novacron_model::network::{self, NetworkKind};
use novacron_model::{Name, Network, Node, Object, Result, Vm, key};
use novacron_store::{Key, Snapshot, Txn, object};

use super::plan::Context;
use crate::admission::{require_unchanged, require_unchanged_record};
use crate::index::row;

/// Index of the VMs that have a membership: (`load-balancer`, its object key).
const MEMBER_OF: &str = "load-balancer";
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

pub(super) fn select(context: &Context<'_>, txn: &mut Txn) -> Result<()> {
    let Context { state, key, balancer, .. } = *context;
    let previous = balancer.status.selection.clone().unwrap_or_default();
    let section = section_name(balancer.name());
    let mut targets = Vec::new();
    let mut members = Vec::new();
    for (vm_key, vm) in candidates(context) {
        let stored = object::section::<Membership>(state, vm_key.as_str(), &section)?;
        let was_serving = stored.as_ref().is_some_and(|stored| stored.serving);
        let (first, mut ports) = (targets.len(), Vec::new());
        for backend in &balancer.spec.backends {
            let is_listed = |it: &Target| it.uid == vm.meta.uid && it.backend == backend.name;
            let is_leaving = was_serving && previous.targets.iter().any(is_listed);
            if (backend.selects(&vm.meta.labels) || is_leaving) && targets.len() < TARGETS_MAX {
                targets.push(target(context, &vm_key, &vm, backend, &mut ports));
            }
        }
        members.push((vm_key, vm, stored, first..targets.len(), ports));
    }
    let is_unchanged = balancer.status.selection.is_some() && targets == previous.targets;
    let report = balancer.status.current_report();
    let has_no_proxy = balancer.status.node().is_none()
        || report.is_some_and(|it| it.error.is_some() && it.pid.is_none());
    let report = report.filter(|it| is_unchanged && it.selection_version == previous.version);
    let is_drained = |target: &Target| {
        has_no_proxy
            || report.is_some_and(|it| it.targets.iter().any(|it| it.id == target.id && it.drained))
    };
    for (vm_key, vm, stored, range, ports) in members {
        let own = &targets[range];
        let was_serving = stored.as_ref().is_some_and(|stored| stored.serving);
        let is_active = own.iter().any(|target| target.mode == TargetMode::Active);
        let wanted = (!own.is_empty()).then(|| Membership {
            load_balancer: balancer.name().to_owned(),
            node: balancer.status.node().cloned(),
            serving: is_active || was_serving && !own.iter().all(is_drained),
            drain_timeout: balancer.spec.drain_timeout,
            ports,
        });
        if wanted == stored {
            continue;
        }
        // A concurrent stop must not be missed while the VM is put into service.
        require_unchanged(txn, Some(context.project.uid), &vm);
        if let Some(wanted) = wanted {
            let rows = vec![row(MEMBER_OF, key)];
            object::put_section(txn, state, vm_key.as_str(), &section, &wanted, rows)?;
        } else {
            txn.deletes.push(Key::from(key::section(vm_key.as_str(), &section)));
        }
    }
    let version = previous.version + u64::from(!is_unchanged);
    write_selection(context, txn, &TargetSet { version, targets })
}

/// Writes a changed selection, with the rows that connect the proxy's node to managed networks.
fn write_selection(context: &Context<'_>, txn: &mut Txn, selection: &TargetSet) -> Result<()> {
    let Context { state, key, balancer, .. } = *context;
    let endpoints = selection.targets.iter().filter_map(|target| target.endpoint.as_ref());
    let managed = endpoints.filter(|it| it.mac.is_none()).filter_map(|it| it.network.as_ref());
    let access_row = |name: &Name| {
        let network = object::get::<Network>(state, Some(context.project.uid), name.as_str());
        Some(network::access_row(network.ok()??.meta.uid, balancer.status.node()?.as_str()))
    };
    let names: BTreeSet<&Name> = managed.collect();
    let rows: Vec<_> = names.into_iter().filter_map(access_row).collect();
    let section = key::section(key, SELECTION);
    let has_rows = state.get(&section).is_some_and(|record| {
        record.index.len() == rows.len() && rows.iter().all(|row| record.index.contains(row))
    });
    if has_rows && balancer.status.selection.as_ref() == Some(selection) {
        return Ok(());
    }
    require_unchanged_record(txn, state, &section);
    object::put_section(txn, state, key, SELECTION, selection, rows)
}

/// The project's VMs that have a backend's first label, or a membership.
fn candidates(context: &Context<'_>) -> BTreeMap<Key, Object<Vm>> {
    let state = context.state;
    let mut keys: BTreeSet<Key> = state.indexed(MEMBER_OF, context.key, "").into_iter().collect();
    for backend in &context.balancer.spec.backends {
        if let Some((name, value)) = backend.labels.first_key_value() {
            keys.extend(state.indexed(&key::label_index(name), value, ""));
        }
    }
    let prefix = key::prefix::<Vm>(Some(context.project.uid));
    let own = keys.iter().map(Key::object_key).filter(|key| key.starts_with(&prefix));
    own.filter_map(|key| Some((Key::new(key), object::by_key(state, key).ok()??))).collect()
}

/// Builds a target, and adds the ports that the VM's node must forward for it.
fn target(
    context: &Context<'_>,
    vm_key: &Key,
    vm: &Object<Vm>,
    backend: &Backend,
    ports: &mut Vec<GuestPort>,
) -> Target {
    let (mode, why) = if backend.selects(&vm.meta.labels) {
        mode(context.state, vm)
    } else {
        (TargetMode::Draining, Some("its labels no longer match"))
    };
    let endpoint = endpoint(context, vm_key, vm, backend, ports);
    let weight = vm.meta.labels.get(WEIGHT_LABEL).and_then(|weight| weight.parse::<u32>().ok());
    let runtime = vm.status.runtime.as_ref();
    let started = runtime.and_then(|runtime| runtime.started).unwrap_or_default();
    let resets = runtime.map_or(0, |runtime| runtime.done.reset);
    Target {
        id: format!("{}/{}/{}.{resets}", vm.meta.uid, backend.name, started.0),
        vm: vm.name().to_owned(),
        uid: vm.meta.uid,
        backend: backend.name.clone(),
        weight: weight.unwrap_or(1).clamp(1, WEIGHT_MAX),
        mode,
        reason: why.map(str::to_owned).or_else(|| endpoint.as_ref().err().cloned()),
        endpoint: endpoint.ok(),
    }
}

/// Whether a VM may receive traffic, and why not.
fn mode(state: &Snapshot, vm: &Object<Vm>) -> (TargetMode, Option<&'static str>) {
    let (status, orders) = (&vm.status, &vm.status.orders);
    let placed = status.placement.as_ref().and_then(|placement| placement.node.as_ref());
    let node = placed.and_then(|node| object::get::<Node>(state, None, node.as_str()).ok()?);
    let draining = |reason| (TargetMode::Draining, Some(reason));
    if vm.meta.deleting.is_some() {
        return draining("the VM is being deleted");
    }
    match (vm.spec.run, status.state) {
        (Run::Paused, _) | (_, VmState::Paused) => return draining("the VM is paused"),
        (Run::Stopped, _) => return draining("the VM is stopped"),
        (_, VmState::Failed) => return draining("the VM has failed"),
        // The VM keeps its last status, and a UDP backend may have no health check.
        _ if placed.is_some() && node.is_none() => return draining("its node was removed"),
        _ if node.is_some_and(|node| node.status.held().is_some()) => {
            return draining("its node is stopping all guests");
        }
        _ => {}
    }
    let Some(runtime) = &status.runtime else {
        return (TargetMode::Starting, Some("the VM is starting"));
    };
    let done = &runtime.done;
    if orders.restart > done.restart
        || orders.reset > done.reset
        || orders.restore > done.restore
        || status.state == VmState::Stopping
    {
        return draining("the VM is restarting");
    }
    if status.state != VmState::Running {
        return (TargetMode::Starting, Some("the VM is starting"));
    }
    let has_arrived = status.placement.as_ref().is_some_and(|it| !runtime.is_stale(it));
    match status.migration.as_ref().map(|migration| migration.step) {
        None | Some(MigrationStep::Prepare | MigrationStep::Snapshots) => {
            (TargetMode::Active, None)
        }
        Some(MigrationStep::Resume) if has_arrived => (TargetMode::Active, None),
        Some(MigrationStep::Copy) => (TargetMode::Migrating, Some("the VM is migrating")),
        Some(_) => (TargetMode::Switching, Some("the VM is switching nodes")),
    }
}

/// How the proxy reaches a guest, or why it cannot.
fn endpoint(
    context: &Context<'_>,
    vm_key: &Key,
    vm: &Object<Vm>,
    backend: &Backend,
    ports: &mut Vec<GuestPort>,
) -> Result<Endpoint, String> {
    let runtime = vm.status.runtime.as_ref();
    let live = runtime.and_then(|runtime| runtime.hardware.as_ref()).map(|live| &live.nics[..]);
    let nics = live.or(vm.spec.nics.as_deref()).unwrap_or_default();
    let names = nics.iter().map(|nic| nic.network.as_ref().map_or(network::DEFAULT, Name::as_str));
    let wanted = backend.network.as_ref().map(Name::as_str);
    let (nic, name) = names
        .enumerate()
        .find(|(_, name)| wanted.is_none_or(|wanted| wanted == *name))
        .ok_or("the VM has no NIC on the backend's network")?;
    let network = object::expect::<Network>(context.state, Some(context.project.uid), name)
        .map_err(|error| error.message)?;
    let guest = backend.guest_ports().map(|(protocol, port)| GuestPort { nic, protocol, port });
    if network.spec.kind == NetworkKind::User {
        for port in guest {
            if !ports.contains(&port) {
                ports.push(port);
            }
        }
        return forwarded_endpoint(context, vm_key, vm, guest);
    }
    let (port, check_port, name) = (guest[0].port, guest[1].port, Name::new(name).ok());
    if network.spec.kind == NetworkKind::Managed {
        let ports = crate::network::port::of_vm(context.state, vm.meta.uid);
        let own = ports.iter().find(|it| it.spec.network_uid == network.meta.uid);
        let address = own.and_then(|it| it.spec.host_address).ok_or("its NIC has no address")?;
        let addresses = vec![address.into()];
        return Ok(Endpoint {
            addresses,
            port,
            check_port,
            network: name,
            device: None,
            mac: None,
        });
    }
    if network.spec.uplink.is_some() {
        return Err("the nodes have no address on the network of an uplink".into());
    }
    let runtime = runtime.ok_or("the VM is starting")?;
    let mac = runtime.nics.get(nic).ok_or("the VM is starting")?.mac.clone();
    let claimed = runtime.agent.iter().flat_map(|agent| &agent.addresses);
    let claimed = claimed.filter_map(|address| address.split('/').next()?.parse().ok());
    Ok(Endpoint {
        addresses: claimed.filter(std::net::IpAddr::is_ipv4).take(CLAIMED_ADDRESSES_MAX).collect(),
        port,
        check_port,
        network: name,
        device: network.spec.bridge,
        mac: Some(mac),
    })
}

/// The host ports that the VM's node forwards to a guest on a `user` network.
fn forwarded_endpoint(
    context: &Context<'_>,
    vm_key: &Key,
    vm: &Object<Vm>,
    guest: [GuestPort; 2],
) -> Result<Endpoint, String> {
    let waiting = || "waiting for its node to forward the port".to_owned();
    let placement = vm.status.placement.as_ref().ok_or_else(waiting)?;
    let runtime = vm.status.runtime.as_ref().filter(|runtime| !runtime.is_stale(placement));
    let process = runtime.map(|runtime| (runtime.epoch, runtime.pid));
    let reported = object::section::<TargetForwards>(context.state, vm_key.as_str(), FORWARDS);
    let reported = reported.ok().flatten().filter(|reported| Some(reported.process) == process);
    let reported = reported.ok_or_else(waiting)?;
    let remote = placement.node.as_ref() != context.balancer.status.node();
    let host = |port: GuestPort| {
        let found = reported.forwards.iter().find(|it| it.guest == port && it.remote == remote);
        found.map(|it| it.host).ok_or_else(|| reported.error.clone().unwrap_or_else(waiting))
    };
    let (traffic, check) = (host(guest[0])?, host(guest[1])?);
    let (port, check_port) = (traffic.port(), check.port());
    Ok(Endpoint {
        addresses: vec![traffic.ip()],
        port,
        check_port,
        network: None,
        device: None,
        mac: None,
    })
}
