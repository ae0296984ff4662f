//! Keeps the projects' meters going. What they count is [`metering`]'s.

use std::sync::Arc;
use std::time::Duration;

use novacron_agent::Clock;
use novacron_control::{metering, refusal};
use novacron_model::Result;
use novacron_store::{CommitError, Store};
use tokio_util::sync::CancellationToken;

/// Runs until `end`. What is not written at one look is made good for at the next.
pub async fn keep(store: Arc<dyn Store>, clock: Arc<dyn Clock>, end: CancellationToken) {
    let looks = async {
        let mut fails = false;
        loop {
            tokio::time::sleep(Duration::from_secs(metering::LOOK_EVERY.0)).await;
            let looked = look(&*store, &*clock).await;
            if let (Err(error), false) = (&looked, fails) {
                tracing::warn!(%error, "the meters fall behind");
            }
            fails = looked.is_err();
        }
    };
    end.run_until_cancelled(looks).await;
}

async fn look(store: &dyn Store, clock: &dyn Clock) -> Result<()> {
    for txn in metering::plan(&store.snapshot(), clock.now())? {
        // After a long pause there are more hours than the stream keeps: the history must be able to follow.
        let pause = Duration::from_millis(txn.appends.len() as u64);
        match store.commit(txn).await {
            Ok(_) | Err(CommitError::Precondition { .. }) => tokio::time::sleep(pause).await,
            Err(error) => return Err(refusal(&error)),
        }
    }
    Ok(())
}
