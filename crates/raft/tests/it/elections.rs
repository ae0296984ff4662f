//! Elections in a cluster that has been through faults, in simulated time.

use std::time::Duration;

use novacron_raft::Options;
use novacron_raft_sim::{Cluster, fast_options};
use novacron_store::{Key, Put, Store, Txn, version};
use tokio::time::{Instant, sleep};

use crate::ledger::set_writer;

async fn cluster_with_pre_vote(voters: u64, seed: u64) -> Cluster {
    let options = Options { reserve_bytes: 512 << 10, ..fast_options() };
    let cluster = Cluster::simulated(voters, seed, options).await;
    let mut activation = Txn::new();
    activation
        .puts
        .push(Put::json(Key::new(version::ACTIVE), &version::PRE_VOTE).expect("encodes"));
    cluster.any().commit(activation).await.expect("commits");
    sleep(Duration::from_secs(3)).await;
    cluster
}

async fn wait_for_successor(cluster: &Cluster, leader: u64) {
    let has_successor = || async {
        let others = cluster.members.iter().filter(|(number, _)| **number != leader);
        let mut known = others.map(|(_, store)| *store.leader().borrow());
        known.all(|known| known.is_some_and(|known| known != leader))
    };
    cluster.until("a new leader", has_successor).await;
}

#[tokio::test(start_paused = true)]
async fn voters_that_were_cut_off_neither_depose_the_leader_nor_delay_its_successor() {
    let mut elections = Vec::new();
    for seed in 0..9 {
        let cluster = cluster_with_pre_vote(3, seed).await;
        let leader = cluster.leader().await;
        let term = cluster.members[&leader].term();

        for follower in (1..=3).filter(|number| *number != leader) {
            cluster.network.isolate(follower);
            cluster.members[&leader].commit(set_writer(0, follower)).await.unwrap();
            sleep(Duration::from_secs(6)).await;
            cluster.network.heal();
            sleep(Duration::from_secs(4)).await;
        }
        assert!(cluster.members.values().all(|store| store.term() == term), "seed {seed}");

        let lost_at = Instant::now();
        cluster.network.isolate(leader);
        wait_for_successor(&cluster, leader).await;
        elections.push(lost_at.elapsed());
        cluster.shutdown().await;
    }

    // A leader lease and one election timeout. The median leaves out split votes.
    elections.sort();
    let limit = (fast_options().election + fast_options().election_spread) * 2;
    assert!(elections[4] <= limit, "{elections:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_full_disk_hands_over() {
    for voters in [2, 3, 5] {
        let cluster = cluster_with_pre_vote(voters, voters).await;
        let leader = cluster.leader().await;
        let disk = cluster.disk(leader);
        disk.set_capacity(disk.used_bytes());
        while !cluster.members[&leader].health().full {
            // The write that finds the disk full may be refused.
            let _ = cluster.members[&leader].commit(set_writer(0, 1)).await;
        }

        wait_for_successor(&cluster, leader).await;
        let successor = &cluster.members[&cluster.leader().await];
        successor.commit(set_writer(1, 1)).await.unwrap();
        let members = successor.members().await;
        assert_eq!(Vec::from_iter(successor.full_members(&members).await), [leader]);
        cluster.shutdown().await;
    }
}
