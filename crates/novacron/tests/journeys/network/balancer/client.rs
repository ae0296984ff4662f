//! HTTP clients in a lab's namespaces.

use std::io::{Read, Result, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use novacron_lab::Lab;

/// The most time that a background client runs, even if its test hangs.
const LIFETIME: Duration = Duration::from_mins(20);
const FLOOD_CONNECTIONS: usize = 300;

/// The whole response to one request, from the calling thread's namespace.
pub fn get(address: &str, path: &str) -> Result<String> {
    let address: SocketAddr = address.parse().unwrap();
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(2))?;
    stream.set_read_timeout(Some(Duration::from_mins(1)))?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: shop.test\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response).map(|_| response)
}

/// Whether a guest has served a request for `/`.
pub fn is_served(response: &Result<String>) -> bool {
    response.as_ref().is_ok_and(|it| it.starts_with("HTTP/1.1 200") && it.contains("micro guest"))
}

/// A thread in a namespace that repeats an action until it is stopped or dropped.
pub struct Background<T> {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<T>>,
}

impl<T: Default + Send + 'static> Background<T> {
    pub fn start(
        lab: &Lab,
        node: &str,
        pause: Duration,
        action: impl Fn(&mut T) + Send + 'static,
    ) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (stopped, started) = (stop.clone(), Instant::now());
        let run = move || {
            let mut state = T::default();
            while !stopped.load(Ordering::Relaxed) && started.elapsed() < LIFETIME {
                action(&mut state);
                std::thread::sleep(pause);
            }
            state
        };
        Self { stop, thread: Some(lab.enter(node, || Ok(std::thread::spawn(run))).unwrap()) }
    }

    pub fn finish(mut self) -> T {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().unwrap()
    }
}

impl<T> Drop for Background<T> {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
pub struct Tally {
    pub served: usize,
    pub failed: Vec<Result<String>>,
}

/// Sends one request after another.
pub fn steady_client(lab: &Lab, node: &str, address: &'static str) -> Background<Tally> {
    Background::start(lab, node, Duration::from_millis(40), move |tally: &mut Tally| {
        match get(address, "/") {
            response if is_served(&response) => tally.served += 1,
            response => tally.failed.push(response),
        }
    })
}

/// Keeps a fixed number of requests open by sending their headers a byte at a time.
pub fn slow_flood(lab: &Lab, node: &str, address: &'static str) -> Background<Vec<TcpStream>> {
    Background::start(lab, node, Duration::from_millis(500), move |open: &mut Vec<TcpStream>| {
        open.retain_mut(|stream| stream.write_all(b"x").is_ok());
        let connect = || {
            let mut stream =
                TcpStream::connect_timeout(&address.parse().ok()?, Duration::from_millis(200))
                    .ok()?;
            stream.write_all(b"GET / HTTP/1.1\r\nx: ").ok().map(|()| stream)
        };
        let missing = FLOOD_CONNECTIONS - open.len();
        open.extend(std::iter::from_fn(connect).take(missing));
    })
}
