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
            match &leader {
                Some(leader) => peers.exited(leader).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = updates.changed() => if changed.is_err() { return },
            () = exited => {
                campaign(&raft, leader.as_ref()).await;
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

async fn campaign(raft: &Raft, previous: Option<&Peer>) {
    let previous = previous.map(|peer| peer.number);
    for election in 0..ELECTIONS {
        let (leader, position, voters) = {
            let metrics = raft.server_metrics();
            let current = metrics.borrow();
            let voters: Vec<u64> = current.membership_config.membership().voter_ids().collect();
            let position = voters.iter().position(|voter| *voter == current.id);
            (current.current_leader, position, voters.len())
        };
        let Some(position) = position.filter(|_| leader.is_none() || leader == previous) else {
            return;
        };
        if raft.trigger().elect().await.is_err() {
            return;
        }
        let slots = u32::try_from(1 + (position + election) % voters).unwrap_or(1);
        tokio::time::sleep(ELECTION_DELAY * slots).await;
    }
}
