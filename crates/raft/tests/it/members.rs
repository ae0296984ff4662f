//! Commits replicate to all members across leader changes, restarts and partitions.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use novacron_raft::{Options, RaftStore};
use novacron_raft_sim::{Cluster, Rng, fast_options};
use novacron_store::contract::Fixture;
use novacron_store::{CommitError, Put, Store, Txn};

use crate::ledger::{Ledger, set_writer};

/// A follower passes the `Store` contract suite.
struct Follower {
    store: Arc<RaftStore>,
    cluster: Cluster,
}

impl Fixture for Follower {
    fn store(&self) -> Arc<dyn Store> {
        self.store.clone()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            for store in self.cluster.members.values() {
                store.shutdown().await;
            }
        })
    }
}

/// Options that keep the first leader in place, however busy the machine is.
pub fn stable_leader_options() -> Options {
    Options { election: Duration::from_mins(1), ..fast_options() }
}

async fn follower() -> Follower {
    let cluster = Cluster::of(3, stable_leader_options()).await;
    let number = cluster.follower().await;
    Follower { store: cluster.members[&number].clone(), cluster }
}

novacron_store::contract_tests!(follower);

#[tokio::test(flavor = "multi_thread")]
async fn every_member_accepts_and_replicates_transactions() {
    let cluster = Cluster::of(3, fast_options()).await;
    for (writer, store) in (0_usize..).zip(cluster.members.values()) {
        let revision = store.commit(set_writer(writer, 1)).await.expect("commits");
        let here = store.snapshot();
        assert!(here.revision() >= revision, "a writer reads its own write");
        assert!(here.get(&format!("writer/{writer}")).is_some());
    }
    assert_eq!(cluster.wait_converged().await, 3);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_loss_of_the_leader_loses_nothing() {
    let mut cluster = Cluster::of(3, fast_options()).await;
    let mut ledger = Ledger::new(4);
    let leader = cluster.leader().await;
    ledger.write(&cluster.members[&leader].clone(), 10).await;
    cluster.stop(leader).await;
    let next = cluster.leader().await;
    assert_ne!(next, leader);
    let follower = cluster.follower().await;
    // The writers' preconditions come from the follower's state.
    assert!(cluster.members[&follower].catch_up().await);
    let errors = ledger.write(&cluster.members[&follower].clone(), 10).await;
    assert!(errors.is_empty(), "{errors:?}");
    cluster.start(leader).await;
    cluster.wait_converged().await;
    for store in cluster.members.values() {
        ledger.check(store).expect("has every acknowledged write");
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitioned_leader_acknowledges_nothing() {
    let cluster = Cluster::of(3, fast_options()).await;
    let old = cluster.leader().await;
    cluster.members[&old].commit(set_writer(0, 1)).await.expect("commits");
    cluster.network.isolate(old);
    let cut_off = cluster.members[&old].commit(set_writer(0, 2)).await;
    assert!(matches!(cut_off, Err(CommitError::Unknown(_) | CommitError::NoLeader)), "{cut_off:?}");
    let rest = cluster.members.iter().find(|(number, _)| **number != old).expect("others run").1;
    rest.commit(set_writer(1, 1)).await.expect("the majority commits");
    cluster.network.heal();
    cluster.wait_converged().await;
    let state = cluster.members[&old].snapshot();
    assert!(state.get("writer/1").is_some(), "it receives the majority's commit");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deposed_leader_neither_confirms_nor_forwards_leader_commits() {
    let cluster = Cluster::of(3, fast_options()).await;
    let old = cluster.leader().await;
    let deposed = cluster.members[&old].clone();
    assert!(deposed.confirm_leading().await);
    cluster.network.isolate(old);
    assert!(!deposed.confirm_leading().await, "it cannot know");
    let rest = cluster.members.iter().find(|(number, _)| **number != old).expect("others run").1;
    rest.commit(set_writer(1, 1)).await.expect("the majority commits");
    cluster.network.heal();
    cluster.wait_converged().await;
    let received = || async { *deposed.leader().borrow() != Some(old) };
    cluster.until("it knows the new leader", received).await;
    assert!(deposed.commit_leading(set_writer(0, 1)).await.is_none());
    assert!(deposed.commit(set_writer(0, 1)).await.is_ok(), "any member may");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_is_not_resent_when_its_response_is_lost() {
    let cluster = Cluster::of(3, fast_options()).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    cluster.network.mute(follower, leader);
    let lost = cluster.members[&follower].commit(set_writer(0, 1)).await;
    assert!(matches!(lost, Err(CommitError::Unknown(_))), "{lost:?}");
    cluster.network.heal();
    assert_eq!(cluster.wait_converged().await, 1, "it was committed once");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_fail_without_a_quorum() {
    let mut cluster = Cluster::of(3, fast_options()).await;
    let follower = cluster.follower().await;
    let mut others: Vec<u64> =
        cluster.members.keys().copied().filter(|number| *number != follower).collect();
    // The leader goes last, or the other two would elect a new one.
    let leader = cluster.leader().await;
    others.sort_by_key(|number| *number == leader);
    for other in others {
        cluster.stop(other).await;
    }
    let refused = cluster.members[&follower].commit(set_writer(0, 1)).await;
    let named = matches!(refused, Err(CommitError::NoLeader | CommitError::Unknown(_)));
    assert!(named, "{refused:?}");
    assert_eq!(cluster.members[&follower].snapshot().revision(), 0);
    let seen = cluster.members[&follower].members().await;
    let there: Vec<u64> =
        seen.iter().filter(|member| member.reachable).map(|member| member.number).collect();
    assert_eq!((seen.len(), there), (3, vec![follower]), "only it is reachable");
    assert!(seen.iter().all(|member| !member.leader), "nobody leads");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_member_catches_up_from_a_snapshot() {
    let options = Options { snapshot_entries: 20, ..fast_options() };
    let mut cluster = Cluster::of(3, options).await;
    let mut ledger = Ledger::new(2);
    let lagging = cluster.follower().await;
    cluster.stop(lagging).await;
    let leader = cluster.leader().await;
    ledger.write(&cluster.members[&leader].clone(), 120).await;
    cluster.start(lagging).await;
    cluster.wait_converged().await;
    ledger.check(&cluster.members[&lagging]).expect("has every acknowledged write");
    cluster.stop(lagging).await;
    cluster.start(lagging).await;
    cluster.wait_converged().await;
    ledger.check(&cluster.members[&lagging]).expect("and from its own disk");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_that_is_gone_is_replaced() {
    let mut cluster = Cluster::of(3, fast_options()).await;
    let dead = cluster.follower().await;
    cluster.stop(dead).await;
    cluster.start(4).await;
    let wanted: Vec<u64> = cluster.members.keys().copied().collect();
    cluster.set_members(&wanted).await;
    let newest = &cluster.members[&4];
    newest.commit(set_writer(0, 1)).await.expect("commits");
    cluster.wait_converged().await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_continue_across_a_leader_change() {
    let mut cluster = Cluster::of(3, fast_options()).await;
    let leader = cluster.leader().await;
    let watcher = cluster.follower().await;
    let store = cluster.members[&watcher].clone();
    let mut watch = store.watch(novacron_store::Selection::Prefix("writer/".to_owned()), 0);
    store.commit(set_writer(0, 1)).await.expect("commits");
    cluster.stop(leader).await;
    cluster.leader().await;
    store.commit(set_writer(1, 1)).await.expect("commits");
    let mut seen = Vec::new();
    while seen.len() < 2 {
        let changes = tokio::time::timeout(Duration::from_secs(30), watch.next()).await;
        let changes = changes.expect("in time").expect("open").expect("not compacted");
        seen.extend(changes.into_iter().map(|change| format!("{change:?}")));
    }
    assert!(seen[0].contains("writer/0") && seen[1].contains("writer/1"), "{seen:?}");
    cluster.shutdown().await;
}

/// A record large enough that a snapshot is sent in several parts.
fn bulky(number: usize) -> Txn {
    let value = serde_json::value::to_raw_value(&"x".repeat(256 << 10)).expect("is JSON");
    let put = Put { key: format!("bulk/{number}").into(), value, index: Vec::new() };
    Txn { puts: vec![put], ..Txn::new() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_of_several_parts_arrives_whole() {
    let options = Options { snapshot_entries: 5, snapshot_bytes: 1 << 20, ..fast_options() };
    let mut cluster = Cluster::of(3, options).await;
    let lagging = cluster.follower().await;
    cluster.stop(lagging).await;
    let leader = cluster.members[&cluster.leader().await].clone();
    for number in 0..20 {
        leader.commit(bulky(number)).await.expect("commits");
    }
    cluster.start(lagging).await;
    cluster.wait_converged().await;
    let state = cluster.members[&lagging].snapshot();
    let whole = |number: &usize| {
        let record = state.get(&format!("bulk/{number}"));
        record.is_some_and(|record| record.value.get().len() == (256 << 10) + 2)
    };
    assert_eq!((0..20).filter(whole).count(), 20);
    cluster.shutdown().await;
}

/// Members stop, start and are partitioned while writers write through all of them.
async fn run_random_faults(seed: u64) {
    let mut rng = Rng::new(seed);
    let mut cluster = Cluster::of(3, Options { snapshot_entries: 40, ..fast_options() }).await;
    let mut ledger = Ledger::new(3);
    for _ in 0..6 {
        let victim = 1 + rng.below(3);
        let stopped = match rng.below(4) {
            0 => {
                cluster.stop(victim).await;
                true
            }
            1 => {
                cluster.network.isolate(victim);
                false
            }
            2 => {
                cluster.network.cut(victim, 1 + victim % 3);
                false
            }
            _ => {
                cluster.network.lose_one_in(4);
                false
            }
        };
        let entry_member =
            cluster.members.values().nth(usize::try_from(rng.below(2)).expect("fits"));
        let entry_member = entry_member.expect("two run").clone();
        ledger.write(&entry_member, 5).await;
        if stopped {
            cluster.start(victim).await;
        }
        cluster.network.heal();
        cluster.leader().await;
        cluster.wait_converged().await;
        for store in cluster.members.values() {
            ledger.check(store).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        }
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn random_faults_lose_no_acknowledged_write() {
    let seeds = if std::env::var_os("NOVACRON_NIGHTLY").is_some() { 40 } else { 2 };
    for seed in 0..seeds {
        run_random_faults(seed).await;
    }
}
