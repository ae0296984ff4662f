//! The hash chain detects rows that were changed directly in the database file.

use novacron_model::Time;
use novacron_model::monitoring::history::Stream;
use novacron_store::Store;

use crate::state::{copy, embedded, file, run, store_with_entries, verify};

/// The verification result after running a statement on the file of an intact history.
async fn faults_after(sql: &str) -> Vec<String> {
    let (dir, store) = (tempfile::tempdir().unwrap(), store_with_entries("ana", 9).await);
    let database = embedded(&dir).await;
    copy(&store.snapshot(), &database).await;
    assert_eq!(verify(&database).await.faults, []);
    run(&file(&dir), sql).await;
    let result = database.verify(Stream::Audit, Vec::new(), Time(0)).await.unwrap();
    result.faults.iter().map(ToString::to_string).collect()
}

#[tokio::test]
async fn a_removed_row_is_found() {
    assert_eq!(
        faults_after("DELETE FROM entries WHERE sequence = 4").await,
        ["entry 4 is missing"]
    );
    assert_eq!(
        faults_after("DELETE FROM entries WHERE sequence < 4").await,
        ["entries 1 to 3 are missing"]
    );
}

#[tokio::test]
async fn an_altered_row_is_found() {
    let changed_actor =
        "UPDATE entries SET entry = replace(entry, 'ana', 'eve') WHERE sequence = 4";
    assert_eq!(faults_after(changed_actor).await, ["entry 4 was altered"]);
    let oldest = "UPDATE entries SET entry = replace(entry, 'ana', 'eve') WHERE sequence = 1";
    assert_eq!(faults_after(oldest).await, ["entry 1 was altered"]);
    let hidden = "UPDATE entries SET actor = 'eve' WHERE sequence = 4";
    assert_eq!(faults_after(hidden).await, ["entry 4 was altered"]);
    let corrupted = "UPDATE entries SET entry = 'nothing', hash = 'none' WHERE sequence = 4";
    assert_eq!(faults_after(corrupted).await, ["entry 4 was altered"]);
}

#[tokio::test]
async fn swapped_rows_are_found() {
    let swapped = "UPDATE entries SET sequence = -4 WHERE sequence = 4; \
        UPDATE entries SET sequence = 4 WHERE sequence = 5; \
        UPDATE entries SET sequence = 5 WHERE sequence = -4;";
    assert_eq!(faults_after(swapped).await, ["entries 3 to 6 do not follow each other"]);
}
