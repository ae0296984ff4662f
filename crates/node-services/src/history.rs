//! This node's history database: reads it for the API, and fills its gaps from other members.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_api::{History, Streams};
use novacron_cluster::NodeRouter;
use novacron_history::{HistorySync, Source, backfill};
use novacron_model::monitoring::chain::{ChainEntry, Head, Verification};
use novacron_model::monitoring::history::{Filter, Stream};
use novacron_model::{Error, Member, Result};
use novacron_raft::RaftStore;
use novacron_store::{Store, object};
use tracing::{debug, info, warn};

/// Interval for fetching missing entries from other members.
const POLL_INTERVAL: Duration = Duration::from_hours(1);
/// Retry interval when a member did not respond.
const RETRY_DELAY: Duration = Duration::from_mins(1);

/// The history that the API serves: the database, or without one the entries still in the store.
pub fn for_api(sync: Option<Arc<HistorySync>>, store: &Arc<RaftStore>) -> Arc<dyn History> {
    match sync {
        Some(sync) => Arc::new(LocalHistory(sync)),
        None => Arc::new(Streams(store.clone())),
    }
}

/// Implements the API's `History` trait on the embedded database.
struct LocalHistory(Arc<HistorySync>);

impl LocalHistory {
    /// Writes pending entries. A failure is only logged, so old entries stay readable.
    async fn catch_up(&self, stream: Stream) {
        if let Err(error) = self.0.catch_up(stream).await {
            warn!(%error, "history results lack the newest entries");
        }
    }
}

#[async_trait]
impl History for LocalHistory {
    async fn newest(
        &self,
        stream: Stream,
        filter: &Filter,
        before: u64,
        limit: usize,
    ) -> Result<Vec<ChainEntry>> {
        self.catch_up(stream).await;
        self.0.database.search(stream, filter, before, limit).await
    }

    async fn after(&self, stream: Stream, sequence: u64, limit: usize) -> Result<Vec<ChainEntry>> {
        self.catch_up(stream).await;
        self.0.database.after(stream, sequence, limit).await
    }

    async fn verify(&self, stream: Stream, expected: Vec<Head>) -> Result<Verification> {
        self.catch_up(stream).await;
        self.0.database.verify(stream, expected, self.0.oldest()).await
    }
}

/// Fetches entries that this node has missed from other members, at startup and periodically.
pub async fn fill_gaps(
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
    ) -> Result<Vec<ChainEntry>> {
        let name = stream.name();
        let path = format!("/v1/history/{name}/export?after={after}&limit={limit}");
        let text =
            novacron_api::get_from_node(self.router, self.node, self.local_node, &path).await?;
        let lines = serde_json::Deserializer::from_slice(&text).into_iter::<ChainEntry>();
        lines.collect::<Result<_, _>>().map_err(|error| Error::unavailable(error.to_string()))
    }
}
