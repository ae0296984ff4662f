//! Mirrors the history database to PostgreSQL while this node is the leader.

use std::sync::Arc;

use novacron_agent::Clock;
use novacron_base::task::spawn;
use novacron_history::{HistorySync, MirrorStatus, mirror};
use novacron_model::{Event, Level};
use novacron_raft::RaftStore;
use novacron_store::{Store, Txn, events};
use tracing::{info, warn};

use crate::leadership::while_leading;

#[derive(Clone)]
pub struct HistoryMirror {
    pub store: Arc<RaftStore>,
    pub clock: Arc<dyn Clock>,
    pub sync: Arc<HistorySync>,
    /// The URL of the PostgreSQL database.
    pub url: String,
    /// The name of this node, as the actor of events.
    pub node: String,
}

impl HistoryMirror {
    /// Copies entries whenever this replica is the leader.
    pub async fn run(&self) {
        let report = |status| self.report(status);
        while_leading(&self.store, || mirror(&self.sync, &self.url, &report)).await;
    }

    /// Reports that copying the history database to PostgreSQL has begun to fail or has recovered,
    /// in the log and as a cluster event. A failure to store the event is not retried.
    fn report(&self, status: MirrorStatus) {
        let (level, kind, text) = match status {
            MirrorStatus::Failing(reason) => {
                warn!(reason, "the PostgreSQL mirror is behind and will catch up");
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
            // The store assigns the sequence number.
            sequence: 0,
            time: self.clock.now(),
            level,
            kind: kind.to_owned(),
            object: None,
            text,
            actor: format!("node {}", self.node),
        };

        // The mirror calls this synchronously, so the event is committed in the background.
        let store = self.store.clone();
        spawn(async move {
            let mut txn = Txn::new();
            if events::append(&mut txn, &event).is_ok()
                && let Err(error) = store.commit(txn).await
            {
                warn!(%error, "failed to write an event");
            }
        });
    }
}
