//! Keeps a node's local history database in sync with its store.

use std::sync::Arc;
use std::time::Duration;

use novacron_model::monitoring::history::Stream;
use novacron_model::{Result, Seconds, Time};
use novacron_store::{Selection, Store};
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use crate::copy::copy;
use crate::database::Database;

/// Changes within this interval are written together.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
pub(crate) const PRUNE_EVERY: Duration = Duration::from_hours(1);

/// The start of the retention period `keep`; zero means forever.
pub fn oldest(keep: Seconds, now: Time) -> Time {
    Time(if keep.0 == 0 { i64::MIN } else { now.0.saturating_sub(Time(0).plus(keep).0) })
}

pub struct HistorySync {
    pub database: Database,
    store: Arc<dyn Store>,
    now: fn() -> Time,
    /// The retention period; zero keeps everything.
    keep: Seconds,
    /// Allows one copy at a time.
    copy_lock: Mutex<()>,
    /// Signalled when entries were written.
    appended: watch::Sender<()>,
}

impl HistorySync {
    pub fn new(
        database: Database,
        store: Arc<dyn Store>,
        now: fn() -> Time,
        keep: Seconds,
    ) -> Arc<Self> {
        let copy_lock = Mutex::new(());
        let appended = watch::Sender::new(());
        Arc::new(Self { database, store, now, keep, copy_lock, appended })
    }

    /// Returns once the history has every entry that the store had at the time of the call.
    pub async fn catch_up(&self, stream: Stream) -> Result<()> {
        let _guard = self.copy_lock.lock().await;
        if copy(&self.store.snapshot(), &self.database, stream, self.now()).await? > 0 {
            self.appended.send_replace(());
        }
        Ok(())
    }

    /// Follows the store until it shuts down.
    pub async fn run(&self) {
        // Watch a stream that does not exist: this signals every commit without carrying data.
        let watch_commits = || {
            let revision = self.store.snapshot().revision();
            self.store.watch(Selection::Stream(String::new()), revision)
        };
        let mut commits = watch_commits();
        let mut failing = false;
        let mut next_prune = Instant::now();

        loop {
            let mut result = self.catch_up_all().await;
            if result.is_ok() && next_prune <= Instant::now() {
                result = self.prune(&self.database).await;
                next_prune = Instant::now() + PRUNE_EVERY;
            }

            match &result {
                Err(error) if !failing => tracing::warn!(%error, "the history is falling behind"),
                Ok(()) if failing => tracing::info!("the history is up to date again"),
                _ => {}
            }
            failing = result.is_err();

            tokio::time::sleep(BATCH_INTERVAL).await;
            match commits.step().await {
                None => return,
                Some(Err(_)) => commits = watch_commits(),
                Some(Ok(_)) => {}
            }
        }
    }

    pub(crate) async fn prune(&self, database: &Database) -> Result<()> {
        database.prune_expired(self.keep, self.now()).await
    }

    /// The start of the retention period.
    pub fn oldest(&self) -> Time {
        oldest(self.keep, self.now())
    }

    pub(crate) fn now(&self) -> Time {
        (self.now)()
    }

    /// Notifies the mirror of new entries.
    pub(crate) fn appended(&self) -> watch::Receiver<()> {
        self.appended.subscribe()
    }

    async fn catch_up_all(&self) -> Result<()> {
        for stream in Stream::ALL {
            self.catch_up(stream).await?;
        }
        Ok(())
    }
}
