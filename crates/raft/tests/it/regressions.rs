//! Regression tests for bugs that users found in other replicated stores, mainly etcd. Each has its
//! own test here, in addition to the simulations that combine all faults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use novacron_model::Time;
use novacron_raft::{Backup, NoPeers, Options, RaftStore, backup};
use novacron_raft_sim::{Cluster, Rng, SimDisk, fast_options};
use novacron_store::{
    Change, CommitError, Compacted, Precondition, Revision, Selection, Store, Watch,
};
use tokio::time::sleep;

use crate::ledger::{Ledger, set_writer};

/// All members repeatedly lose power at the same moment while writers are active.
async fn run_with_power_cuts(members: u64, seed: u64) {
    let mut rng = Rng::new(seed);
    let mut cluster = Cluster::simulated(members, seed, fast_options()).await;
    let mut ledger = Ledger::new(3);
    for cut in 0..4 {
        let entry_member = cluster.any().clone();
        let power = async {
            sleep(Duration::from_millis(20 + rng.below(400))).await;
            (1..=members).for_each(|member| cluster.crash(member));
        };
        join(ledger.write(&entry_member, 1_000_000), power).await;
        for member in 1..=members {
            cluster.start(member).await;
        }
        for store in cluster.members.values() {
            // The last commit is unknown until a leader is elected.
            cluster.until("a leader", || store.catch_up()).await;
            let kept = ledger.check(store);
            assert_eq!(kept, Ok(()), "{members} members, seed {seed}, cut {cut}");
        }
    }
    cluster.shutdown().await;
}

/// The bug: a single-member store acknowledged a write before it was durable.
#[tokio::test(start_paused = true)]
async fn a_write_that_one_member_has_acknowledged_outlives_a_power_cut() {
    for seed in 0..20 {
        run_with_power_cuts(1, seed).await;
    }
}

/// When members write in parallel, the leader may be the last to persist an entry.
#[tokio::test(start_paused = true)]
async fn a_write_that_was_acknowledged_outlives_a_power_cut_of_all_members() {
    for seed in 0..20 {
        run_with_power_cuts(3, seed).await;
    }
}

fn writers() -> Selection {
    Selection::Prefix("writer/".to_owned())
}

async fn next(watch: &mut Watch) -> Result<Vec<Revision>, Compacted> {
    let received = tokio::time::timeout(Duration::from_mins(1), watch.next()).await;
    let changes = received.expect("in time").expect("the store is open")?;
    Ok(changes.iter().map(Change::revision).collect())
}

/// The bug: a member that caught up from a snapshot sent old events to its watchers again.
#[tokio::test(start_paused = true)]
async fn watch_does_not_replay_events_after_a_snapshot_install() {
    let options = Options { snapshot_entries: 20, ..fast_options() };
    let cluster = Cluster::simulated(3, 1, options).await;
    let leader = cluster.members[&cluster.leader().await].clone();
    let lagging = cluster.follower().await;
    leader.commit(set_writer(0, 1)).await.expect("commits");
    let mut watch = cluster.members[&lagging].watch(writers(), 0);
    assert_eq!(next(&mut watch).await, Ok(vec![1]));
    cluster.network.isolate(lagging);
    for n in 2..150 {
        leader.commit(set_writer(0, n)).await.expect("commits");
    }
    cluster.network.heal();
    let Err(Compacted { oldest }) = next(&mut watch).await else { panic!("no snapshot came") };
    assert!(oldest > 1, "{oldest}");
    cluster.shutdown().await;
}

/// The bug: a client that resumed on a lagging member received events it had already seen.
#[tokio::test(start_paused = true)]
async fn watch_resumed_on_a_lagging_member_gets_only_new_events() {
    let cluster = Cluster::simulated(3, 1, fast_options()).await;
    let leader = cluster.members[&cluster.leader().await].clone();
    let behind = cluster.follower().await;
    cluster.wait_converged().await;
    cluster.network.isolate(behind);
    for n in 1..=5 {
        leader.commit(set_writer(0, n)).await.expect("commits");
    }
    let mut elsewhere = leader.watch(writers(), 0);
    assert_eq!(next(&mut elsewhere).await, Ok(vec![1, 2, 3, 4, 5]));
    let behind = &cluster.members[&behind];
    assert_eq!(behind.snapshot().revision(), 0);
    let mut watch = behind.watch(writers(), elsewhere.seen());
    cluster.network.heal();
    cluster.leader().await;
    cluster.wait_converged().await;
    leader.commit(set_writer(0, 6)).await.expect("commits");
    assert_eq!(next(&mut watch).await, Ok(vec![6]));
    cluster.shutdown().await;
}

/// The bug: a store restored from a backup reused revisions, so clients treated their stale data as
/// current.
#[tokio::test(start_paused = true)]
async fn restored_store_does_not_reuse_revisions() {
    let dir = tempfile::tempdir().expect("makes a directory");
    let disk = Arc::new(SimDisk::simulated(1));
    let store = RaftStore::open_on(disk, fast_options(), Arc::new(NoPeers)).await.expect("opens");
    store.commit(set_writer(0, 1)).await.expect("commits");
    let mut bytes = Vec::new();
    let mut keep = |piece: &[u8]| {
        bytes.extend_from_slice(piece);
        Ok(())
    };
    backup::write(&store.snapshot(), "n1", "one", Time(0), BTreeMap::new(), &mut keep)
        .expect("is written");
    let lost = store.commit(set_writer(0, 2)).await.expect("commits");
    store.shutdown().await;

    let (file, folder) = (dir.path().join("backup"), dir.path().join("store"));
    std::fs::write(&file, bytes).expect("writes");
    Backup::read(&file).expect("reads").restore(&folder, &fast_options()).expect("restores");
    let restored = RaftStore::open(&folder, fast_options()).await.expect("opens");
    assert!(restored.catch_up().await && restored.snapshot().revision() > lost);
    let mut watch = restored.watch(writers(), lost);
    assert!(next(&mut watch).await.is_err(), "a watch from a lost revision must fail");
    let known = Precondition::At("writer/0".into(), lost);
    let refused = restored.commit(set_writer(0, 3).require(known)).await;
    assert!(matches!(refused, Err(CommitError::Precondition { .. })), "{refused:?}");
    restored.shutdown().await;
}
