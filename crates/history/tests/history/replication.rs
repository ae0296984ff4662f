//! Copying from the store to a database, including after either is restored to an older state.

use novacron_history::backfill;
use novacron_model::monitoring::history::{Filter, Stream};
use novacron_model::{Level, Seconds, Time};
use novacron_store::Store;

use crate::state::{DAY, actors, append_entries, copy, embedded, store_with_entries, verify};

#[tokio::test]
async fn copy_resumes_after_the_last_entry() {
    let (dir, store) = (tempfile::tempdir().unwrap(), store_with_entries("ana", 1500).await);
    let database = embedded(&dir).await;
    assert_eq!(copy(&store.snapshot(), &database).await, 1500);
    assert_eq!(copy(&store.snapshot(), &database).await, 0);
    append_entries(&store, "ana", 3, 10_000).await;
    assert_eq!(copy(&store.snapshot(), &database).await, 3);
    // A source that is behind neither adds nor removes entries.
    assert_eq!(copy(&store_with_entries("ana", 700).await.snapshot(), &database).await, 0);
    let result = verify(&database).await;
    assert_eq!((result.entries, result.faults), (1503, Vec::new()));
}

#[tokio::test]
async fn entries_dropped_before_the_copy_are_reported_missing() {
    let (dir, store) = (tempfile::tempdir().unwrap(), store_with_entries("ana", 5).await);
    let database = embedded(&dir).await;
    copy(&store.snapshot(), &database).await;
    append_entries(&store, "ana", 10, 4).await;
    assert_eq!(copy(&store.snapshot(), &database).await, 4);
    let faults = verify(&database).await.faults;
    assert_eq!(faults.len(), 1);
    assert_eq!(faults[0].to_string(), "entries 6 to 11 are missing");
}

/// A retention limit that keeps everything.
const ALL: Time = Time(i64::MIN);

#[tokio::test]
async fn backfill_fills_gaps_from_another_history() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (whole, late) = (embedded(&dirs[0]).await, embedded(&dirs[1]).await);
    let store = store_with_entries("ana", 3000).await;
    copy(&store.snapshot(), &whole).await;
    // The node joins after the first entries were dropped, and is then down for a while.
    append_entries(&store, "ana", 10, 50).await;
    copy(&store.snapshot(), &late).await;
    copy(&store.snapshot(), &whole).await;
    append_entries(&store, "ana", 40, 50).await;
    copy(&store.snapshot(), &whole).await;
    append_entries(&store, "ana", 40, 50).await;
    for database in [&late, &whole] {
        copy(&store.snapshot(), database).await;
    }
    assert_eq!(verify(&late).await.faults.len(), 1);
    let unrelated = embedded(&dirs[2]).await;
    copy(&store_with_entries("eve", 4000).await.snapshot(), &unrelated).await;
    assert_eq!(
        backfill(&unrelated, &late, Stream::Audit, ALL).await,
        Ok(0),
        "its history has diverged"
    );
    let future = Time(i64::MAX);
    assert_eq!(
        backfill(&whole, &late, Stream::Audit, future).await,
        Ok(0),
        "it would be deleted again"
    );
    assert_eq!(backfill(&whole, &late, Stream::Audit, ALL).await, Ok(2990));
    let result = verify(&late).await;
    assert_eq!((result.first, result.entries, result.faults), (Some(1), 3090, Vec::new()));
    assert_eq!(backfill(&whole, &late, Stream::Audit, ALL).await, Ok(0));
}

