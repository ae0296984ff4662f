//! Maintains the `Member` objects in the store.

use std::path::Path;
use std::time::Duration;

use novacron_control::cluster::member::{register, start_over, version};
use novacron_control::commit_error;
use novacron_model::{Name, Result};
use novacron_store::version::KNOWN;
use novacron_store::{CommitError, Snapshot, Store, Txn};

use super::{Member, Membership};
use crate::{clock, identity};

/// Delay before a retry, which gives the local state time to catch up.
const PAUSE: Duration = Duration::from_millis(50);
/// Number of attempts. Each one waits some time for a leader.
const TRIES: u32 = 4;

impl Member {
    /// Registers this member with its name, number and address.
    pub async fn register(&self) -> Result<()> {
        self.enter(&self.name, self.number, &self.port.address().await, KNOWN).await
    }

    /// Ensures that a member is registered with its name, number, address and newest supported
    /// cluster version.
    pub async fn enter(&self, name: &Name, number: u64, address: &str, knows: u32) -> Result<()> {
        let register = |at: &Snapshot| {
            register(at, clock::now(), identity::fresh_uid(), name, number, address)
        };
        self.commit_with_retry(register).await?;
        // Retry: this runs at startup after a join or upgrade, when leaders tend to change.
        for _ in 1..TRIES {
            match self.commit_with_retry(|at| version::report_version(at, name, knows)).await {
                Ok(()) => return Ok(()),
                Err(error) => tracing::warn!(%error, "failed to record a member's version"),
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.commit_with_retry(|at| version::report_version(at, name, knows)).await
    }

    /// Takes over a restored state, making this node its only member.
    pub async fn start_over(&self, data: &Path) -> anyhow::Result<()> {
        if !Membership::is_marked_restored(data) {
            return Ok(());
        }
        self.commit_with_retry(|at| {
            start_over(at, clock::now(), identity::fresh_uid(), &self.name, self.number)
        })
        .await?;
        Membership::settle(data)
    }

    /// Plans on the latest state and commits, retrying if a precondition fails.
    async fn commit_with_retry(&self, decide: impl Fn(&Snapshot) -> Result<Txn>) -> Result<()> {
        let store = self.store()?;
        loop {
            let txn = decide(&store.snapshot())?;
            if txn.is_empty() {
                return Ok(());
            }
            match store.commit(txn).await {
                Ok(_) => return Ok(()),
                Err(CommitError::Precondition { .. }) => tokio::time::sleep(PAUSE).await,
                Err(error) => return Err(commit_error(&error)),
            }
        }
    }
}
