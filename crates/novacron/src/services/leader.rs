//! Runs the leader's control loop whenever this replica is the leader.

use std::sync::Arc;

use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_leader::lead;

use crate::server::{Node, Role};

/// Uses the daemon's shutdown signal instead of its own stop signal: planning stops as soon as
/// shutdown begins, before the agents stop.
pub fn service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, store } = &node.role else { return None };
    let state = (member.leases.clone(), store.clone(), node.shutdown.clone());
    Some(from_fn("leader", OnFailure::StopDaemon, state, |(leases, store, shutdown), _| {
        lead(leases, store, shutdown)
    }))
}
