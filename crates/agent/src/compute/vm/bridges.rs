//! Observes a guest's NICs, and checks whether a bridge on this node is usable.

use novacron_driver::Handle;
use novacron_driver::{BRIDGES_NEED_ROOT, Hypervisor, NicLink, NicPort};
use novacron_model::compute::bulk_import::ImportBoot;
use novacron_model::{Error, Object, Result, Vm};
use novacron_store::{Key, Snapshot};

use super::machine;
use super::view::Nic;
use crate::node::Node;

/// Whether NICs can be plugged into a bridge of this node now.
pub(crate) async fn check(node: &Node, bridge: &str) -> Result<()> {
    let checked = match node.drivers.enabled().into_iter().find_map(Hypervisor::bridges) {
        Some(bridges) => bridges.check(bridge).await,
        None => Err(Error::unsupported(BRIDGES_NEED_ROOT)
            .hint("run the node's server as root, or use a network of kind user")),
    };
    checked.map_err(|error| Error { message: with_node_name(node, &error.message), ..error })
}

/// The NICs of a live guest. If they cannot be observed, this logs the error and returns none,
/// because nothing else about the guest depends on them.
pub(super) async fn nics(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
    handle: &Handle,
) -> Vec<Nic> {
    observe_nics(node, state, key, vm, handle).await.unwrap_or_else(|error| {
        tracing::warn!(vm = %key, %error, "cannot observe the guest's NICs");
        Vec::new()
    })
}

/// Asks the driver whether each NIC is still attached to its bridge or network.
async fn observe_nics(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
    handle: &Handle,
) -> Result<Vec<Nic>> {
    // A VM that is being imported runs only for boot tests, which have no network.
    if vm.status.import.as_ref().is_some_and(|lock| lock.boot != ImportBoot::Normal) {
        return Ok(Vec::new());
    }

    let ports = ports(state, key, vm)?;
    let has_tap = |port: &NicPort| port.bridge.is_some() || port.namespace.is_some();
    let uses_taps = ports.iter().any(has_tap);
    // Each arm gives one link for each port, in the same order.
    let links = match node.driver(vm).bridges() {
        Some(bridges) if uses_taps => bridges.nic_links(handle, &ports).await?,
        // This daemon lacks the privileges to manage bridges, so it cannot check the taps that an
        // earlier daemon gave the guest.
        None if uses_taps && vm.spec.driver.is_qemu() => {
            let unprivileged_link = |port: &NicPort| {
                if has_tap(port) {
                    NicLink::Unavailable(BRIDGES_NEED_ROOT.to_owned())
                } else {
                    NicLink::Attached
                }
            };
            ports.iter().map(unprivileged_link).collect()
        }
        // There is no tap that this node could check or attach again.
        _ => vec![NicLink::Attached; ports.len()],
    };

    let nic = |(port, link): (NicPort, NicLink)| Nic {
        mac: port.mac.map(|byte| format!("{byte:02x}")).join(":"),
        bridge: port.bridge,
        plug: match link {
            NicLink::Unavailable(reason) => NicLink::Unavailable(with_node_name(node, &reason)),
            link => link,
        },
    };
    Ok(ports.into_iter().zip(links).map(nic).collect())
}

/// The NICs that the live guest has; the spec may have changed since.
pub(super) fn ports(state: &Snapshot, key: &Key, vm: &Object<Vm>) -> Result<Vec<NicPort>> {
    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    let nics = hardware.map(|hardware| hardware.nics.as_slice()).or(vm.spec.nics.as_deref());
    machine::nics(state, key, vm, nics.unwrap_or_default())
}

fn with_node_name(node: &Node, text: &str) -> String {
    format!("{text} on node \"{}\"", node.name())
}
