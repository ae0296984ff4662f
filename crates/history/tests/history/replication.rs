//! Copying from the store to a database, including after either is restored to an older state.

use novacron_history::backfill;
use novacron_model::monitoring::history::{Filter, Stream};
use novacron_model::{Level, Time};
use novacron_store::Store;

use crate::state::{DAY, actors, copy, embedded, live, lived, verify};

#[tokio::test]
async fn copying_goes_on_where_it_ended() {
    let (folder, store) = (tempfile::tempdir().unwrap(), lived("ana", 1500).await);
    let database = embedded(&folder).await;
    assert_eq!(copy(&store.snapshot(), &database).await, 1500);
    assert_eq!(copy(&store.snapshot(), &database).await, 0);
    live(&store, "ana", 3, 10_000).await;
    assert_eq!(copy(&store.snapshot(), &database).await, 3);
    // A source that is behind neither adds nor removes entries.
    assert_eq!(copy(&lived("ana", 700).await.snapshot(), &database).await, 0);
    let seen = verify(&database).await;
    assert_eq!((seen.entries, seen.faults), (1503, Vec::new()));
}

#[tokio::test]
async fn what_was_dropped_before_it_came_here_is_missed() {
    let (folder, store) = (tempfile::tempdir().unwrap(), lived("ana", 5).await);
    let database = embedded(&folder).await;
    copy(&store.snapshot(), &database).await;
    live(&store, "ana", 10, 4).await;
    assert_eq!(copy(&store.snapshot(), &database).await, 4);
    let faults = verify(&database).await.faults;
    assert_eq!(faults.len(), 1);
    assert_eq!(faults[0].to_string(), "entries 6 to 11 are missing");
}

/// A retention limit that keeps everything.
const ALL: Time = Time(i64::MIN);

#[tokio::test]
async fn another_history_has_what_is_missing() {
    let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (whole, late) = (embedded(&folders[0]).await, embedded(&folders[1]).await);
    let store = lived("ana", 3000).await;
    copy(&store.snapshot(), &whole).await;
    // The node joins after the first entries were dropped, and is then down for a while.
    live(&store, "ana", 10, 50).await;
    copy(&store.snapshot(), &late).await;
    copy(&store.snapshot(), &whole).await;
    live(&store, "ana", 40, 50).await;
    copy(&store.snapshot(), &whole).await;
    live(&store, "ana", 40, 50).await;
    for database in [&late, &whole] {
        copy(&store.snapshot(), database).await;
    }
    assert_eq!(verify(&late).await.faults.len(), 1);
    let stranger = embedded(&folders[2]).await;
    copy(&lived("eve", 4000).await.snapshot(), &stranger).await;
    assert_eq!(backfill(&stranger, &late, Stream::Audit, ALL).await, Ok(0), "it has another past");
    let young = Time(i64::MAX);
    assert_eq!(
        backfill(&whole, &late, Stream::Audit, young).await,
        Ok(0),
        "it would be deleted again"
    );
    assert_eq!(backfill(&whole, &late, Stream::Audit, ALL).await, Ok(2990));
    let seen = verify(&late).await;
    assert_eq!((seen.first, seen.entries, seen.faults), (Some(1), 3090, Vec::new()));
    assert_eq!(backfill(&whole, &late, Stream::Audit, ALL).await, Ok(0));
}

#[tokio::test]
async fn a_state_that_went_back_has_its_former_future_put_aside() {
    let folder = tempfile::tempdir().unwrap();
    let (database, store) = (embedded(&folder).await, lived("ana", 20).await);
    copy(&store.snapshot(), &database).await;
    // The same first twelve entries, then others.
    let restored = lived("ana", 12).await;
    assert_eq!(copy(&restored.snapshot(), &database).await, 0, "nobody knows yet");
    live(&restored, "ben", 3, 10_000).await;
    assert_eq!(copy(&restored.snapshot(), &database).await, 3);
    let now = actors(&database).await;
    assert_eq!((now.len(), &*now[11], &*now[12]), (15, "ana", "ben"));
    assert_eq!(verify(&database).await.faults, []);
    // A different cluster, which has dropped its first entries.
    let other = lived("eve", 30).await;
    live(&other, "eve", 1, 25).await;
    assert_eq!(copy(&other.snapshot(), &database).await, 25);
    assert!(actors(&database).await.iter().all(|actor| actor == "eve"));
    assert_eq!(verify(&database).await.faults, []);
}

#[tokio::test]
async fn entries_are_found_by_what_is_known_of_them() {
    let (folder, store) = (tempfile::tempdir().unwrap(), lived("ana", 50).await);
    live(&store, "ben", 50, 10_000).await;
    let database = embedded(&folder).await;
    copy(&store.snapshot(), &database).await;
    let found = async |filter: Filter, before: u64, limit: usize| {
        let lines = database.found(Stream::Audit, &filter, before, limit).await.unwrap();
        lines.iter().map(|line| line.sequence).collect::<Vec<_>>()
    };
    let all = Filter::default;
    assert_eq!(found(all(), u64::MAX, 3).await, [100, 99, 98]);
    assert_eq!(found(all(), 98, 2).await, [97, 96]);
    assert_eq!(found(Filter { actor: Some("ana".into()), ..all() }, u64::MAX, 1).await, [50]);
    let web = Filter { object: Some(("vm".into(), "v7".into())), ..all() };
    assert_eq!(found(web, u64::MAX, 9).await, [7]);
    let days = Filter { since: Some(Time(10 * DAY)), until: Some(Time(12 * DAY)), ..all() };
    assert_eq!(found(days, u64::MAX, 9).await, [11, 10]);
    for nothing in [
        Filter { project: Some("other".into()), ..all() },
        Filter { action: Some("vm.stop".into()), ..all() },
        Filter { level: Some(Level::Warning), ..all() },
        Filter { actor: Some("' OR 1=1 --".into()), ..all() },
    ] {
        assert_eq!(found(nothing, u64::MAX, 9).await, [0; 0]);
    }
}

#[tokio::test]
async fn what_is_too_old_goes_but_for_the_newest() {
    let (folder, store) = (tempfile::tempdir().unwrap(), lived("ana", 20).await);
    let database = embedded(&folder).await;
    copy(&store.snapshot(), &database).await;
    database.prune(Time(15 * DAY)).await.unwrap();
    let seen = database.verify(Stream::Audit, Vec::new(), Time(15 * DAY)).await.unwrap();
    assert_eq!((seen.first, seen.entries, seen.faults), (Some(14), 7, Vec::new()));
    database.prune(Time(999 * DAY)).await.unwrap();
    assert_eq!(verify(&database).await.entries, 1);
    live(&store, "ana", 2, 10_000).await;
    assert_eq!(copy(&store.snapshot(), &database).await, 2, "it knows where to go on");
}
