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
const PAUSE: Duration = Duration::from_secs(1);
/// Check interval when idle, because the database may have been restored from an older dump.
const POLL_INTERVAL: Duration = Duration::from_mins(1);

/// A change in whether the mirror database accepts writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MirrorStatus {
    Fails(String),
    /// It works again after a failure.
    Recovered,
}

/// Runs until it is dropped, and calls `tell` once for each status change.
pub async fn mirror(keeper: &HistorySync, url: &str, tell: impl Fn(MirrorStatus) + Send) {
    let (mut grown, mut fails) = (keeper.grown(), false);
    let (mut other, mut tended) = (None, None);
    loop {
        let done = bring(keeper, url, &mut other).await;
        match &done {
            Err(error) if !fails => tell(MirrorStatus::Fails(error.to_string())),
            Ok(()) if fails => tell(MirrorStatus::Recovered),
            _ => {}
        }
        fails = done.is_err();
        if fails {
            tokio::time::sleep(PAUSE).await;
            continue;
        }
        let due = tended.is_none_or(|tended: Instant| tended.elapsed() > PRUNE_EVERY);
        if let Some(database) = other.as_ref().filter(|_| due) {
            if let Err(error) = sync_mirror(keeper, database).await {
                tracing::debug!(%error, "mirror maintenance failed; retrying next time");
            }
            tended = Some(Instant::now());
        }
        // Check again on new entries and on timeout alike.
        let _ = timeout(POLL_INTERVAL, grown.changed()).await;
    }
}

/// Prunes expired entries, and backfills those that this node obtained after it had mirrored later
/// ones.
async fn sync_mirror(keeper: &HistorySync, database: &Database) -> Result<()> {
    database.prune(keeper.oldest()).await?;
    for stream in Stream::ALL {
        backfill(&keeper.database, database, stream, keeper.oldest()).await?;
    }
    Ok(())
}

/// Copies the entries that the mirror lacks. After a failure, the next call reconnects.
async fn bring(keeper: &HistorySync, url: &str, other: &mut Option<Database>) -> Result<()> {
    let database = if let Some(database) = other.take() {
        database
    } else {
        let database = Database::url(url).await?;
        database.migrate_up().await?;
        database
    };
    for stream in Stream::ALL {
        copy(&keeper.database, &database, stream, keeper.now()).await?;
    }
    *other = Some(database);
    Ok(())
}
