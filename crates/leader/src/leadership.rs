//! Ties work to this replica's leadership.

use std::sync::Arc;

use novacron_control::commit_error;
use novacron_model::Result;
use novacron_raft::RaftStore;
use novacron_store::{CommitError, Store, Txn};

/// Whether this node is the leader now.
pub type LeaderFlag = Arc<dyn Fn() -> bool + Send + Sync>;

pub fn leader_flag(store: &RaftStore) -> LeaderFlag {
    let leader = store.leader();
    let own = Some(store.number());
    Arc::new(move || *leader.borrow() == own)
}

/// Starts `work` whenever this replica becomes the leader, and drops it when it is deposed. Returns
/// when the store is closed.
pub(crate) async fn while_leading<F: Future<Output = ()>>(store: &RaftStore, work: impl Fn() -> F) {
    let mut leader = store.leader();
    let own = Some(store.number());
    while leader.wait_for(|leader| *leader == own).await.is_ok() {
        tokio::select! {
            () = work() => {}
            is_closed = async { leader.wait_for(|leader| *leader != own).await.is_err() } => {
                if is_closed {
                    return;
                }
            }
        }
    }
}

/// Commits a transaction. One that a concurrent change has made stale is dropped without an error,
/// because the caller plans again later.
pub(crate) async fn commit_unless_stale(store: &dyn Store, txn: Txn) -> Result<()> {
    if txn.is_empty() {
        return Ok(());
    }
    match store.commit(txn).await {
        Ok(_) | Err(CommitError::Precondition { .. }) => Ok(()),
        Err(error) => Err(commit_error(&error)),
    }
}
