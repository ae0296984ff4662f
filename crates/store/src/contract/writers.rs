//! Contract tests for concurrent writers.

use std::collections::BTreeSet;

use futures::future::join_all;

use super::{Fixture, commit, put, value_of};
use crate::{CommitError, CounterAdd, Precondition, Txn};

const WRITERS: u64 = 16;
const WRITES_PER_WRITER: u64 = 25;

pub async fn concurrent_writes_are_all_applied(fixture: &impl Fixture) {
    let writers = (0..WRITERS).map(|writer| {
        let store = fixture.store();
        tokio::spawn(async move {
            let mut revisions = Vec::new();
            for n in 0..WRITES_PER_WRITER {
                let txn = put(&format!("vm/{writer}-{n}"), n, &[("writer", &writer.to_string())]);
                revisions.push(commit(&*store, txn).await);
                assert!(store.snapshot().get(&format!("vm/{writer}-{n}")).is_some());
            }
            assert!(revisions.is_sorted());
            revisions
        })
    });

    let revisions =
        join_all(writers).await.into_iter().flat_map(|joined| joined.expect("no panic"));
    let revisions: BTreeSet<_> = revisions.collect();
    assert_eq!(
        revisions.len() as u64,
        WRITERS * WRITES_PER_WRITER,
        "two transactions have one revision"
    );

    let state = fixture.store().snapshot();
    assert_eq!(state.scan("vm/", "").count() as u64, WRITERS * WRITES_PER_WRITER);
    assert_eq!(state.indexed("writer", "3", "").len() as u64, WRITES_PER_WRITER);
}

pub async fn concurrent_writers_never_exceed_a_limit(fixture: &impl Fixture) {
    let writers = (0..WRITERS).map(|writer| {
        let store = fixture.store();
        tokio::spawn(async move {
            let mut taken: i64 = 0;
            for n in 0..WRITES_PER_WRITER {
                let add =
                    CounterAdd { name: "cpu".to_owned(), delta: 3, min: None, max: Some(100) };
                let txn = put(&format!("vm/{writer}-{n}"), n, &[]).count(add);
                match store.commit(txn).await {
                    Ok(_) => taken += 3,
                    Err(CommitError::Limit { .. }) => {}
                    Err(other) => panic!("{other}"),
                }
            }
            taken
        })
    });

    let taken: i64 =
        join_all(writers).await.into_iter().map(|joined| joined.expect("no panic")).sum();
    let state = fixture.store().snapshot();
    assert_eq!(taken, 99);
    assert_eq!(state.counter("cpu"), 99);
    assert_eq!(state.scan("vm/", "").count(), 33);
}

pub async fn compare_and_set_lets_one_writer_win(fixture: &impl Fixture) {
    let store = fixture.store();
    commit(&*store, put("vm/a", 0, &[])).await;

    let writers = (0..WRITERS).map(|_| {
        let store = fixture.store();
        tokio::spawn(async move {
            let mut won = 0;
            while won < WRITES_PER_WRITER {
                let state = store.snapshot();
                let revision = state.get("vm/a").expect("exists").revision;
                let value = value_of(&state, "vm/a").expect("exists");

                let unchanged = Precondition::At("vm/a".into(), revision);
                match store.commit(put("vm/a", value + 1, &[]).require(unchanged)).await {
                    Ok(_) => won += 1,
                    Err(CommitError::Precondition { .. }) => {}
                    Err(other) => panic!("{other}"),
                }
            }
        })
    });
    for writer in join_all(writers).await {
        writer.expect("no panic");
    }

    // If two writers had won at one revision, an increment would be missing.
    assert_eq!(value_of(&store.snapshot(), "vm/a"), Some(WRITERS * WRITES_PER_WRITER));
    commit(&*store, Txn::new().delete("vm/a")).await;
}
