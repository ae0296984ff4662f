//! Snapshots that fail to be installed on disk.

use std::time::Duration;

use novacron_raft::Options;
use novacron_raft_sim::{Cluster, Faults, fast_options};
use novacron_store::Store;
use tokio::time::timeout;

use crate::ledger::set_writer;

/// A follower's disk rejects snapshots while the leader writes enough to trigger some. With
/// `lagging`, the follower is partitioned until the leader's log has moved on.
async fn without_snapshots(lagging: bool) -> (Cluster, u64) {
    let cluster =
        Cluster::simulated(3, 1, Options { snapshot_entries: 20, ..fast_options() }).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    cluster.set_faults(follower, Faults { refuse_name: Some("snapshot"), ..Faults::default() });
    if lagging {
        cluster.network.isolate(follower);
    }
    for n in 1..150 {
        cluster.members[&leader].commit(set_writer(0, n)).await.expect("commits");
    }
    cluster.network.heal();
    (cluster, follower)
}

#[tokio::test(start_paused = true)]
async fn member_that_cannot_write_its_snapshot_reports_failure() {
    let (cluster, follower) = without_snapshots(false).await;
    let why = timeout(Duration::from_mins(1), cluster.members[&follower].failed()).await;
    assert!(why.is_ok(), "the member did not report its failure");
}

#[tokio::test(start_paused = true)]
async fn member_keeps_its_log_until_the_snapshot_is_installed() {
    let (mut cluster, follower) = without_snapshots(true).await;
    let store = cluster.members[&follower].clone();
    cluster.until("its failure", || async { store.health().failed.is_some() }).await;
    cluster.stop(follower).await;
    cluster.crash(follower);
    cluster.start(follower).await;
    assert_eq!(cluster.wait_converged().await, 149);
}
