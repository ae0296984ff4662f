//! Fast failover when the leader's process has exited. There is then no need to wait for the
//! election timeout, which is meant for busy machines and network partitions.
//!
//! All other voters start an election at once. That releases each of them from the previous leader,
//! and among those with the longest log the highest member number wins. If a higher number lacks
//! entries, none wins; they then retry one at a time, in a different order each round.

use std::sync::Arc;
use std::time::Duration;

use openraft::BasicNode;
use openraft::metrics::RaftServerMetrics;
use tracing::info;

use crate::peers::{Peer, Peers};
use crate::types::Raft;

/// Delay between two elections; both sides must be able to sync a vote within this time.
const ELECTION_DELAY: Duration = Duration::from_millis(150);
/// After this many attempts, the normal election timeouts take over.
const ELECTIONS: usize = 4;

type ServerMetrics = RaftServerMetrics<u64, BasicNode>;

/// Watches the leader's process for as long as the store is open.
pub async fn take_over_leadership(raft: Raft, peers: Arc<dyn Peers>) {
    let mut updates = raft.server_metrics();
    loop {
        let leader = other_leader(&updates.borrow_and_update());
        let exited = async {
            let Some(leader) = &leader else { return std::future::pending::<&Peer>().await };
            peers.exited(leader).await;
            leader
        };

        tokio::select! {
            changed = updates.changed() => if changed.is_err() { return },
            previous = exited => {
                info!(peer = %previous, "the leader's process has exited");
                campaign(&raft, previous).await;

                // Wait for the outcome, which shows as a change of the metrics.
                if updates.changed().await.is_err() {
                    return;
                }
            }
        }
    }
}

fn other_leader(current: &ServerMetrics) -> Option<Peer> {
    let number = current.current_leader.filter(|leader| *leader != current.id)?;
    let node = current.membership_config.membership().get_node(&number)?;
    Some(Peer { number, address: node.addr.clone() })
}

/// Starts elections until another leader than `previous` is known, or the attempts are used up.
async fn campaign(raft: &Raft, previous: &Peer) {
    for attempt in 0..ELECTIONS {
        let metrics = raft.server_metrics().borrow().clone();
        let has_new_leader = metrics.current_leader.is_some_and(|leader| leader != previous.number);
        if has_new_leader {
            return;
        }

        // A learner does not campaign.
        let voters: Vec<u64> = metrics.membership_config.membership().voter_ids().collect();
        let Some(position) = voters.iter().position(|voter| *voter == metrics.id) else { return };

        info!(attempt = attempt + 1, "starting an early election");
        if raft.trigger().elect().await.is_err() {
            return;
        }

        // Each voter waits for a different time, so that they retry one at a time.
        let slots = u32::try_from(1 + (position + attempt) % voters.len()).unwrap_or(1);
        tokio::time::sleep(ELECTION_DELAY * slots).await;
    }
}
