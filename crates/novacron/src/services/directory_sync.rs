//! Runs the leader's checks of directory users.

use std::sync::Arc;

use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_leader::DirectorySync;

use crate::server::{Node, Role};

pub fn service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, store } = &node.role else { return None };
    let sync = Arc::new(DirectorySync {
        store: store.clone(),
        clocks: member.leases.clocks(),
        keys: member.keyring(),
    });
    Some(from_fn("directory-sync", OnFailure::Restart, sync, |sync, stop| async move {
        stop.run_until_cancelled(Box::pin(sync.run())).await;
        Ok(())
    }))
}
