//! Mirroring to a real PostgreSQL server that is sometimes unavailable.

use std::time::Duration;

use novacron_history::{Database, HistorySync, MirrorStatus, mirror};
use novacron_lab::Postgres;
use novacron_model::{Seconds, Time};
use tokio::sync::mpsc;

use crate::state::{actors, embedded, live, lived, verify};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_catches_up_with_whatever_happens_to_its_server() {
    let (folder, store, server) =
        (tempfile::tempdir().unwrap(), lived("ana", 40).await, Postgres::start().unwrap());
    let keeper = HistorySync::new(embedded(&folder).await, store.clone(), || Time(7), Seconds(0));
    let (keeping, mirroring, url) = (keeper.clone(), keeper.clone(), server.url());
    let (told, mut standing) = mpsc::unbounded_channel();
    let keeping = tokio::spawn(async move { keeping.run().await });
    let mirroring = tokio::spawn(async move {
        mirror(&mirroring, &url, move |standing| told.send(standing).unwrap()).await;
    });
    reaches(&server, 40).await;
    server.dump().unwrap();

    server.kill().unwrap();
    live(&store, "ana", 30, 10_000).await;
    assert!(matches!(standing.recv().await, Some(MirrorStatus::Fails(_))));
    server.run().unwrap();
    assert_eq!(standing.recv().await, Some(MirrorStatus::Recovered));
    reaches(&server, 70).await;

    server.restore().unwrap();
    live(&store, "ana", 1, 10_000).await;
    reaches(&server, 71).await;

    let database = Database::url(&server.url()).await.unwrap();
    assert_eq!(verify(&database).await.faults, []);
    assert_eq!(actors(&database).await, vec!["ana"; 71]);
    mirroring.abort();
    store.close();
    keeping.await.unwrap();
}

/// Waits until the server has this many entries.
async fn reaches(server: &Postgres, count: u64) {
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
