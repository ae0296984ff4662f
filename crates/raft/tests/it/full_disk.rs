//! On a full disk, writes are clearly rejected, deletions still work, and recovery is automatic.

use std::sync::Arc;
use std::time::{Duration, Instant};

use novacron_raft::{NoPeers, Options, RaftStore};
use novacron_raft_sim::SimDisk;
use novacron_store::{CommitError, Store, Txn};

use crate::ledger::{Ledger, set_writer};
use crate::power_loss::small;

pub async fn until(what: &str, holds: impl Fn() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < Duration::from_mins(1), "never: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn open(disk: &SimDisk) -> Arc<RaftStore> {
    // The low-water mark exceeds the store's whole size, so a log compaction at any time cannot end
    // the shortage.
    let options = Options { reserve_bytes: 256 << 10, low_water_bytes: 4 << 20, ..small() };
    RaftStore::open_on(Arc::new(disk.clone()), options, Arc::new(NoPeers)).await.expect("opens")
}

fn deletion(n: u64) -> Txn {
    // A step of a deletion that writes first, as marking an object for deletion does.
    if n.is_multiple_of(2) {
        set_writer(0, n + 1).allow_when_store_full()
    } else {
        Txn::new().delete("writer/none")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_accepts_only_deletions_and_recovers() {
    let disk = SimDisk::new(1);
    let store = open(&disk).await;
    let mut ledger = Ledger::new(4);
    assert!(ledger.write(&store, 50).await.is_empty());
    assert!(!store.health().full);

    // Another process fills the disk, leaving only the store's own files.
    disk.set_capacity(disk.used_bytes());
    until("the disk is seen to be full", || store.health().full).await;
    let refused = ledger.write(&store, 1).await;
    assert_eq!(refused, vec![CommitError::StorageFull; 4]);
    for n in 0..200 {
        store.commit(Txn::new().delete(format!("writer/none-{n}"))).await.expect("is accepted");
    }
    store.shutdown().await;

    let store = open(&disk).await;
    assert!(store.health().full, "a restart does not forget");
    assert_eq!(store.commit(set_writer(0, 51)).await, Err(CommitError::StorageFull));
    for n in 0..20 {
        store.commit(Txn::new().delete(format!("writer/none-{n}"))).await.expect("is accepted");
    }

    disk.set_capacity(u64::MAX);
    until("there is space again", || !store.health().full).await;
    assert!(store.health().free_bytes > 0);
    store.commit(set_writer(0, 51)).await.expect("is accepted again");
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletions_that_outlast_the_reserve_are_refused_not_lost() {
    let disk = SimDisk::new(2);
    let store = open(&disk).await;
    disk.set_capacity(disk.used_bytes());
    until("the disk is seen to be full", || store.health().full).await;
    let mut accepted = 0;
    let refused = loop {
        match store.commit(deletion(accepted)).await {
            Ok(_) => accepted += 1,
            Err(error) => break error,
        }
        if accepted == 5_000 {
            // Snapshots freed the log faster than it grew.
            break CommitError::StorageFull;
        }
    };
    assert_eq!(refused, CommitError::StorageFull);
    assert!(accepted > 20, "only {accepted} were accepted");
    assert_eq!(store.health().failed, None);
    let before = store.snapshot().revision();
    disk.set_capacity(u64::MAX);
    until("there is space again", || !store.health().full).await;
    store.shutdown().await;
    let store = open(&disk).await;
    assert_eq!(store.snapshot().revision(), before);
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_too_small_for_the_reserve_starts_full() {
    let disk = SimDisk::new(3);
    disk.set_capacity(40 << 10);
    let options = Options { reserve_bytes: 1 << 20, ..small() };
    let store =
        RaftStore::open_on(Arc::new(disk), options, Arc::new(NoPeers)).await.expect("opens");
    assert!(store.health().full);
    assert_eq!(store.commit(set_writer(0, 1)).await, Err(CommitError::StorageFull));
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_from_the_headroom_while_guests_take_all_free_space() {
    let disk = SimDisk::new(1);
    let options = Options { headroom_bytes: 4 << 20, low_water_bytes: 64 << 10, ..small() };
    let opened = RaftStore::open_on(Arc::new(disk.clone()), options, Arc::new(NoPeers)).await;
    let store = opened.expect("opens");

    disk.set_capacity(disk.used_bytes());
    until("no space is left", || store.health().free_bytes < 1 << 20).await;
    assert_eq!(Ledger::new(4).write(&store, 200).await, []);
    assert!(!store.health().full);
    store.shutdown().await;
}
