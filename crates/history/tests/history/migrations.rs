//! Schema migrations apply and revert exactly once, and atomically.

use novacron_history::Database;
use novacron_lab::Postgres;
use novacron_store::Store;
use sqlx::any::AnyPoolOptions;

use crate::state::{copy, embedded, file, run, store_with_entries, verify};

/// The checks common to both engines. `again` reopens the same database.
async fn check_up_and_down(database: &Database, again: &Database) {
    assert_eq!(database.schema().await.unwrap().version, 0);
    let (one, other) = tokio::join!(database.migrate_up(), again.migrate_up());
    one.and(other).unwrap();
    let schema = database.schema().await.unwrap();
    assert_eq!(schema.version, schema.wanted);
    assert!(schema.steps.iter().all(|step| step.applied));
    assert_eq!(copy(&store_with_entries("ana", 3).await.snapshot(), database).await, 3);
    database.migrate_down(1).await.unwrap();
    assert_eq!(database.schema().await.unwrap().version, 1);
    assert_eq!(verify(database).await.entries, 3, "only the view was dropped");
    database.migrate_down(0).await.unwrap();
    assert_eq!(database.schema().await.unwrap().version, 0);
    database.migrate_up().await.unwrap();
    assert_eq!(verify(database).await.entries, 0);
}

#[tokio::test]
async fn sqlite_migrates_up_and_down() {
    let dir = tempfile::tempdir().unwrap();
    let open = async || Database::file(&dir.path().join("a")).await.unwrap();
    check_up_and_down(&open().await, &open().await).await;
}

#[tokio::test]
async fn postgres_migrates_up_and_down() {
    let server = Postgres::start().unwrap();
    let open = async || Database::url(&server.url()).await.unwrap();
    check_up_and_down(&open().await, &open().await).await;
}

#[tokio::test]
async fn a_newer_schema_is_refused_and_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let database = embedded(&dir).await;
    let newer = "INSERT INTO _sqlx_migrations VALUES (99, 'later', '2030-01-01', TRUE, x'00', 1)";
    run(&file(&dir), newer).await;
    let refused = database.migrate_up().await.unwrap_err();
    assert!(
        refused.message.contains("has version 99, but this binary supports only 2"),
        "{refused}"
    );
    assert!(refused.hint.unwrap().contains("db revert --to 2"));
    assert_eq!(database.schema().await.unwrap().version, 99);
}

/// Captures the files as a crash just before the commit would leave them.
#[tokio::test]
async fn interrupted_migration_is_rolled_back() {
    let (before, after) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let database = Database::file(&before.path().join("a")).await.unwrap();
    let url = format!("sqlite://{}", before.path().join("a").display());
    let crashing = AnyPoolOptions::new().connect(&url).await.unwrap();
    let mut txn = crashing.begin_with("BEGIN IMMEDIATE").await.unwrap();
    // With a small cache, much of the transaction reaches the disk before the commit.
    let script = include_str!("../../migrations/sqlite/1_entries.up.sql");
    sqlx::raw_sql("PRAGMA cache_size = 1").execute(&mut *txn).await.unwrap();
    sqlx::raw_sql(script).execute(&mut *txn).await.unwrap();
    for file in std::fs::read_dir(before.path()).unwrap().flatten() {
        std::fs::copy(file.path(), after.path().join(file.file_name())).unwrap();
    }
    drop((txn, database));
    let database = Database::file(&after.path().join("a")).await.unwrap();
    assert_eq!(database.schema().await.unwrap().version, 0);
    database.migrate_up().await.unwrap();
    assert_eq!(copy(&store_with_entries("ana", 3).await.snapshot(), &database).await, 3);
}
