//! Sets a guest's clock when its CPUs resume. The clock stops during a pause and during the
//! downtime of a migration.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use novacron_base::task::spawn;
use serde_json::{Value, json};

use super::guest::Guest;
use super::qga::QgaError;

/// A smaller error is left to the guest's own time synchronization.
const TOLERANCE_NANOS: u64 = 500_000_000;
/// The agent is slow while a post-copy migration still delivers the guest's memory.
const ATTEMPTS: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl Guest {
    /// Sets the clock in the background, if the guest has an agent.
    pub(super) fn sync_clock(self: &Arc<Self>) {
        let guest = Arc::clone(self);
        spawn(self.exited.clone().run_until_cancelled_owned(async move {
            for _ in 0..ATTEMPTS {
                match guest.set_time().await {
                    Ok(()) => return,
                    Err(QgaError::NoResponse) => tokio::time::sleep(RETRY_PAUSE).await,
                    // The agent also fails after setting the clock, if the guest has no `hwclock`.
                    Err(error) => {
                        tracing::debug!(
                            uid = %guest.handle.uid,
                            %error,
                            "setting the guest's clock failed"
                        );
                        return;
                    }
                }
            }
        }));
    }

    async fn set_time(&self) -> Result<(), QgaError> {
        let mut slot = self.qga.lock().await;
        let qga = self.synced_agent(&mut slot).await?;

        let guest_time = qga.call("guest-get-time", Value::Null).await?.as_u64();
        if guest_time.is_some_and(|time| time.abs_diff(now_nanos()) < TOLERANCE_NANOS) {
            return Ok(());
        }

        tracing::debug!(uid = %self.handle.uid, "setting the guest's clock");
        qga.call("guest-set-time", json!({"time": now_nanos()})).await.map(drop)
    }
}

fn now_nanos() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_nanos()).unwrap_or_default()
}
