//! Members' entries in the list of them.

use std::path::Path;
use std::time::Duration;

use novacron_control::member::{register, start_over, version};
use novacron_control::refusal;
use novacron_model::{Name, Result};
use novacron_store::version::KNOWN;
use novacron_store::{CommitError, Snapshot, Store, Txn};

use super::{Member, Membership};
use crate::{clock, identity};

/// Pause before something is decided anew on a state that may be newer by then.
const PAUSE: Duration = Duration::from_millis(50);
/// Each waits for a leader for a while.
const TRIES: u32 = 4;

impl Member {
    /// Stands in the list of members under its own name, number and address.
    pub async fn register(&self) -> Result<()> {
        self.enter(&self.name, self.number, &self.port.address().await, KNOWN).await
    }

    /// Sees to it that a member stands in the list under its name, number and address, with the version it knows.
    pub async fn enter(&self, name: &Name, number: u64, address: &str, knows: u32) -> Result<()> {
        let register = |at: &Snapshot| {
            register(at, clock::now(), identity::fresh_uid(), name, number, address)
        };
        self.until_settled(register).await?;
        // It is told at a start after a join or an upgrade, which is when leaders change.
        for _ in 1..TRIES {
            match self.until_settled(|at| version::tell(at, name, knows)).await {
                Ok(()) => return Ok(()),
                Err(error) => tracing::warn!(%error, "a member's version was not noted"),
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.until_settled(|at| version::tell(at, name, knows)).await
    }

    /// Makes a restored state this node's own.
    pub async fn start_over(&self, data: &Path) -> anyhow::Result<()> {
        if !Membership::is_marked_alone(data) {
            return Ok(());
        }
        self.until_settled(|at| {
            start_over(at, clock::now(), identity::fresh_uid(), &self.name, self.number)
        })
        .await?;
        Membership::settle(data)
    }

    /// Commits what is decided on the newest state, until nothing is left to do.
    async fn until_settled(&self, decide: impl Fn(&Snapshot) -> Result<Txn>) -> Result<()> {
        let store = self.store()?;
        loop {
            let txn = decide(&store.snapshot())?;
            if txn.is_empty() {
                return Ok(());
            }
            match store.commit(txn).await {
                Ok(_) => return Ok(()),
                Err(CommitError::Precondition { .. }) => tokio::time::sleep(PAUSE).await,
                Err(error) => return Err(refusal(&error)),
            }
        }
    }
}
