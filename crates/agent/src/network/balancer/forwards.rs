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
use crate::{log_span, report};

/// How many host ports are tried for one forward.
const ATTEMPTS: u8 = 8;

pub(super) async fn run(node: Arc<Node>) {
    let mut watch = AssignedWatch::new(&node);
    let mut wake = Wake::Relist;
    let mut relist_at = Instant::now();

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

/// A guest port that a load balancer needs.
#[derive(Clone, Copy, PartialEq, Eq)]
struct WantedPort {
    guest: GuestPort,
    /// It is for a proxy on another node.
    remote: bool,
}

impl WantedPort {
    fn is_served_by(self, forward: &TargetForward) -> bool {
        forward.guest == self.guest && forward.remote == self.remote
    }
}

fn wanted_ports(node: &Node, state: &Snapshot, key: &Key) -> Vec<WantedPort> {
    let mut wanted = Vec::new();
    for membership in memberships(state, key) {
        let Some(proxy_node) = membership.node else { continue };
        for port in membership.ports {
            let entry = WantedPort { guest: port, remote: proxy_node != node.config.node };
            if !wanted.contains(&entry) {
                wanted.push(entry);
            }
        }
    }
    wanted
}

/// Gives a VM's guest exactly the host port forwards that its load balancers need, and reports
/// them. A proxy has no other way to reach a guest with user-mode networking.
async fn reconcile(node: &Node, state: &Snapshot, key: &Key) -> Result<()> {
    let wanted = wanted_ports(node, state, key);
    let stored = object::section::<TargetForwards>(state, key.as_str(), FORWARDS)?;
    if wanted.is_empty() && stored.as_ref().is_none_or(|stored| stored.forwards.is_empty()) {
        return Ok(());
    }
    // The forwards belong to the guest's process, so without one there is nothing to change.
    let Some((handle, process)) = local_guest(node, state, key)? else { return Ok(()) };

    // The forwards of an earlier process have ended with it.
    let existing = match &stored {
        Some(stored) if stored.process == process => stored.forwards.as_slice(),
        _ => &[],
    };
    let mut current = TargetForwards { process, ..TargetForwards::default() };
    for forward in existing {
        if wanted.iter().any(|port| port.is_served_by(forward)) {
            current.forwards.push(*forward);
        } else {
            change_forward(node, &handle, forward, ForwardChange::Remove).await?;
        }
    }

    // One port that fails does not keep the others from being added and reported. Its error is
    // returned last, so that the caller tries again.
    for port in wanted {
        if !current.forwards.iter().any(|forward| port.is_served_by(forward)) {
            match add_forward(node, state, &handle, port).await {
                Ok(forward) => current.forwards.push(forward),
                Err(error) => current.error = Some(error.message),
            }
        }
    }

    if stored.as_ref() != Some(&current) {
        // A node that has lost the VM must not overwrite the report of the VM's new node.
        let placement = report::unchanged(state, &key::section(key.as_str(), "placement"));
        let txn = report::section(state, key, FORWARDS, &current)?.require(placement);
        commit(node, txn).await?;

        let span = log_span::for_object(node, state, key);
        tracing::info!(
            parent: &span,
            forwards = current.forwards.len(),
            error = current.error.as_deref(),
            "changed the port forwards for load balancers"
        );
    }

    match current.error {
        Some(error) => Err(Error::unavailable(error)),
        None => Ok(()),
    }
}

/// The epoch and the process id of a guest.
type ProcessId = (u64, Option<u32>);

/// The VM's guest, if it runs on this node.
fn local_guest(node: &Node, state: &Snapshot, key: &Key) -> Result<Option<(Handle, ProcessId)>> {
    let Some(vm) = object::by_key::<Vm>(state, key.as_str())? else { return Ok(None) };
    let Some(placement) = &vm.status.placement else { return Ok(None) };
    let Some(runtime) = &vm.status.runtime else { return Ok(None) };

    let is_here = placement.node.as_ref() == Some(&node.config.node)
        && !runtime.is_stale(placement)
        && matches!(vm.status.state, VmState::Running | VmState::Paused);
    if !is_here {
        return Ok(None);
    }

    let process = (runtime.epoch, runtime.pid);
    Ok(handle_of(runtime).map(|handle| (handle, process)))
}

/// Forwards a free host port to a port of the guest. The host ports to try come from a hash of the
/// guest and its port, so a call that was interrupted before its report chooses the same port again
/// instead of leaking one. The driver accepts a forward that the guest already has.
async fn add_forward(
    node: &Node,
    state: &Snapshot,
    handle: &Handle,
    port: WantedPort,
) -> Result<TargetForward> {
    let WantedPort { guest, remote } = port;
    // `remote` means that the proxy is on another node. Only then is the port exposed beyond the
    // loopback address, and never for a simulated guest, which takes no traffic.
    let is_exposed = remote && !node.config.host.simulated;
    let address =
        if is_exposed { cluster_address(node, state).await? } else { Ipv4Addr::LOCALHOST.into() };

    let mut attempt = 0;
    loop {
        let seed = format!("{} {} {} {remote} {attempt}", handle.uid, guest.nic, guest.port);
        let hash = Sha256::digest(seed);
        let (first, last) = FORWARD_PORTS.into_inner();
        let offset = u16::from_be_bytes([hash[0], hash[1]]) % (last - first + 1);
        let host = SocketAddr::new(address, first + offset);
        let forward = TargetForward { guest, remote, host };

        attempt += 1;
        match change_forward(node, handle, &forward, ForwardChange::Add).await {
            Ok(()) => return Ok(forward),
            Err(error) if attempt == ATTEMPTS => return Err(error),
            Err(error) => tracing::debug!(%host, %error, "cannot forward a port; trying another"),
        }
    }
}

#[derive(Clone, Copy)]
enum ForwardChange {
    Add,
    Remove,
}

async fn change_forward(
    node: &Node,
    handle: &Handle,
    forward: &TargetForward,
    change: ForwardChange,
) -> Result<()> {
    if node.config.host.simulated {
        return Ok(());
    }

    let TargetForward { guest, host, .. } = *forward;
    let rule = [Forward {
        address: host.ip(),
        host: host.port(),
        guest: guest.port,
        protocol: guest.protocol,
    }];
    match change {
        ForwardChange::Add => node.drivers.change_forwards(handle, guest.nic, &[], &rule).await,
        ForwardChange::Remove => node.drivers.change_forwards(handle, guest.nic, &rule, &[]).await,
    }
}

/// The IPv4 address at which other nodes reach this one.
async fn cluster_address(node: &Node, state: &Snapshot) -> Result<IpAddr> {
    let address = object::expect::<Member>(state, None, node.name())?.spec.address;
    if let Ok(mut sockets) = tokio::net::lookup_host(address).await
        && let Some(socket) = sockets.find(SocketAddr::is_ipv4)
    {
        return Ok(socket.ip());
    }
    Err(Error::unavailable(format!("node \"{}\" has no IPv4 cluster address", node.name())))
}
