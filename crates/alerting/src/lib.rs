//! Evaluates alert rules and delivers notifications. `novacron_leader` runs it on the leader.
//!
//! `novacron_control::monitoring` makes the decisions. This crate runs the queries, commits the
//! results and talks to receivers. It keeps nothing that a new leader would need.

mod delivery;
mod email;
mod evaluation;
pub mod guard;
mod http;
mod message;
mod quorum_loss;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use novacron_control::commit_error;
pub use novacron_control::monitoring::Finding;
use novacron_model::monitoring::query::MetricsQuery;
use novacron_model::{Keyring, Result, Time};
use novacron_store::{CommitError, Snapshot, Store, Txn};

use guard::Guard;
pub use quorum_loss::QuorumReporter;

/// Attempts to commit a plan whose preconditions fail.
const ATTEMPTS: usize = 4;

/// Evaluates a built-in rule that needs more than the cluster state and metrics.
#[async_trait]
pub trait AlertSource: Send + Sync {
    /// Everything that is wrong now. After an error, the rule's alerts stay as they are.
    async fn findings(&self) -> Result<Vec<Finding>>;

    /// Whether findings may be missing in the first evaluations of a new leader.
    fn needs_warm_up(&self) -> bool {
        true
    }
}

/// The sources of built-in rules, by the rule's name.
pub type Sources = BTreeMap<&'static str, Arc<dyn AlertSource>>;

pub struct Alerting {
    pub store: Arc<dyn Store>,
    pub metrics: Arc<dyn MetricsQuery>,
    pub sources: Sources,
    /// Decrypts the URLs and passwords of routes.
    pub keys: Keyring,
    pub guard: Guard,
    /// The time between evaluations of a rule.
    pub interval: Duration,
    /// The time limit for one notification.
    pub timeout: Duration,
    /// The web console's URL, for links in notifications.
    pub console_url: Option<String>,
}

impl Alerting {
    /// Runs until it is dropped. Only the leader may run it.
    pub async fn run(&self) {
        tokio::join!(Box::pin(evaluation::run(self)), Box::pin(delivery::run(self)));
    }

    /// Commits the transaction from `plan`, and plans again if the state has changed meanwhile.
    async fn commit(&self, plan: impl Fn(&Snapshot, Time) -> Result<Txn>) -> Result<()> {
        let mut attempt = 1;
        loop {
            let txn = plan(&self.store.snapshot(), now())?;
            if txn.is_empty() {
                return Ok(());
            }

            match self.store.commit(txn).await {
                Ok(_) => return Ok(()),
                Err(CommitError::Precondition { .. }) if attempt < ATTEMPTS => attempt += 1,
                Err(error) => return Err(commit_error(&error)),
            }
        }
    }
}

fn now() -> Time {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Time(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
