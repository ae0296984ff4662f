//! Kills stale guests, whose VMs were started elsewhere while this node was away. This runs before
//! any other work on the node.

use novacron_driver::Handle;
use novacron_model::{Result, Vm, key};
use novacron_store::{Snapshot, object};

use crate::node::Node;

pub(crate) async fn kill_stale_guests(node: &Node) {
    let state = node.store.snapshot();
    let guests = match unassigned_guests(node, &state).await {
        Ok(guests) => guests,
        Err(error) => {
            tracing::warn!(%error, "cannot check for guests of other nodes' VMs");
            return;
        }
    };

    for guest in guests {
        let reason = "its VM was placed on another node";
        tracing::warn!(uid = %guest.uid, epoch = guest.epoch, reason, "killing a stale guest");
        if let Err(error) = node.drivers.of_handle(&guest).destroy(&guest).await {
            tracing::error!(uid = %guest.uid, %error, "cannot kill the guest");
        }
    }
}

/// Live guests whose VMs are now placed on another node.
async fn unassigned_guests(node: &Node, state: &Snapshot) -> Result<Vec<Handle>> {
    let mut guests = Vec::new();
    // Only guests that can be fenced fail over. Other drivers are not asked, so that their errors
    // cannot fail this search.
    for driver in node.drivers.enabled() {
        if driver.fencing().is_some() {
            guests.extend(driver.guests().await?);
        }
    }
    if guests.is_empty() {
        return Ok(guests);
    }

    let local_vms = object::indexed::<Vm>(state, key::NODE_INDEX, node.name());
    guests.retain(|guest| local_vms.iter().all(|vm| vm.meta.uid != guest.uid));
    if guests.is_empty() {
        return Ok(guests);
    }

    // Each new placement raises the epoch. Only that proves that the VM has moved, so the guest of
    // an unknown VM is spared.
    let all_vms = object::list::<Vm>(state, None);
    let has_moved = |guest: &Handle| {
        let vm = all_vms.iter().find(|vm| vm.meta.uid == guest.uid);
        let placement = vm.and_then(|vm| vm.status.placement.as_ref());
        placement.is_some_and(|placement| placement.epoch > guest.epoch)
    };
    guests.retain(has_moved);
    Ok(guests)
}
