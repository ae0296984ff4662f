//! Leader failover, in simulated time.

use novacron_raft_sim::{Cluster, fast_options};
use novacron_store::Store;
use tokio::time::Instant;

use crate::ledger::set_writer;

#[tokio::test(start_paused = true)]
async fn failover_skips_the_election_timeout_when_the_leader_exits() {
    for seed in 0..20 {
        let mut cluster = Cluster::simulated(3, seed, fast_options()).await;
        let leader = cluster.leader().await;
        cluster.members[&leader].commit(set_writer(0, 1)).await.expect("commits");
        let lost = Instant::now();
        cluster.crash(leader);
        let survivor = cluster.any().clone();
        survivor.commit(set_writer(1, 1)).await.expect("commits");
        assert!(lost.elapsed() < fast_options().election, "seed {seed}: {:?}", lost.elapsed());
        cluster.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn partitioned_leader_is_replaced_only_after_the_election_timeout() {
    let cluster = Cluster::simulated(3, 1, fast_options()).await;
    let leader = cluster.leader().await;
    let lost = Instant::now();
    cluster.network.isolate(leader);
    let next = || async {
        let others = cluster.members.iter().filter(|(number, _)| **number != leader);
        let mut known = others.map(|(_, store)| *store.leader().borrow());
        known.all(|known| known.is_some_and(|known| known != leader))
    };
    cluster.until("a new leader", next).await;
    assert!(lost.elapsed() > fast_options().election, "{:?}", lost.elapsed());
    cluster.shutdown().await;
}

/// The follower that also had the entry is not consulted; only the leader's own disk counts.
#[tokio::test(start_paused = true)]
async fn acknowledged_write_is_on_the_leaders_own_disk() {
    for seed in 0..40 {
        let mut cluster = Cluster::simulated(3, seed, fast_options()).await;
        let leader = cluster.leader().await;
        let others = cluster.members.keys().copied().filter(|number| *number != leader);
        let [near, far] = others.collect::<Vec<_>>()[..] else { panic!("there are three") };
        cluster.network.isolate(far);
        cluster.members[&leader].commit(set_writer(0, 1)).await.expect("commits");
        cluster.crash(leader);
        cluster.network.heal();
        for other in [leader, far] {
            cluster.network.cut(near, other);
            cluster.network.cut(other, near);
        }
        cluster.start(leader).await;
        let store = cluster.members[&far].clone();
        cluster.until("a quorum of two", || async { store.catch_up().await }).await;
        assert!(store.snapshot().get("writer/0").is_some(), "seed {seed}: it is lost");
        cluster.network.heal();
        cluster.shutdown().await;
    }
}
