//! Regression tests for bugs that users found in other replicated stores, mainly etcd. Each has its
//! own test here, in addition to the simulations that combine all faults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use novacron_model::Time;
use novacron_raft::{Backup, NoPeers, Options, RaftStore, backup};
use novacron_raft_sim::{Cluster, Rng, SimDisk, quick};
use novacron_store::{
    Change, CommitError, Compacted, Precondition, Revision, Selection, Store, Watch,
};
use tokio::time::sleep;

use crate::ledger::{Ledger, raise};

/// All members repeatedly lose power at the same moment while writers are active.
async fn live_through_power_cuts(members: u64, seed: u64) {
    let mut chance = Rng::new(seed);
    let mut cluster = Cluster::simulated(members, seed, quick()).await;
    let mut ledger = Ledger::new(3);
    for cut in 0..4 {
        let through = cluster.any().clone();
        let power = async {
            sleep(Duration::from_millis(20 + chance.below(400))).await;
            (1..=members).for_each(|member| cluster.crash(member));
        };
        join(ledger.write(&through, 1_000_000), power).await;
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
        live_through_power_cuts(1, seed).await;
    }
}

/// When members write in parallel, the leader may be the last to persist an entry.
#[tokio::test(start_paused = true)]
async fn a_write_that_was_acknowledged_outlives_a_power_cut_of_all_members() {
    for seed in 0..20 {
        live_through_power_cuts(3, seed).await;
    }
}

fn writers() -> Selection {
    Selection::Prefix("writer/".to_owned())
}

async fn next(watch: &mut Watch) -> Result<Vec<Revision>, Compacted> {
    let told = tokio::time::timeout(Duration::from_mins(1), watch.next()).await;
    let changes = told.expect("in time").expect("the store is open")?;
    Ok(changes.iter().map(Change::revision).collect())
}

/// The bug: a member that caught up from a snapshot sent old events to its watchers again.
#[tokio::test(start_paused = true)]
async fn a_watch_does_not_go_back_when_its_member_is_brought_up_by_a_snapshot() {
    let options = Options { snapshot_entries: 20, ..quick() };
    let cluster = Cluster::simulated(3, 1, options).await;
    let leader = cluster.members[&cluster.leader().await].clone();
    let away = cluster.follower().await;
    leader.commit(raise(0, 1)).await.expect("commits");
    let mut watch = cluster.members[&away].watch(writers(), 0);
    assert_eq!(next(&mut watch).await, Ok(vec![1]));
    cluster.board.isolate(away);
    for n in 2..150 {
        leader.commit(raise(0, n)).await.expect("commits");
    }
    cluster.board.heal();
    let Err(Compacted { oldest }) = next(&mut watch).await else { panic!("no snapshot came") };
    assert!(oldest > 1, "{oldest}");
    cluster.shutdown().await;
}

/// The bug: a client that resumed on a lagging member received events it had already seen.
#[tokio::test(start_paused = true)]
async fn a_watch_that_goes_on_at_a_member_that_is_behind_hears_only_what_is_new() {
    let cluster = Cluster::simulated(3, 1, quick()).await;
    let leader = cluster.members[&cluster.leader().await].clone();
    let behind = cluster.follower().await;
    cluster.level().await;
    cluster.board.isolate(behind);
    for n in 1..=5 {
        leader.commit(raise(0, n)).await.expect("commits");
    }
    let mut elsewhere = leader.watch(writers(), 0);
    assert_eq!(next(&mut elsewhere).await, Ok(vec![1, 2, 3, 4, 5]));
    let behind = &cluster.members[&behind];
    assert_eq!(behind.snapshot().revision(), 0);
    let mut watch = behind.watch(writers(), elsewhere.seen());
    cluster.board.heal();
    cluster.leader().await;
    cluster.level().await;
    leader.commit(raise(0, 6)).await.expect("commits");
    assert_eq!(next(&mut watch).await, Ok(vec![6]));
    cluster.shutdown().await;
}

/// The bug: a store restored from a backup reused revisions, so clients treated their stale data as
/// current.
#[tokio::test(start_paused = true)]
async fn nobody_takes_what_a_restored_store_has_lost_for_the_present() {
    let dir = tempfile::tempdir().expect("makes a directory");
    let disk = Arc::new(SimDisk::simulated(1));
    let store = RaftStore::open_on(disk, quick(), Arc::new(NoPeers)).await.expect("opens");
    store.commit(raise(0, 1)).await.expect("commits");
    let mut bytes = Vec::new();
    let mut keep = |piece: &[u8]| {
        bytes.extend_from_slice(piece);
        Ok(())
    };
    backup::write(&store.snapshot(), "n1", Time(0), BTreeMap::new(), &mut keep)
        .expect("is written");
    let lost = store.commit(raise(0, 2)).await.expect("commits");
    store.shutdown().await;

    let (file, folder) = (dir.path().join("backup"), dir.path().join("store"));
    std::fs::write(&file, bytes).expect("writes");
    Backup::read(&file).expect("reads").restore(&folder, &quick()).expect("restores");
    let restored = RaftStore::open(&folder, quick()).await.expect("opens");
    assert!(restored.catch_up().await && restored.snapshot().revision() > lost);
    let mut watch = restored.watch(writers(), lost);
    assert!(next(&mut watch).await.is_err(), "whoever has seen the lost time must look anew");
    let known = Precondition::At("writer/0".into(), lost);
    let refused = restored.commit(raise(0, 3).require(known)).await;
    assert!(matches!(refused, Err(CommitError::Precondition { .. })), "{refused:?}");
    restored.shutdown().await;
}
