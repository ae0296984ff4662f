//! After a permanent loss of quorum, one member continues from its own store, and the others follow
//! it if they return.

use std::collections::BTreeSet;

use novacron_raft::{OpenError, RaftStore, Survivor};
use novacron_raft_sim::{Cluster, quick};
use novacron_store::{Put, Store, Txn};
use serde_json::value::to_raw_value;

async fn write(store: &RaftStore, key: &str) {
    let value = to_raw_value(&key).expect("is JSON");
    let put = Put { key: key.to_owned().into(), value, index: Vec::new() };
    store.commit(Txn { puts: vec![put], ..Txn::new() }).await.expect("commits");
}

fn keys(store: &RaftStore) -> Vec<String> {
    store.snapshot().scan("", "").map(|record| record.key.as_str().to_owned()).collect()
}

#[tokio::test]
async fn the_survivors_state_wins_over_what_the_lost_ones_did_since() {
    let mut cluster = Cluster::of(3, quick()).await;
    write(cluster.any(), "before").await;
    let before = cluster.level().await;
    cluster.board.isolate(3);
    cluster.stop(3).await;
    for n in 0..30 {
        write(&cluster.members[&1], &format!("lost-{n:02}")).await;
    }
    cluster.stop(1).await;
    cluster.stop(2).await;
    cluster.board.heal();

    assert_eq!(cluster.recover(3), BTreeSet::from([1, 2, 3]), "they voted");
    cluster.start(3).await;
    write(&cluster.members[&3], "after").await;
    assert_eq!(keys(&cluster.members[&3]), ["after", "before"]);
    let revision = cluster.members[&3].snapshot().revision();
    assert!(revision > before + 1_000_000, "no watch of before goes on");

    // They could form a majority of their own, but must follow the recovered member.
    cluster.start(1).await;
    cluster.start(2).await;
    cluster.want(&[1, 2, 3]).await;
    cluster.level().await;
    for store in cluster.members.values() {
        assert_eq!(keys(store), ["after", "before"], "member {}", store.number());
    }
    cluster.stop(3).await;
    write(cluster.any(), "later").await;
    cluster.start(3).await;
    cluster.level().await;
    assert_eq!(keys(&cluster.members[&3]), ["after", "before", "later"]);
    cluster.shutdown().await;
}

#[test]
fn where_there_is_no_store_none_is_made() {
    let dir = tempfile::tempdir().expect("makes");
    assert!(matches!(Survivor::read(dir.path()), Err(OpenError::Missing { .. })));
    assert!(!dir.path().join("meta").exists());
}
