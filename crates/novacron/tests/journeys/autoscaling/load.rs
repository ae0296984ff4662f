//! A client that sends requests to a load balancer at an adjustable rate.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::support::daemon::TIMEOUT;

#[derive(Default)]
struct Shared {
    /// Requests per second. Zero stops the client.
    rate: u32,
    responders: BTreeSet<String>,
    failures: Vec<String>,
}

pub struct Load {
    shared: Arc<Mutex<Shared>>,
    thread: JoinHandle<()>,
}

impl Load {
    pub fn start(port: u16, rate: u32) -> Self {
        let shared = Arc::new(Mutex::new(Shared { rate, ..Shared::default() }));
        let state = Arc::clone(&shared);
        Self { shared, thread: std::thread::spawn(move || send(port, &state)) }
    }

    pub fn set_rate(&self, rate: u32) {
        self.shared.lock().unwrap().rate = rate;
    }

    /// The number of guests that have responded since the last call.
    pub fn take_responders(&self) -> usize {
        std::mem::take(&mut self.shared.lock().unwrap().responders).len()
    }

    /// Returns the failed requests.
    pub fn stop(self) -> Vec<String> {
        self.set_rate(0);
        self.thread.join().unwrap();
        std::mem::take(&mut self.shared.lock().unwrap().failures)
    }
}

/// Each request has its own thread, so that a slow guest does not lower the rate.
fn send(port: u16, shared: &Mutex<Shared>) {
    let mut next = Instant::now();
    std::thread::scope(|scope| {
        loop {
            let rate = shared.lock().unwrap().rate;
            if rate == 0 {
                return;
            }
            scope.spawn(|| match get(port) {
                Ok(body) => drop(shared.lock().unwrap().responders.insert(body)),
                Err(error) => shared.lock().unwrap().failures.push(error.to_string()),
            });
            next += Duration::from_secs(1) / rate;
            std::thread::sleep(next.saturating_duration_since(Instant::now()));
        }
    });
}

fn get(port: u16) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.1 200") && body.contains("micro guest") => {
            Ok(body.to_owned())
        }
        _ => Err(std::io::Error::other(response)),
    }
}
