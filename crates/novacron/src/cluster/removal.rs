//! The end of a member that was removed from its cluster.

use std::sync::Arc;
use std::time::Duration;

use novacron_model::Member;
use novacron_raft::RaftStore;
use novacron_store::{Store, object};
use tokio_util::sync::CancellationToken;
use tracing::error;

/// How often it is looked whether it votes still.
const LOOK: Duration = Duration::from_millis(500);
/// How long a member that was removed waits for the others to take its vote.
const VOTE_PATIENCE: Duration = Duration::from_mins(1);

/// Ends everything once this node is no member any more, and the others can do without its vote: a
/// leader that was removed still hands it on.
pub async fn watch_own(store: Arc<RaftStore>, name: String, end: CancellationToken) {
    let mut watch = follow(&store);
    loop {
        let gone =
            object::get::<Member>(&store.snapshot(), None, &name).is_ok_and(|own| own.is_none());
        if gone {
            let rid = tokio::time::timeout(VOTE_PATIENCE, rid_of_vote(&store));
            // Others may be out of reach; then there is nothing to wait for.
            let _ = end.run_until_cancelled(rid).await;
            error!(
                "this node was removed from its cluster, and stops; to use it again, give it a new --data-dir"
            );
            end.cancel();
            return;
        }
        match end.run_until_cancelled(watch.next()).await {
            None | Some(None) => return,
            Some(Some(Ok(_))) => {}
            Some(Some(Err(_))) => watch = follow(&store),
        }
    }
}

async fn rid_of_vote(store: &RaftStore) {
    while store.known_voters().contains(&store.number()) {
        tokio::time::sleep(LOOK).await;
    }
}

fn follow(store: &RaftStore) -> novacron_store::Watch {
    let prefix = novacron_store::Selection::Prefix("member/".to_owned());
    store.watch(prefix, store.snapshot().revision())
}
