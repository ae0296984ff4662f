//! How long writes are unavailable after the leader is killed.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::api;
use super::cluster::Cluster;
use super::grpc::Connection;

const TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between new writes, regardless of earlier ones.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// Milliseconds from `kill -9` to the first write that a survivor acknowledges.
pub fn measure(cluster: &mut Cluster) -> Result<f64> {
    let leader = cluster.leader()?;
    let mut survivors = cluster.clients.clone();
    survivors.remove(leader);
    let connect = |address: SocketAddr| Connection::open(address, api::PUT, WRITE_INTERVAL);
    let connections: Vec<_> = survivors.into_iter().map(connect).collect::<Result<_>>()?;
    let done = AtomicBool::new(false);
    let started = Instant::now();
    cluster.kill(leader)?;
    let first = std::thread::scope(|scope| {
        let writers =
            connections.into_iter().map(|connection| scope.spawn(|| write(connection, &done)));
        let writers: Vec<_> = writers.collect();
        writers.into_iter().filter_map(|writer| writer.join().ok()?.ok()?).min()
    });
    let took = first.context("no write was acknowledged after the loss of the leader")? - started;
    cluster.restart(leader)?;
    Ok(took.as_secs_f64() * 1e3)
}

/// Returns when a write was acknowledged; `None` if another connection succeeded first.
fn write(mut connection: Connection, done: &AtomicBool) -> Result<Option<Instant>> {
    let started = Instant::now();
    while !done.load(Ordering::Relaxed) && started.elapsed() < TIMEOUT {
        connection.call(&api::put("bench/after", "1"));
        let responses = connection.responses()?;
        if responses.iter().any(|response| response.message.is_some()) {
            done.store(true, Ordering::Relaxed);
            return Ok(Some(Instant::now()));
        }
    }
    Ok(None)
}
