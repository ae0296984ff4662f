//! The load generator: a fixed number of clients, each with one call in flight.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::api;
use super::grpc::Connection;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The size of a value in bytes. It is JSON, like everything in the store.
const VALUE: usize = 256;
/// How many keys each writer has.
const KEYS: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    Write,
    /// Linearizable.
    Read,
}

/// The result of one run.
pub struct Sample {
    pub calls_per_second: f64,
    /// Milliseconds of each call.
    pub times: Vec<f64>,
}

/// Runs the clients on one connection for `duration`, and waits for their last responses.
pub fn run(to: SocketAddr, work: Work, clients: usize, duration: Duration) -> Result<Sample> {
    let method = if work == Work::Write { api::PUT } else { api::RANGE };
    let mut connection = Connection::open(to, method, TIMEOUT)?;
    let mut in_flight = HashMap::new();
    let mut idle: Vec<usize> = (0..clients).collect();
    let mut times = Vec::new();
    let started = Instant::now();
    let mut now = started;
    while now - started < duration || !in_flight.is_empty() {
        while now - started < duration
            && let Some(client) = idle.pop()
        {
            let message = message(work, client, times.len());
            if !connection.has_capacity(&message) {
                idle.push(client);
                break;
            }
            in_flight.insert(connection.call(&message), (client, now));
        }
        let responses = connection.responses()?;
        now = Instant::now();
        ensure!(now - started < duration + TIMEOUT, "calls timed out");
        for response in responses {
            ensure!(response.message.is_some(), "a call was refused");
            if let Some((client, sent)) = in_flight.remove(&response.call) {
                times.push((now - sent).as_secs_f64() * 1e3);
                idle.push(client);
            }
        }
    }
    #[expect(clippy::cast_precision_loss, reason = "millions of calls")]
    let calls_per_second = times.len() as f64 / (now - started).as_secs_f64();
    Ok(Sample { calls_per_second, times })
}

fn message(work: Work, client: usize, count: usize) -> Vec<u8> {
    match work {
        Work::Write => {
            let key = format!("bench/{client}-{}", count % KEYS);
            api::put(&key, &format!("\"{count:0width$}\"", width = VALUE - 2))
        }
        Work::Read => api::range("bench/0-0"),
    }
}
