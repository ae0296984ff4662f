//! Periodically updates the usage meters of projects. [`metering`] computes the values.

use std::sync::Arc;
use std::time::Duration;

use novacron_agent::Clock;
use novacron_control::commit_error;
use novacron_control::tenancy::metering;
use novacron_model::Result;
use novacron_store::{CommitError, Store};
use tokio_util::sync::CancellationToken;

/// Runs until `end` is cancelled. If an update fails, the next one catches up.
pub async fn run(store: Arc<dyn Store>, clock: Arc<dyn Clock>, end: CancellationToken) {
    let updates = async {
        let mut failing = false;
        loop {
            tokio::time::sleep(Duration::from_secs(metering::SAMPLE_INTERVAL.0)).await;
            let result = update_meters(&*store, &*clock).await;
            if !failing && let Err(error) = &result {
                tracing::warn!(%error, "cannot update the usage meters");
            }
            failing = result.is_err();
        }
    };
    end.run_until_cancelled(updates).await;
}

async fn update_meters(store: &dyn Store, clock: &dyn Clock) -> Result<()> {
    for txn in metering::plan(&store.snapshot(), clock.now())? {
        // After a long gap there are more hourly entries than the stream retains, so pace the
        // commits to let the history database keep up.
        let pause = Duration::from_millis(txn.appends.len() as u64);
        match store.commit(txn).await {
            Ok(_) | Err(CommitError::Precondition { .. }) => tokio::time::sleep(pause).await,
            Err(error) => return Err(commit_error(&error)),
        }
    }
    Ok(())
}
