//! Maintains the `Member` and `Node` objects in the store.

use std::path::Path;
use std::time::Duration;

use novacron_control::cluster::member::{register, start_over, version};
use novacron_control::cluster::node;
use novacron_control::commit_error;
use novacron_model::{Name, Result};
use novacron_store::version::KNOWN;
use novacron_store::{CommitError, Snapshot, Store, Txn};

use crate::error::Context;
use crate::{Member, Membership};
use crate::{clock, identity};

/// Delay before a retry, which gives the local state time to catch up.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Number of attempts. Each one waits some time for a leader.
const ATTEMPTS: u32 = 4;

impl Member {
    /// Registers this member with its name, number and address.
    pub async fn register(&self) -> Result<()> {
        self.register_member(&self.name, self.number, &self.port.address().await, KNOWN).await
    }

    /// Ensures that a member is registered with its name, number, address and newest supported
    /// cluster version.
    pub(crate) async fn register_member(
        &self,
        name: &Name,
        number: u64,
        address: &str,
        max_version: u32,
    ) -> Result<()> {
        let register = |state: &Snapshot| {
            register(state, clock::now(), identity::fresh_uid(), name, number, address)
        };
        self.commit_with_retry(register).await?;

        // The version changes after a join or an upgrade, when leaders tend to change too. So its
        // commit is retried after any error, whereas `commit_with_retry` alone retries only a
        // failed precondition. The last attempt follows the loop, and returns its error.
        let report_version = |state: &Snapshot| version::report_version(state, name, max_version);
        for _ in 1..ATTEMPTS {
            match self.commit_with_retry(report_version).await {
                Ok(()) => return Ok(()),
                Err(error) => {
                    tracing::warn!(node = %name, %error, "failed to record a member's version");
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        self.commit_with_retry(report_version).await
    }

    /// Takes over a restored state, making this node its only member.
    pub async fn adopt_restored_state(&self, data: &Path) -> Result<()> {
        if !Membership::is_marked_restored(data)? {
            return Ok(());
        }

        self.commit_with_retry(|state| {
            start_over(state, clock::now(), identity::fresh_uid(), &self.name, self.number)
        })
        .await?;
        tracing::info!(node = %self.name, "took over the restored state as its only member");

        // The marker goes last, so that a crash cannot leave the backup's members in the state.
        Membership::clear_restore_marker(data)
    }

    /// Plans on the latest state and commits, retrying if a precondition fails.
    async fn commit_with_retry(&self, plan: impl Fn(&Snapshot) -> Result<Txn>) -> Result<()> {
        let store = self.store()?;
        loop {
            let txn = plan(&store.snapshot())?;
            if txn.is_empty() {
                return Ok(());
            }

            match store.commit(txn).await {
                Ok(_) => return Ok(()),
                Err(CommitError::Precondition { .. }) => tokio::time::sleep(RETRY_DELAY).await,
                Err(error) => return Err(commit_error(&error)),
            }
        }
    }
}

/// Creates the node's `Node` object if it does not exist.
pub async fn register_node(store: &dyn Store, name: &Name) -> Result<()> {
    loop {
        let state = store.snapshot();
        let uid = identity::fresh_uid();
        let txn = node::register(&state, clock::now(), uid, name, node::initial_spec(&state))?;
        if txn.is_empty() {
            return Ok(());
        }

        match store.commit(txn).await {
            Ok(_) => {
                tracing::info!(node = %name, "registered a node");
                return Ok(());
            }
            Err(CommitError::Precondition { .. }) => {}
            Err(error) => return Err(error).context("the node cannot be registered"),
        }
    }
}
