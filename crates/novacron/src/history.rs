//! This node's history database: opening it, and reading it for the API. The services that fill it
//! are in `services::history`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use async_trait::async_trait;
use novacron_api::{History, Streams};
use novacron_history::{Database, HistorySync};
use novacron_model::monitoring::chain::{ChainEntry, Head, Verification};
use novacron_model::monitoring::history::{Filter, Stream};
use novacron_model::{Code, Error};
use novacron_raft::RaftStore;
use tracing::warn;

use crate::state::restore::create_private_dir;

/// The path of the embedded database.
pub fn database_path(data: &Path) -> PathBuf {
    data.join("history/history.sqlite")
}

/// Opens the embedded database and migrates its schema. A schema from a newer release is an error.
/// A full disk or damaged file yields `None`, because guests and leases matter more than history.
pub async fn open(data: &Path) -> Result<Option<Database>> {
    match open_and_migrate(data).await {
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

async fn open_and_migrate(data: &Path) -> novacron_model::Result<Database> {
    let file = database_path(data);
    let dir = file.parent().unwrap_or(data);
    create_private_dir(dir)
        .map_err(|error| Error::unavailable(format!("cannot create {}: {error}", dir.display())))?;
    let database = Database::file(&file).await?;
    database.migrate_up().await?;
    Ok(database)
}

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
    ) -> novacron_model::Result<Vec<ChainEntry>> {
        self.catch_up(stream).await;
        self.0.database.search(stream, filter, before, limit).await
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
