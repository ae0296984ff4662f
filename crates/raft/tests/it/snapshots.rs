//! Snapshots that fail to be installed on disk.

use std::time::Duration;

use novacron_raft::Options;
use novacron_raft_sim::{Cluster, Faults, quick};
use novacron_store::Store;
use tokio::time::timeout;

use crate::ledger::raise;

/// A follower's disk rejects snapshots while the leader writes enough to trigger some. With `away`,
/// the follower is partitioned until the leader's log has moved on.
async fn without_snapshots(away: bool) -> (Cluster, u64) {
    let cluster = Cluster::simulated(3, 1, Options { snapshot_entries: 20, ..quick() }).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    cluster.set_faults(follower, Faults { refuse_name: Some("snapshot"), ..Faults::default() });
    if away {
        cluster.board.isolate(follower);
    }
    for n in 1..150 {
        cluster.members[&leader].commit(raise(0, n)).await.expect("commits");
    }
    cluster.board.heal();
    (cluster, follower)
}

#[tokio::test(start_paused = true)]
async fn a_member_that_cannot_write_its_snapshot_says_that_it_has_failed() {
    let (cluster, follower) = without_snapshots(false).await;
    let why = timeout(Duration::from_mins(1), cluster.members[&follower].failed()).await;
    assert!(why.is_ok(), "it goes on with what it knew last");
}

#[tokio::test(start_paused = true)]
async fn a_member_keeps_its_log_until_the_leaders_snapshot_is_in_its_place() {
    let (mut cluster, follower) = without_snapshots(true).await;
    let store = cluster.members[&follower].clone();
    cluster.until("its failure", || async { store.health().failed.is_some() }).await;
    cluster.stop(follower).await;
    cluster.crash(follower);
    cluster.start(follower).await;
    assert_eq!(cluster.level().await, 149);
}
