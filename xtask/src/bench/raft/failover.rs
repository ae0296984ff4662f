//! How long nobody can write after the leader was killed.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::api;
use super::cluster::Cluster;
use super::grpc::Connection;

const TIMEOUT: Duration = Duration::from_secs(30);
/// How often a further write is tried, whatever became of those before.
const TRY_EVERY: Duration = Duration::from_millis(10);

/// Milliseconds from `kill -9` to the first write that a survivor acknowledges.
pub fn measure(cluster: &mut Cluster) -> Result<f64> {
    let leader = cluster.leader()?;
    let mut survivors = cluster.clients.clone();
    survivors.remove(leader);
    let connect = |at: SocketAddr| Connection::open(at, api::PUT, TRY_EVERY);
    let connections: Vec<_> = survivors.into_iter().map(connect).collect::<Result<_>>()?;
    let done = AtomicBool::new(false);
    let began = Instant::now();
    cluster.kill(leader)?;
    let first = std::thread::scope(|scope| {
        let writers =
            connections.into_iter().map(|connection| scope.spawn(|| write(connection, &done)));
        let writers: Vec<_> = writers.collect();
        writers.into_iter().filter_map(|writer| writer.join().ok()?.ok()?).min()
    });
    let took = first.context("no write was acknowledged after the loss of the leader")? - began;
    cluster.start_again(leader)?;
    Ok(took.as_secs_f64() * 1e3)
}

/// When a write was acknowledged here; `None`: it was elsewhere first.
fn write(mut connection: Connection, done: &AtomicBool) -> Result<Option<Instant>> {
    let began = Instant::now();
    while !done.load(Ordering::Relaxed) && began.elapsed() < TIMEOUT {
        connection.call(&api::put("bench/after", "1"));
        let answers = connection.answers()?;
        if answers.iter().any(|answer| answer.message.is_some()) {
            done.store(true, Ordering::Relaxed);
            return Ok(Some(Instant::now()));
        }
    }
    Ok(None)
}
