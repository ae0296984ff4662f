//! After a permanent loss of quorum, one member continues from its own store, and the others follow
//! it if they return.

use std::collections::BTreeSet;

use novacron_raft::{OpenError, RaftStore, Survivor};
use novacron_raft_sim::{Cluster, fast_options};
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
async fn recovered_state_overrides_later_writes_of_lost_members() {
    let mut cluster = Cluster::of(3, fast_options()).await;
    write(cluster.any(), "before").await;
    let before = cluster.wait_converged().await;
    cluster.network.isolate(3);
    cluster.stop(3).await;
    for n in 0..30 {
        write(&cluster.members[&1], &format!("lost-{n:02}")).await;
    }
    cluster.stop(1).await;
    cluster.stop(2).await;
    cluster.network.heal();

    assert_eq!(cluster.recover(3), BTreeSet::from([1, 2, 3]), "they voted");
    cluster.start(3).await;
    write(&cluster.members[&3], "after").await;
    assert_eq!(keys(&cluster.members[&3]), ["after", "before"]);
    let revision = cluster.members[&3].snapshot().revision();
    assert!(revision > before + 1_000_000, "old watches must not resume");

    // They could form a majority of their own, but must follow the recovered member.
    cluster.start(1).await;
    cluster.start(2).await;
    cluster.set_members(&[1, 2, 3]).await;
    cluster.wait_converged().await;
    for store in cluster.members.values() {
        assert_eq!(keys(store), ["after", "before"], "member {}", store.number());
    }
    cluster.stop(3).await;
    write(cluster.any(), "later").await;
    cluster.start(3).await;
    cluster.wait_converged().await;
    assert_eq!(keys(&cluster.members[&3]), ["after", "before", "later"]);
    cluster.shutdown().await;
}

#[test]
fn recovery_does_not_create_a_missing_store() {
    let dir = tempfile::tempdir().expect("makes");
    assert!(matches!(Survivor::read(dir.path()), Err(OpenError::Missing { .. })));
    assert!(!dir.path().join("meta").exists());
}
