//! Runs the validations that this replica claims, and stores their results.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_cluster::clock;
use novacron_control::cluster::validation;
use novacron_control::commit_error;
use novacron_model::cluster::validation::{ValidationRun, ValidationState};
use novacron_model::{ClusterView, Name, Object, Result, Validation};
use novacron_store::{CommitError, Store};
use novacron_validator::{RunStore, Validator};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const CLEANUP_INTERVAL: Duration = Duration::from_mins(1);
/// How long a node without the packaged guest leaves a new validation to the others.
const CLAIM_DELAY: Duration = Duration::from_secs(3);
/// How long a write is retried. It outlasts the election after a failover test on the leader.
const COMMIT_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Clone)]
pub struct ValidationService {
    pub node: Name,
    pub store: Arc<dyn Store>,
    /// This daemon's API socket.
    pub socket: PathBuf,
    /// The bundle of the packaged guest.
    pub guest_bundle: PathBuf,
}

impl ValidationService {
    /// Never returns.
    pub async fn run(&self) {
        let mut next_cleanup = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;

            let is_cleanup_due = Instant::now() >= next_cleanup;
            let work = validation::work_for(&self.store.snapshot(), &self.node);
            for validation in work {
                let is_finished = validation.status.run.finished_at.is_some();
                if is_finished && !is_cleanup_due {
                    continue;
                }

                if let Err(error) = self.work_on(&validation).await {
                    tracing::info!(validation = validation.name(), %error, "left a validation");
                }
                next_cleanup = Instant::now() + CLEANUP_INTERVAL;
            }
        }
    }

    async fn work_on(&self, validation: &Object<Validation>) -> Result<()> {
        let lacks_guest = validation.spec.image.is_none() && !self.guest_bundle.exists();
        if validation.status.state == ValidationState::Pending && lacks_guest {
            sleep(CLAIM_DELAY).await;
        }

        let stored = StoredRun { store: &*self.store, validation };
        let validator = Validator::new(&self.socket, &self.guest_bundle, validation);
        Box::pin(validator.execute(&self.node, &stored)).await
    }
}

struct StoredRun<'a> {
    store: &'a dyn Store,
    validation: &'a Object<Validation>,
}

#[async_trait]
impl RunStore for StoredRun<'_> {
    async fn save(&self, run: &ValidationRun) -> Result<()> {
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        loop {
            let txn =
                validation::record(&self.store.snapshot(), self.validation, run, clock::now())?;
            match self.store.commit(txn).await {
                Ok(_) => return Ok(()),
                Err(
                    CommitError::Precondition { .. }
                    | CommitError::NoLeader
                    | CommitError::Unknown(_),
                ) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                Err(error) => return Err(commit_error(&error)),
            }
        }
    }

    fn check_power_cut(&self, view: &ClusterView) -> Result<()> {
        validation::check_power_cut(&self.store.snapshot(), view, self.validation)
    }

    async fn cancelled(&self) {
        while validation::is_cancelled(&self.store.snapshot(), self.validation) != Ok(true) {
            sleep(POLL_INTERVAL).await;
        }
    }
}
