//! Keeps a replica in contact with the leader and with the workers.

use std::time::Duration;

use novacron_cluster::{Isolation, Member};
use novacron_model::{Error, Result};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::status::NodeStatus;

/// Interval between checks while a leader responds.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between check-ins while none responds.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// A reason is logged once contact has been missing for this long.
const WARNING_DELAY: Duration = Duration::from_secs(3);

/// Announces this replica's address to the workers periodically, until `stop` is cancelled.
pub async fn announce_to_workers(member: &Member, stop: &CancellationToken) -> Result<()> {
    while stop.run_until_cancelled(sleep(CHECK_INTERVAL)).await.is_some() {
        let announcement = Box::pin(member.announce_to_workers());
        stop.run_until_cancelled(announcement).await.transpose()?;
    }
    Ok(())
}

/// Checks in with the other members while no leader responds, and publishes the reason. Returns
/// when it learns that this node was removed.
pub async fn monitor_until_removed(member: &Member, status: &NodeStatus) -> Result<()> {
    let mut last_contact = Instant::now();
    let mut logged = None::<Error>;

    loop {
        if status.is_synced() && member.has_leader().await {
            sleep(CHECK_INTERVAL).await;
            last_contact = Instant::now();
            logged = None;
            continue;
        }

        let Isolation::Waiting(reason) = member.check_in().await? else { return Ok(()) };
        let is_new = logged.as_ref() != Some(&reason);
        if is_new && last_contact.elapsed() >= WARNING_DELAY && !member.has_leader().await {
            warn!("{reason}; {}", reason.hint.as_deref().unwrap_or_default());
            logged = Some(reason.clone());
        }

        if !status.is_synced() {
            status.set_waiting(reason);
        }
        sleep(RETRY_DELAY).await;
    }
}
