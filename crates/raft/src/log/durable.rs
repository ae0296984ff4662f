//! Tracks how much of the log is durable on this member, and lets callers wait for it.
//!
//! A leader acknowledges its own entries as soon as their write is queued, so that followers write
//! in parallel. Three actions must therefore wait here until an entry is on the local disk, or a
//! crash could undo something already visible: applying the entry, telling another member that it
//! is committed, and acknowledging it to another leader.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use super::index::Index;
use crate::types::{LogId, Vote};

/// A handle to the log's durability state; clones share it.
#[derive(Clone)]
pub struct Durable(pub(super) Arc<Mutex<Index>>);

impl Durable {
    /// Waits until no entry up to this index has a pending write.
    pub async fn wait_durable(&self, index: u64) -> io::Result<()> {
        self.wait(|log| {
            if !log.is_pending(index) {
                return Some(Ok(()));
            }
            log.failure().map(|why| Err(io::Error::other(why.to_owned())))
        })
        .await
    }

    /// Records that other members are being notified that this index is committed.
    pub fn announce_commit(&self, index: u64) {
        let mut log = self.0.lock();
        log.announced_commit = log.announced_commit.max(index);
    }

    /// The highest commit index that this member has sent to others.
    pub fn announced_commit(&self) -> u64 {
        self.0.lock().announced_commit
    }

    pub fn last_log_id(&self) -> Option<LogId> {
        self.0.lock().last()
    }

    /// The newest vote that is on the disk.
    pub fn vote(&self) -> Option<Vote> {
        self.0.lock().vote
    }

    /// The vote under which this member believes it is the leader.
    pub fn leading(&self) -> Option<Vote> {
        let log = self.0.lock();
        if log.failure().is_some() {
            return None;
        }
        log.leading()
    }

    /// Waits until the log has failed and can no longer be written.
    pub async fn failed(&self) {
        self.wait(|log| log.failure().map(drop)).await;
    }

    /// Sets whether there are other voters; a single voter has no peer to write in parallel with.
    pub fn set_has_others(&self, others: bool) {
        self.0.lock().has_others = others;
    }

    async fn wait<T>(&self, check: impl Fn(&Index) -> Option<T>) -> T {
        let progress = self.0.lock().progress();
        loop {
            let mut progress = std::pin::pin!(progress.notified());
            // Register before checking, so that no notification is missed.
            progress.as_mut().enable();
            if let Some(result) = check(&self.0.lock()) {
                return result;
            }
            progress.await;
        }
    }
}
