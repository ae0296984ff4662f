//! Services that fill the history database from the store and from other members, and mirror it to
//! PostgreSQL while this node is the leader.

use std::sync::Arc;
use std::time::Duration;

use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_cluster::{NodeRouter, clock};
use novacron_history::{HistorySync, MirrorStatus, Source, backfill, mirror};
use novacron_model::monitoring::chain::ChainEntry;
use novacron_model::monitoring::history::Stream;
use novacron_model::{Error, Event, Level, Member};
use novacron_raft::RaftStore;
use novacron_store::{Store, Txn, events, object};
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
    let state = (node.history.clone()?, store.clone(), url, member.name.to_string());
    Some(from_fn("history-mirror", OnFailure::Restart, state, |state, stop| async move {
        let (sync, store, url, local_node) = state;
        let report = status_reporter(store.clone(), local_node);
        stop.run_until_cancelled(Box::pin(mirror_while_leading(sync, store, url, report))).await;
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

async fn mirror_while_leading(
    sync: Arc<HistorySync>,
    store: Arc<RaftStore>,
    url: String,
    report: impl Fn(MirrorStatus) + Send + Sync,
) {
    let (mut leader, number) = (store.leader(), store.number());
    while leader.wait_for(|leader| *leader == Some(number)).await.is_ok() {
        tokio::select! {
            () = mirror(&sync, &url, &report) => {}
            _ = leader.wait_for(|leader| *leader != Some(number)) => {}
        }
    }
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

/// Reports changes in the PostgreSQL mirror's health to the log and as cluster events.
fn status_reporter(store: Arc<RaftStore>, node: String) -> impl Fn(MirrorStatus) + Send + Sync {
    move |status| {
        let (level, kind, text) = match status {
            MirrorStatus::Failing(reason) => {
                warn!(why = reason, "the PostgreSQL mirror is behind and will catch up");
                let text =
                    format!("the PostgreSQL history mirror is behind and will catch up: {reason}");
                (Level::Warning, "history.behind", text)
            }
            MirrorStatus::Recovered => {
                info!("the PostgreSQL mirror recovered");
                (Level::Info, "history.recovered", "the PostgreSQL mirror recovered".to_owned())
            }
        };
        let event = Event {
            sequence: 0,
            time: clock::now(),
            level,
            kind: kind.to_owned(),
            object: None,
            text,
            actor: format!("node {node}"),
        };
        let store = store.clone();
        tokio::spawn(async move {
            let mut txn = Txn::new();
            if events::append(&mut txn, &event).is_ok()
                && let Err(error) = store.commit(txn).await
            {
                warn!(%error, "failed to write an event");
            }
        });
    }
}
