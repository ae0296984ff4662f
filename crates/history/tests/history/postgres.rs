//! Mirroring to a real PostgreSQL server that is sometimes unavailable.

use std::time::Duration;

use novacron_history::{Database, HistorySync, MirrorStatus, mirror};
use novacron_lab::Postgres;
use novacron_model::{Seconds, Time};
use tokio::sync::mpsc;

use crate::state::{actors, append_entries, embedded, store_with_entries, verify};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mirror_catches_up_after_a_crash_or_restore() {
    let (dir, store, server) = (
        tempfile::tempdir().unwrap(),
        store_with_entries("ana", 40).await,
        Postgres::start().unwrap(),
    );
    let sync = HistorySync::new(embedded(&dir).await, store.clone(), || Time(7), Seconds(0));
    let (sync_task, mirroring, url) = (sync.clone(), sync.clone(), server.url());
    let (sender, mut statuses) = mpsc::unbounded_channel();
    let sync_task = tokio::spawn(async move { sync_task.run().await });
    let mirroring = tokio::spawn(async move {
        mirror(&mirroring, &url, move |status| sender.send(status).unwrap()).await;
    });
    wait_for_entries(&server, 40).await;
    server.dump().unwrap();

    server.kill().unwrap();
    append_entries(&store, "ana", 30, 10_000).await;
    assert!(matches!(statuses.recv().await, Some(MirrorStatus::Failing(_))));
    server.run().unwrap();
    assert_eq!(statuses.recv().await, Some(MirrorStatus::Recovered));
    wait_for_entries(&server, 70).await;

    server.restore().unwrap();
    append_entries(&store, "ana", 1, 10_000).await;
    wait_for_entries(&server, 71).await;

    let database = Database::url(&server.url()).await.unwrap();
    assert_eq!(verify(&database).await.faults, []);
    assert_eq!(actors(&database).await, vec!["ana"; 71]);
    mirroring.abort();
    store.close();
    sync_task.await.unwrap();
}

/// Waits until the server has this many entries.
async fn wait_for_entries(server: &Postgres, count: u64) {
    loop {
        if let Ok(database) = Database::url(&server.url()).await {
            let newest = database.newest(novacron_model::monitoring::history::Stream::Audit).await;
            database.close().await;
            if newest.is_ok_and(|newest| newest.is_some_and(|newest| newest.sequence == count)) {
                return;
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
