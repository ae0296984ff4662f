//! Runs updates and the shutdown of the cluster whenever this replica is the leader.

use std::sync::Arc;

use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_node_services::host_operations;

use crate::server::{Node, Role};

pub fn service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, store } = &node.role else { return None };
    let replica = (member.clone(), store.clone());
    Some(from_fn(
        "host-operations",
        OnFailure::Restart,
        replica,
        |(member, store), stop| async move {
            stop.run_until_cancelled(Box::pin(host_operations::run(member, store))).await;
            Ok(())
        },
    ))
}
