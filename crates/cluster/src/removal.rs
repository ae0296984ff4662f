//! Detects that this member has been removed from its cluster.

use std::time::Duration;

use novacron_model::Member;
use novacron_raft::RaftStore;
use novacron_store::{Store, object};

/// Interval for checking whether this member is still a voter.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a removed member waits to be taken out of the Raft voters.
const VOTE_TIMEOUT: Duration = Duration::from_mins(1);

/// Returns `true` once this node has been removed and is no longer a voter, or `false` if the store
/// closes. The wait lets a removed leader hand over leadership first.
pub async fn wait_for_removal(store: &RaftStore, name: &str) -> bool {
    let mut watch = watch_members(store);
    loop {
        let removed = object::get::<Member>(&store.snapshot(), None, name)
            .is_ok_and(|member| member.is_none());
        if removed {
            tracing::info!(node = name, "leaving the cluster once this node no longer votes");
            // The other members may be unreachable, so the wait has a timeout.
            if tokio::time::timeout(VOTE_TIMEOUT, wait_until_not_voter(store)).await.is_err() {
                tracing::warn!(node = name, "the removed node may still be a voter");
            }
            return true;
        }

        match watch.next().await {
            None => return false,
            Some(Ok(_)) => {}
            Some(Err(_)) => watch = watch_members(store),
        }
    }
}

async fn wait_until_not_voter(store: &RaftStore) {
    while store.known_voters().contains(&store.number()) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn watch_members(store: &RaftStore) -> novacron_store::Watch {
    let prefix = novacron_store::Selection::Prefix("member/".to_owned());
    store.watch(prefix, store.snapshot().revision())
}
