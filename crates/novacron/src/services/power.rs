//! Runs the checks of BMCs on every replica, and power operations on the leader.

use std::sync::Arc;

use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_leader::PowerControl;

use crate::server::{Node, Role};

pub fn service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, store } = &node.role else { return None };
    let control = Arc::new(PowerControl {
        node: node.role.agent_deps().node,
        store: store.clone(),
        clocks: member.leases.clocks(),
        keys: member.keyring(),
    });
    Some(from_fn("power", OnFailure::Restart, control, |control, stop| async move {
        stop.run_until_cancelled(Box::pin(control.run())).await;
        Ok(())
    }))
}
