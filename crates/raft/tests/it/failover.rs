//! Leader failover, in simulated time.

use novacron_raft_sim::{Cluster, quick};
use novacron_store::Store;
use tokio::time::Instant;

use crate::ledger::raise;

#[tokio::test(start_paused = true)]
async fn nobody_waits_for_timers_when_the_leader_has_ended() {
    for seed in 0..20 {
        let mut cluster = Cluster::simulated(3, seed, quick()).await;
        let leader = cluster.leader().await;
        cluster.members[&leader].commit(raise(0, 1)).await.expect("commits");
        let lost = Instant::now();
        cluster.crash(leader);
        let survivor = cluster.any().clone();
        survivor.commit(raise(1, 1)).await.expect("commits");
        assert!(lost.elapsed() < quick().election, "seed {seed}: {:?}", lost.elapsed());
        cluster.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_cut_off_is_given_its_time() {
    let cluster = Cluster::simulated(3, 1, quick()).await;
    let leader = cluster.leader().await;
    let lost = Instant::now();
    cluster.board.isolate(leader);
    let next = || async {
        let others = cluster.members.iter().filter(|(number, _)| **number != leader);
        let mut known = others.map(|(_, store)| *store.leader().borrow());
        known.all(|known| known.is_some_and(|known| known != leader))
    };
    cluster.until("another one leads", next).await;
    assert!(lost.elapsed() > quick().election, "{:?}", lost.elapsed());
    cluster.shutdown().await;
}

/// The follower that also had the entry is not consulted; only the leader's own disk counts.
#[tokio::test(start_paused = true)]
async fn what_a_leader_acknowledges_is_on_its_own_disk() {
    for seed in 0..40 {
        let mut cluster = Cluster::simulated(3, seed, quick()).await;
        let leader = cluster.leader().await;
        let others = cluster.members.keys().copied().filter(|number| *number != leader);
        let [near, far] = others.collect::<Vec<_>>()[..] else { panic!("there are three") };
        cluster.board.isolate(far);
        cluster.members[&leader].commit(raise(0, 1)).await.expect("commits");
        cluster.crash(leader);
        cluster.board.heal();
        for other in [leader, far] {
            cluster.board.cut(near, other);
            cluster.board.cut(other, near);
        }
        cluster.start(leader).await;
        let store = cluster.members[&far].clone();
        cluster.until("two of them go on", || async { store.catch_up().await }).await;
        assert!(store.snapshot().get("writer/0").is_some(), "seed {seed}: it is lost");
        cluster.board.heal();
        cluster.shutdown().await;
    }
}
