//! This node's history database. It is opened before the node enters its cluster, follows the
//! store, serves the API, and is mirrored to PostgreSQL while this node is the leader.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use async_trait::async_trait;
use novacron_api::{History, Streams};
use novacron_history::{Database, HistorySync, MirrorStatus, Source, backfill, mirror};
use novacron_model::monitoring::chain::{ChainEntry, Head, Verification};
use novacron_model::monitoring::history::{Filter, Stream};
use novacron_model::{Code, Error, Event, Level, Member as Listed};
use novacron_raft::RaftStore;
use novacron_store::{Store, Txn, events, object};
use tracing::{debug, info, warn};

use crate::cluster::{Member, NodeRouter};
use crate::state::restore::private;
use crate::{clock, config};

/// Interval for fetching missing entries from other members.
const POLL_INTERVAL: Duration = Duration::from_hours(1);
/// Retry interval when a member did not respond.
const AGAIN: Duration = Duration::from_mins(1);

/// The path of the embedded database.
pub fn file(data: &Path) -> PathBuf {
    data.join("history/history.sqlite")
}

/// Opens the embedded database and migrates its schema. A schema from a newer release is an error.
/// A full disk or damaged file yields `None`, because guests and leases matter more than history.
pub async fn open(data: &Path) -> Result<Option<Database>> {
    match opened(data).await {
        Ok(database) => Ok(Some(database)),
        Err(error) if error.code == Code::Unavailable => {
            warn!(%error, "history is disabled until the next start");
            Ok(None)
        }
        Err(error) => Err(match &error.hint {
            Some(hint) => anyhow::anyhow!("{error}; {hint}"),
            None => error.into(),
        }),
    }
}

async fn opened(data: &Path) -> novacron_model::Result<Database> {
    let file = file(data);
    let folder = file.parent().unwrap_or(data);
    private(folder).map_err(|error| {
        Error::unavailable(format!("cannot create {}: {error}", folder.display()))
    })?;
    let database = Database::file(&file).await?;
    database.migrate_up().await?;
    Ok(database)
}

/// Starts recording history until the store shuts down.
pub fn keep(
    settings: &config::History,
    member: &Member,
    database: Option<Database>,
    store: &Arc<RaftStore>,
) -> Arc<dyn History> {
    let Some(database) = database else { return Arc::new(Streams(store.clone())) };
    let own = member.name.to_string();
    let keeper = HistorySync::new(database, store.clone(), clock::now, settings.keep());
    let keeping = keeper.clone();
    tokio::spawn(async move { keeping.run().await });
    if let Some(url) = settings.url.clone() {
        let tell = tell(store.clone(), own.clone());
        tokio::spawn(mirror_while_leading(keeper.clone(), store.clone(), url, tell));
    }
    let others = NodeRouter { around: member.around.clone(), here: [own.clone()].into() };
    tokio::spawn(fill_gaps(keeper.clone(), store.clone(), others, own));
    Arc::new(LocalHistory(keeper))
}

async fn mirror_while_leading(
    keeper: Arc<HistorySync>,
    store: Arc<RaftStore>,
    url: String,
    tell: impl Fn(MirrorStatus) + Send + Sync,
) {
    let (mut leader, own) = (store.leader(), store.number());
    while leader.wait_for(|leader| *leader == Some(own)).await.is_ok() {
        tokio::select! {
            () = mirror(&keeper, &url, &tell) => {}
            _ = leader.wait_for(|leader| *leader != Some(own)) => {}
        }
    }
}

/// Fetches entries that this node has missed from other members, at startup and periodically.
async fn fill_gaps(
    keeper: Arc<HistorySync>,
    store: Arc<RaftStore>,
    others: NodeRouter,
    own: String,
) {
    loop {
        let mut asked = true;
        for member in object::list::<Listed>(&store.snapshot(), None) {
            if member.name() != own && member.spec.replica {
                let from = PeerHistory { others: &others, own: &own, node: member.name() };
                asked &= fill_from(&from, &keeper).await;
            }
        }
        tokio::time::sleep(if asked { POLL_INTERVAL } else { AGAIN }).await;
    }
}

/// Backfills from one member. Returns whether that succeeded.
async fn fill_from(from: &PeerHistory<'_>, keeper: &HistorySync) -> bool {
    for stream in Stream::ALL {
        // Catch up first: only entries that the store has already dropped count as missing.
        let filled = match keeper.catch_up(stream).await {
            Ok(()) => backfill(from, &keeper.database, stream, keeper.oldest()).await,
            Err(error) => Err(error),
        };
        match filled {
            Ok(0) => {}
            Ok(count) => {
                info!(node = from.node, stream = stream.name(), count, "history backfilled");
            }
            Err(error) => {
                debug!(node = from.node, %error, "history backfill failed");
                return false;
            }
        }
    }
    true
}

/// Another member's history, read through its API.
struct PeerHistory<'a> {
    others: &'a NodeRouter,
    own: &'a str,
    node: &'a str,
}

impl Source for PeerHistory<'_> {
    async fn lines(
        &self,
        stream: Stream,
        after: u64,
        limit: usize,
    ) -> novacron_model::Result<Vec<ChainEntry>> {
        let name = stream.name();
        let path = format!("/v1/history/{name}/export?after={after}&limit={limit}");
        let text = novacron_api::ask(self.others, self.node, self.own, &path).await?;
        let lines = serde_json::Deserializer::from_slice(&text).into_iter::<ChainEntry>();
        lines.collect::<Result<_, _>>().map_err(|error| Error::unavailable(error.to_string()))
    }
}

/// Reports changes in the PostgreSQL mirror's health to the log and as cluster events.
fn tell(store: Arc<RaftStore>, node: String) -> impl Fn(MirrorStatus) + Send + Sync {
    move |standing| {
        let (level, kind, text) = match standing {
            MirrorStatus::Fails(why) => {
                warn!(why, "the PostgreSQL mirror is behind and will catch up");
                let text =
                    format!("the PostgreSQL history mirror is behind and will catch up: {why}");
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
    ) -> novacron_model::Result<Vec<ChainEntry>> {
        self.catch_up(stream).await;
        self.0.database.found(stream, filter, before, limit).await
    }

    async fn after(
        &self,
        stream: Stream,
        sequence: u64,
        limit: usize,
    ) -> novacron_model::Result<Vec<ChainEntry>> {
        self.catch_up(stream).await;
        self.0.database.after(stream, sequence, limit).await
    }

    async fn verify(
        &self,
        stream: Stream,
        expected: Vec<Head>,
    ) -> novacron_model::Result<Verification> {
        self.catch_up(stream).await;
        self.0.database.verify(stream, expected, self.0.oldest()).await
    }
}