#[tokio::test]
async fn diverged_entries_are_marked_as_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let (database, store) = (embedded(&dir).await, store_with_entries("ana", 20).await);
    copy(&store.snapshot(), &database).await;
    // The same first twelve entries, then others.
    let restored = store_with_entries("ana", 12).await;
    assert_eq!(copy(&restored.snapshot(), &database).await, 0, "the divergence is not visible yet");
    append_entries(&restored, "ben", 3, 10_000).await;
    assert_eq!(copy(&restored.snapshot(), &database).await, 3);
    let now = actors(&database).await;
    assert_eq!((now.len(), &*now[11], &*now[12]), (15, "ana", "ben"));
    assert_eq!(verify(&database).await.faults, []);
    // A different cluster, which has dropped its first entries.
    let other = store_with_entries("eve", 30).await;
    append_entries(&other, "eve", 1, 25).await;
    assert_eq!(copy(&other.snapshot(), &database).await, 25);
    assert!(actors(&database).await.iter().all(|actor| actor == "eve"));
    assert_eq!(verify(&database).await.faults, []);
}

#[tokio::test]
async fn entries_are_searched_by_filter() {
    let (dir, store) = (tempfile::tempdir().unwrap(), store_with_entries("ana", 50).await);
    append_entries(&store, "ben", 50, 10_000).await;
    let database = embedded(&dir).await;
    copy(&store.snapshot(), &database).await;
    let search = async |filter: Filter, before: u64, limit: usize| {
        let entries = database.search(Stream::Audit, &filter, before, limit).await.unwrap();
        entries.iter().map(|chained| chained.sequence).collect::<Vec<_>>()
    };
    let all = Filter::default;
    assert_eq!(search(all(), u64::MAX, 3).await, [100, 99, 98]);
    assert_eq!(search(all(), 98, 2).await, [97, 96]);
    assert_eq!(search(Filter { actor: Some("ana".into()), ..all() }, u64::MAX, 1).await, [50]);
    let web = Filter { object: Some(("vm".into(), "v7".into())), ..all() };
    assert_eq!(search(web, u64::MAX, 9).await, [7]);
    let days = Filter { since: Some(Time(10 * DAY)), until: Some(Time(12 * DAY)), ..all() };
    assert_eq!(search(days, u64::MAX, 9).await, [11, 10]);
    for nothing in [
        Filter { project: Some("other".into()), ..all() },
        Filter { action: Some("vm.stop".into()), ..all() },
        Filter { level: Some(Level::Warning), ..all() },
        Filter { actor: Some("' OR 1=1 --".into()), ..all() },
    ] {
        assert_eq!(search(nothing, u64::MAX, 9).await, [0; 0]);
    }
}

#[tokio::test]
async fn prune_keeps_the_newest_expired_entry() {
    let (dir, store) = (tempfile::tempdir().unwrap(), store_with_entries("ana", 20).await);
    let database = embedded(&dir).await;
    copy(&store.snapshot(), &database).await;
    database.prune(Time(15 * DAY)).await.unwrap();
    let result = database.verify(Stream::Audit, Vec::new(), Time(15 * DAY)).await.unwrap();
    assert_eq!((result.first, result.entries, result.faults), (Some(14), 7, Vec::new()));
    database.prune(Time(999 * DAY)).await.unwrap();
    assert_eq!(verify(&database).await.entries, 1);
    append_entries(&store, "ana", 2, 10_000).await;
    assert_eq!(copy(&store.snapshot(), &database).await, 2, "copying resumes after pruning");
}

#[tokio::test]
async fn a_clock_that_jumps_ahead_does_not_expire_the_log() {
    // One entry a day, for 20 days.
    let (dir, store) = (tempfile::tempdir().unwrap(), store_with_entries("ana", 20).await);
    let database = embedded(&dir).await;
    copy(&store.snapshot(), &database).await;
    let days = |count: u64| Seconds(count * 86_400);

    database.prune_expired(days(30), Time(999 * DAY)).await.unwrap();
    assert_eq!(verify(&database).await.entries, 20);

    database.prune_expired(days(5), Time(999 * DAY)).await.unwrap();
    let result = database.verify(Stream::Audit, Vec::new(), Time(15 * DAY)).await.unwrap();
    assert_eq!((result.first, result.faults), (Some(14), Vec::new()));
}
