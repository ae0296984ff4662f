//! Forwards host ports to load balancer targets on `user` networks, which have no other way in.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use novacron_driver::{Forward, Handle};
use novacron_model::compute::vm::VmState;
use novacron_model::network::balancer::target::{
    FORWARD_PORTS, FORWARDS, GuestPort, TargetForward, TargetForwards,
};
use novacron_model::{Error, Member, Result, Vm, key};
use novacron_store::{Key, Snapshot, object};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::{RETRY_DELAY, commit, memberships};
use crate::assigned_watch::{AssignedWatch, Wake};
use crate::compute::vm::handle_of;
use crate::node::Node;
use crate::report;

/// How many host ports are tried for one forward.
const ATTEMPTS: u8 = 8;

pub(super) async fn run(node: Arc<Node>) {
    let mut watch = AssignedWatch::new(&node);
    let (mut wake, mut relist_at) = (Wake::Relist, Instant::now());
    loop {
        let state = node.store.snapshot();
        if wake == Wake::Relist {
            relist_at = Instant::now() + node.config.timing.relist;
        }
        for key in wake.keys::<Vm>(&node, &state) {
            if let Err(error) = reconcile(&node, &state, &key).await {
                tracing::debug!(%key, %error, "cannot forward a port for a load balancer");
                relist_at = relist_at.min(Instant::now() + RETRY_DELAY);
            }
        }
        let Some(next) = watch.wait(&node, relist_at).await else { return };
        wake = next;
    }
}

/// The guest ports that load balancers need, and whether each is for a proxy on another node.
fn wanted_ports(node: &Node, state: &Snapshot, key: &Key) -> Vec<(GuestPort, bool)> {
    let mut wanted = Vec::new();
    for membership in memberships(state, key) {
        let Some(proxy_node) = membership.node else { continue };
        for port in membership.ports {
            let entry = (port, proxy_node != node.config.node);
            if !wanted.contains(&entry) {
                wanted.push(entry);
            }
        }
    }
    wanted
}

async fn reconcile(node: &Node, state: &Snapshot, key: &Key) -> Result<()> {
    let wanted = wanted_ports(node, state, key);
    let stored = object::section::<TargetForwards>(state, key.as_str(), FORWARDS)?;
    if wanted.is_empty() && stored.as_ref().is_none_or(|stored| stored.forwards.is_empty()) {
        return Ok(());
    }
    let Some((handle, process)) = local_guest(node, state, key)? else { return Ok(()) };
    let existing = stored.iter().filter(|stored| stored.process == process);
    let mut current = TargetForwards { process, ..TargetForwards::default() };
    for forward in existing.flat_map(|stored| stored.forwards.clone()).collect::<Vec<_>>() {
        if wanted.contains(&(forward.guest, forward.remote)) {
            current.forwards.push(forward);
        } else {
            change(node, &handle, &forward, false).await?;
        }
    }
    for (guest, remote) in wanted {
        if !current.forwards.iter().any(|it| it.guest == guest && it.remote == remote) {
            match add(node, state, &handle, guest, remote).await {
                Ok(forward) => current.forwards.push(forward),
                Err(error) => current.error = Some(error.message),
            }
        }
    }
    if stored.as_ref() != Some(&current) {
        let placement = report::unchanged(state, &key::section(key.as_str(), "placement"));
        let txn = report::section(state, key, FORWARDS, &current)?.require(placement);
        commit(node, txn).await?;
    }
    current.error.map_or(Ok(()), |error| Err(Error::unavailable(error)))
}

/// The epoch and the process id of a guest.
type ProcessId = (u64, Option<u32>);

/// The VM's guest, if it runs on this node.
fn local_guest(node: &Node, state: &Snapshot, key: &Key) -> Result<Option<(Handle, ProcessId)>> {
    let Some(vm) = object::by_key::<Vm>(state, key.as_str())? else { return Ok(None) };
    let (Some(placement), Some(runtime)) = (&vm.status.placement, &vm.status.runtime) else {
        return Ok(None);
    };
    let is_here = placement.node.as_ref() == Some(&node.config.node)
        && !runtime.is_stale(placement)
        && matches!(vm.status.state, VmState::Running | VmState::Paused);
    Ok(handle_of(runtime).filter(|_| is_here).map(|it| (it, (runtime.epoch, runtime.pid))))
}

/// Adds a forward. The ports to try depend only on the guest and its port, so an attempt that was
/// interrupted before its report is repeated instead of leaked.
async fn add(
    node: &Node,
    state: &Snapshot,
    handle: &Handle,
    guest: GuestPort,
    remote: bool,
) -> Result<TargetForward> {
    let is_remote = remote && !node.config.host.simulated;
    let address =
        if is_remote { cluster_address(node, state).await? } else { Ipv4Addr::LOCALHOST.into() };
    let mut attempt = 0;
    loop {
        let seed = format!("{} {} {} {remote} {attempt}", handle.uid, guest.nic, guest.port);
        let hash = Sha256::digest(seed);
        let (first, last) = FORWARD_PORTS.into_inner();
        let offset = u16::from_be_bytes([hash[0], hash[1]]) % (last - first + 1);
        let host = SocketAddr::new(address, first + offset);
        let forward = TargetForward { guest, remote, host };
        attempt += 1;
        match change(node, handle, &forward, true).await {
            Ok(()) => return Ok(forward),
            Err(error) if attempt == ATTEMPTS => return Err(error),
            Err(_) => {}
        }
    }
}

/// Adds or removes one forward of a guest.
async fn change(node: &Node, handle: &Handle, forward: &TargetForward, add: bool) -> Result<()> {
    if node.config.host.simulated {
        return Ok(());
    }
    let TargetForward { guest, host, .. } = *forward;
    let (address, protocol) = (host.ip(), guest.protocol);
    let rule = [Forward { address, host: host.port(), guest: guest.port, protocol }];
    let (to_remove, to_add) = rule.split_at(usize::from(!add));
    node.drivers.change_forwards(handle, guest.nic, to_remove, to_add).await
}

/// The IPv4 address at which other nodes reach this one.
async fn cluster_address(node: &Node, state: &Snapshot) -> Result<IpAddr> {
    let address = object::expect::<Member>(state, None, node.name())?.spec.address;
    let resolved = tokio::net::lookup_host(address).await.into_iter().flatten();
    resolved.map(|address| address.ip()).find(IpAddr::is_ipv4).ok_or_else(|| {
        Error::unavailable(format!("node \"{}\" has no IPv4 cluster address", node.name()))
    })
}
