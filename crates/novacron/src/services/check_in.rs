//! Monitors the node's contact with its cluster. Without contact, it announces the node's address,
//! publishes the reason, and stops the daemon if the node was removed meanwhile.

use std::sync::Arc;
use std::time::Duration;

use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_cluster::{Isolation, Member};
use novacron_model::{Error, Result};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::server::{Node, NodeStatus, Role};

/// Interval between checks while a leader responds.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between check-ins while none responds.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// A reason is logged once contact has been missing for this long.
const WARNING_DELAY: Duration = Duration::from_secs(3);

pub fn replica_service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, .. } = &node.role else { return None };
    let state = (member.clone(), node.status.clone(), node.shutdown.clone());
    Some(from_fn("check-in", OnFailure::Restart, state, |state, stop| async move {
        let (member, status, shutdown) = state;
        let monitor = Box::pin(monitor_until_removed(&member, &status));
        if stop.run_until_cancelled(monitor).await.transpose()?.is_some() {
            status.report_removed();
            shutdown.cancel();
        }
        Ok(())
    }))
}

/// Lets workers find a replica whose address has changed.
pub fn announcement_service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, .. } = &node.role else { return None };
    Some(from_fn("announce", OnFailure::Restart, member.clone(), |member, stop| async move {
        while stop.run_until_cancelled(sleep(CHECK_INTERVAL)).await.is_some() {
            let announcement = Box::pin(member.announce_to_workers());
            stop.run_until_cancelled(announcement).await.transpose()?;
        }
        Ok(())
    }))
}

async fn monitor_until_removed(member: &Member, status: &NodeStatus) -> Result<()> {
    let (mut last_contact, mut logged) = (Instant::now(), None::<Error>);
    loop {
        if status.is_synced() && member.has_leader().await {
            sleep(CHECK_INTERVAL).await;
            (last_contact, logged) = (Instant::now(), None);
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
