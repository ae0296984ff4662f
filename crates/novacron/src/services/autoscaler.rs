//! Runs the autoscaler on every replica; it acts while that replica is the leader.

use std::sync::Arc;

use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_leader::{Autoscaler, leader_flag};

use crate::server::{Node, Role};

pub fn service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, store } = &node.role else { return None };
    let autoscaler = Autoscaler::new(store.clone(), member.leases.clock(), node.metrics.query());
    node.metrics.register(autoscaler.clone());
    let state = (autoscaler, leader_flag(store));
    Some(from_fn(
        "autoscaler",
        OnFailure::Restart,
        state,
        |(autoscaler, is_leader), stop| async move {
            autoscaler.run(&*is_leader, stop).await;
            Ok(())
        },
    ))
}
