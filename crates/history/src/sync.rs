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
const PAUSE: Duration = Duration::from_millis(100);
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
    turn: Mutex<()>,
    /// Signalled when entries were written.
    grown: watch::Sender<()>,
}

impl HistorySync {
    pub fn new(
        database: Database,
        store: Arc<dyn Store>,
        now: fn() -> Time,
        keep: Seconds,
    ) -> Arc<Self> {
        let (turn, grown) = (Mutex::new(()), watch::Sender::new(()));
        Arc::new(Self { database, store, now, keep, turn, grown })
    }

    /// Returns once the history has every entry that the store had at the time of the call.
    pub async fn catch_up(&self, stream: Stream) -> Result<()> {
        let _turn = self.turn.lock().await;
        if copy(&self.store.snapshot(), &self.database, stream, self.now()).await? > 0 {
            self.grown.send_replace(());
        }
        Ok(())
    }

    /// Follows the store until it shuts down.
    pub async fn run(&self) {
        // Watch a stream that does not exist: this signals every commit without carrying data.
        let follow = || {
            let at = self.store.snapshot().revision();
            self.store.watch(Selection::Stream(String::new()), at)
        };
        let (mut happened, mut fails, mut prune) = (follow(), false, Instant::now());
        loop {
            let mut done = self.catch_up_all().await;
            if done.is_ok() && prune <= Instant::now() {
                done = self.database.prune(self.oldest()).await;
                prune = Instant::now() + PRUNE_EVERY;
            }
            match &done {
                Err(error) if !fails => tracing::warn!(%error, "the history is falling behind"),
                Ok(()) if fails => tracing::info!("the history is up to date again"),
                _ => {}
            }
            fails = done.is_err();
            tokio::time::sleep(PAUSE).await;
            match happened.step().await {
                None => return,
                Some(Err(_)) => happened = follow(),
                Some(Ok(_)) => {}
            }
        }
    }

    /// The start of the retention period.
    pub fn oldest(&self) -> Time {
        oldest(self.keep, self.now())
    }

    pub(crate) fn now(&self) -> Time {
        (self.now)()
    }

    /// Notifies the mirror of new entries.
    pub(crate) fn grown(&self) -> watch::Receiver<()> {
        self.grown.subscribe()
    }

    async fn catch_up_all(&self) -> Result<()> {
        for stream in Stream::ALL {
            self.catch_up(stream).await?;
        }
        Ok(())
    }
}
