//! Mirrors a node's local history to PostgreSQL while the node is the leader. Nothing blocks if
//! that database is unavailable.

use std::time::Duration;

use novacron_model::Result;
use novacron_model::monitoring::history::Stream;
use tokio::time::{Instant, timeout};

use crate::backfill::backfill;
use crate::copy::copy;
use crate::database::Database;
use crate::sync::{HistorySync, PRUNE_EVERY};

/// Delay before a failed database is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Check interval when idle, because the database may have been restored from an older dump.
const POLL_INTERVAL: Duration = Duration::from_mins(1);

/// A change in whether the mirror database accepts writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MirrorStatus {
    Failing(String),
    /// It works again after a failure.
    Recovered,
}

/// Runs until it is dropped, and calls `on_status` once for each status change.
pub async fn mirror(sync: &HistorySync, url: &str, on_status: impl Fn(MirrorStatus) + Send) {
    let mut appended = sync.appended();
    let mut failing = false;
    let mut connection = None;
    let mut last_pruned = None;

    loop {
        let result = copy_to_mirror(sync, url, &mut connection).await;
        match &result {
            Err(error) if !failing => on_status(MirrorStatus::Failing(error.to_string())),
            Ok(()) if failing => on_status(MirrorStatus::Recovered),
            _ => {}
        }
        failing = result.is_err();
        if failing {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        }

        let due =
            last_pruned.is_none_or(|last_pruned: Instant| last_pruned.elapsed() > PRUNE_EVERY);
        if let Some(database) = connection.as_ref().filter(|_| due) {
            if let Err(error) = sync_mirror(sync, database).await {
                tracing::debug!(%error, "mirror maintenance failed; retrying next time");
            }
            last_pruned = Some(Instant::now());
        }

        // Check again on new entries and on timeout alike.
        let _ = timeout(POLL_INTERVAL, appended.changed()).await;
    }
}

/// Prunes expired entries, and backfills those that this node obtained after it had mirrored later
/// ones.
async fn sync_mirror(sync: &HistorySync, database: &Database) -> Result<()> {
    sync.prune(database).await?;
    for stream in Stream::ALL {
        backfill(&sync.database, database, stream, sync.oldest()).await?;
    }
    Ok(())
}

/// Copies the entries that the mirror lacks. After a failure, the next call reconnects.
async fn copy_to_mirror(
    sync: &HistorySync,
    url: &str,
    connection: &mut Option<Database>,
) -> Result<()> {
    let database = if let Some(database) = connection.take() {
        database
    } else {
        let database = Database::url(url).await?;
        database.migrate_up().await?;
        database
    };

    for stream in Stream::ALL {
        copy(&sync.database, &database, stream, sync.now()).await?;
    }

    *connection = Some(database);
    Ok(())
}
