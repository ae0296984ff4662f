//! The hash chain detects rows that were changed directly in the database file.

use novacron_model::Time;
use novacron_model::monitoring::history::Stream;
use novacron_store::Store;

use crate::state::{copy, embedded, file, lived, run, verify};

/// The verification result after running a statement on the file of an intact history.
async fn after(sql: &str) -> Vec<String> {
    let (folder, store) = (tempfile::tempdir().unwrap(), lived("ana", 9).await);
    let database = embedded(&folder).await;
    copy(&store.snapshot(), &database).await;
    assert_eq!(verify(&database).await.faults, []);
    run(&file(&folder), sql).await;
    let seen = database.verify(Stream::Audit, Vec::new(), Time(0)).await.unwrap();
    seen.faults.iter().map(ToString::to_string).collect()
}

#[tokio::test]
async fn a_removed_row_is_found() {
    assert_eq!(after("DELETE FROM entries WHERE sequence = 4").await, ["entry 4 is missing"]);
    assert_eq!(
        after("DELETE FROM entries WHERE sequence < 4").await,
        ["entries 1 to 3 are missing"]
    );
}

#[tokio::test]
async fn an_altered_row_is_found() {
    let innocent = "UPDATE entries SET entry = replace(entry, 'ana', 'eve') WHERE sequence = 4";
    assert_eq!(after(innocent).await, ["entry 4 was altered"]);
    let oldest = "UPDATE entries SET entry = replace(entry, 'ana', 'eve') WHERE sequence = 1";
    assert_eq!(after(oldest).await, ["entry 1 was altered"]);
    let hidden = "UPDATE entries SET actor = 'eve' WHERE sequence = 4";
    assert_eq!(after(hidden).await, ["entry 4 was altered"]);
    let spoilt = "UPDATE entries SET entry = 'nothing', hash = 'none' WHERE sequence = 4";
    assert_eq!(after(spoilt).await, ["entry 4 was altered"]);
}

#[tokio::test]
async fn rows_that_changed_places_are_found() {
    let swapped = "UPDATE entries SET sequence = -4 WHERE sequence = 4; \
        UPDATE entries SET sequence = 4 WHERE sequence = 5; \
        UPDATE entries SET sequence = 5 WHERE sequence = -4;";
    assert_eq!(after(swapped).await, ["entries 3 to 6 do not follow each other"]);
}
