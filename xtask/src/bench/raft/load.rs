//! The load: so many clients, each with one call under way at any time, for a while.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::api;
use super::grpc::Connection;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of a value; it is JSON, as all that members store.
const VALUE: usize = 256;
/// How many keys each writer has.
const KEYS: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    Write,
    /// Linearizable.
    Read,
}

/// What clients saw.
pub struct Seen {
    pub calls_per_second: f64,
    /// Milliseconds of each call.
    pub times: Vec<f64>,
}

/// Lets clients work on one connection, and waits for their last answers.
pub fn run(to: SocketAddr, work: Work, clients: usize, lasts: Duration) -> Result<Seen> {
    let method = if work == Work::Write { api::PUT } else { api::RANGE };
    let mut connection = Connection::open(to, method, TIMEOUT)?;
    let mut under_way = HashMap::new();
    let mut idle: Vec<usize> = (0..clients).collect();
    let mut times = Vec::new();
    let began = Instant::now();
    let mut now = began;
    while now - began < lasts || !under_way.is_empty() {
        while now - began < lasts
            && let Some(client) = idle.pop()
        {
            let message = message(work, client, times.len());
            if !connection.has_room(&message) {
                idle.push(client);
                break;
            }
            under_way.insert(connection.call(&message), (client, now));
        }
        let answers = connection.answers()?;
        now = Instant::now();
        ensure!(now - began < lasts + TIMEOUT, "calls are not answered");
        for answer in answers {
            ensure!(answer.message.is_some(), "a call was refused");
            if let Some((client, asked)) = under_way.remove(&answer.call) {
                times.push((now - asked).as_secs_f64() * 1e3);
                idle.push(client);
            }
        }
    }
    #[expect(clippy::cast_precision_loss, reason = "millions of calls")]
    let calls_per_second = times.len() as f64 / (now - began).as_secs_f64();
    Ok(Seen { calls_per_second, times })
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
