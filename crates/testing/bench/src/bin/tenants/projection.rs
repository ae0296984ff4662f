//! Replication of audit entries from the Raft log to SQLite, and from there to PostgreSQL.

use std::time::{Duration, Instant};

use anyhow::Result;
use futures::{StreamExt, TryStreamExt};
use novacron_agent::Clock;
use novacron_history::{Database, HistorySync, Origin, copy, mirror};
use novacron_lab::Postgres;
use novacron_model::Seconds;
use novacron_model::monitoring::audit;
use novacron_model::monitoring::history::Stream;
use novacron_raft::{Options, RaftStore};
use novacron_sim::SystemClock;
use novacron_store::{Store, Txn};
use serde_json::{Value, json};
use uuid::Uuid;

/// Rows copied per round. The lag test then commits as many again, one per millisecond.
const ROWS: u32 = 10_000;
const ROUNDS: u32 = 5;

/// For SQLite and PostgreSQL: rows per second in each round, and the lag at each poll.
pub async fn measure() -> Result<[Value; 2]> {
    let (dir, server) = (tempfile::tempdir()?, Postgres::start()?);
    let store = RaftStore::open(&dir.path().join("store"), Options::default()).await?;
    let url = server.url();
    let (own, other) =
        (Database::file(&dir.path().join("history")).await?, Database::url(&url).await?);
    tokio::try_join!(own.migrate_up(), other.migrate_up())?;
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        commit(&store, Instant::now(), Duration::ZERO).await?;
        rates[0].push(rate(&store.snapshot(), &own).await?);
        rates[1].push(rate(&own, &other).await?);
    }
    let sync = HistorySync::new(own.clone(), store.clone(), || SystemClock.now(), Seconds(0));
    let (started, pace) = (Instant::now(), Duration::from_millis(1));
    let watched = async {
        tokio::try_join!(lags(&own, started), lags(&other, started), commit(&store, started, pace))
    };
    let (near, far, ()) = tokio::select! {
        lags = watched => lags?,
        _ = futures::future::join(sync.run(), mirror(&sync, &url, drop)) => {
            anyhow::bail!("replication stopped")
        }
    };
    store.shutdown().await;
    Ok([json!({"rates": rates[0], "lags_ms": near}), json!({"rates": rates[1], "lags_ms": far})])
}

async fn commit(store: &RaftStore, started: Instant, pace: Duration) -> Result<()> {
    let one = |number| async move {
        tokio::time::sleep_until((started + pace * number).into()).await;
        let (mut txn, uid) = (Txn::new(), Uuid::now_v7());
        let entry = json!({
            "time": SystemClock.now(), "actor": format!("user-{}", number % 100), "address": "10.0.0.7",
            "node": "n1", "action": "vm.update", "result": "done", "trace": uid.simple().to_string(),
            "object": {"kind": "vm", "project": "default", "name": format!("vm-{number}"), "uid": uid},
            "changes": [{"field": "spec.cpus", "before": 2, "after": 4}],
        });
        txn.append_entry(audit::STREAM, audit::KEEP, &entry)?;
        store.commit(txn).await?;
        Ok(())
    };
    futures::stream::iter(0..ROWS).map(one).buffer_unordered(256).try_collect().await
}

async fn rate(from: &impl Origin, to: &Database) -> Result<f64> {
    let started = Instant::now();
    let rows = copy(from, to, Stream::Audit, SystemClock.now()).await?;
    Ok(f64::from(u32::try_from(rows)?) / started.elapsed().as_secs_f64())
}

/// Samples a database's replication lag in milliseconds until it has all entries.
async fn lags(database: &Database, started: Instant) -> Result<Vec<u128>> {
    let mut lags = Vec::new();
    loop {
        let newest = database.newest(Stream::Audit).await?.map_or(0, |head| head.sequence);
        let there = newest - u64::from(ROUNDS * ROWS);
        if there == u64::from(ROWS) {
            return Ok(lags);
        }
        lags.push(started.elapsed().as_millis().saturating_sub(there.into()));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
