//! Services that fill the history database from the store and from other members, and mirror it to
//! PostgreSQL while this node is the leader.

use std::sync::Arc;
use std::time::Duration;

use novacron_cluster::NodeRouter;
use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_history::{HistorySync, Source, backfill};
use novacron_leader::HistoryMirror;
use novacron_model::monitoring::chain::ChainEntry;
use novacron_model::monitoring::history::Stream;
use novacron_model::{Error, Member};
use novacron_raft::RaftStore;
use novacron_store::{Store, object};
use tracing::{debug, info, warn};

use crate::server::{Node, Role};

/// Interval for fetching missing entries from other members.
const POLL_INTERVAL: Duration = Duration::from_hours(1);
/// Retry interval when a member did not respond.
const RETRY_DELAY: Duration = Duration::from_mins(1);

/// Copies new stream entries from the store to the database.
pub fn sync_service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let sync = node.history.clone()?;
    Some(from_fn("history-sync", OnFailure::Restart, sync, |sync, stop| async move {
        stop.run_until_cancelled(sync.run()).await;
        Ok(())
    }))
}

pub fn mirror_service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, store } = &node.role else { return None };
    let url = node.config.history.url.clone()?;
    if let Some(warning) = novacron_history::tls_warning(&url) {
        warn!("{warning}");
    }
    let mirror = HistoryMirror {
        store: store.clone(),
        clock: member.leases.clock(),
        sync: node.history.clone()?,
        url,
        node: member.name.to_string(),
    };
    Some(from_fn("history-mirror", OnFailure::Restart, mirror, |mirror, stop| async move {
        stop.run_until_cancelled(Box::pin(mirror.run())).await;
        Ok(())
    }))
}

pub fn backfill_service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, store } = &node.role else { return None };
    let state = (node.history.clone()?, store.clone(), member.clone());
    Some(from_fn("history-backfill", OnFailure::Restart, state, |state, stop| async move {
        let (sync, store, member) = state;
        let name = member.name.to_string();
        let router = NodeRouter { peers: member.peers.clone(), local_nodes: [name.clone()].into() };
        stop.run_until_cancelled(Box::pin(fill_gaps(sync, store, router, name))).await;
        Ok(())
    }))
}

/// Fetches entries that this node has missed from other members, at startup and periodically.
async fn fill_gaps(
    sync: Arc<HistorySync>,
    store: Arc<RaftStore>,
    router: NodeRouter,
    local_node: String,
) {
    loop {
        let mut complete = true;
        for member in object::list::<Member>(&store.snapshot(), None) {
            if member.name() != local_node && member.spec.replica {
                let peer =
                    PeerHistory { router: &router, local_node: &local_node, node: member.name() };
                complete &= backfill_from(&peer, &sync).await;
            }
        }
        tokio::time::sleep(if complete { POLL_INTERVAL } else { RETRY_DELAY }).await;
    }
}

/// Backfills from one member. Returns whether that succeeded.
async fn backfill_from(peer: &PeerHistory<'_>, sync: &HistorySync) -> bool {
    for stream in Stream::ALL {
        // Catch up first: only entries that the store has already dropped count as missing.
        let filled = match sync.catch_up(stream).await {
            Ok(()) => backfill(peer, &sync.database, stream, sync.oldest()).await,
            Err(error) => Err(error),
        };
        match filled {
            Ok(0) => {}
            Ok(count) => {
                info!(node = peer.node, stream = stream.name(), count, "history backfilled");
            }
            Err(error) => {
                debug!(node = peer.node, %error, "history backfill failed");
                return false;
            }
        }
    }
    true
}

/// Another member's history, read through its API.
struct PeerHistory<'a> {
    router: &'a NodeRouter,
    local_node: &'a str,
    node: &'a str,
}

impl Source for PeerHistory<'_> {
    async fn entries_after(
        &self,
        stream: Stream,
        after: u64,
        limit: usize,
    ) -> novacron_model::Result<Vec<ChainEntry>> {
        let name = stream.name();
        let path = format!("/v1/history/{name}/export?after={after}&limit={limit}");
        let text =
            novacron_api::get_from_node(self.router, self.node, self.local_node, &path).await?;
        let lines = serde_json::Deserializer::from_slice(&text).into_iter::<ChainEntry>();
        lines.collect::<Result<_, _>>().map_err(|error| Error::unavailable(error.to_string()))
    }
}
