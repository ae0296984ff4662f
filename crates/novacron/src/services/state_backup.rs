//! Writes the automatic backups of the cluster state on each replica.

use std::sync::Arc;

use novacron_cluster::service::{NodeService, OnFailure, from_fn};

use crate::server::Node;

pub fn service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let state = (node.backup_source(), node.backup_dir.clone()?);
    Some(from_fn("state-backup", OnFailure::Restart, state, |(source, dir), stop| async move {
        source.run_automatic(dir, stop).await;
        Ok(())
    }))
}
