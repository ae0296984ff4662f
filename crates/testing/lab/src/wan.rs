//! A slow link between two sites on one machine: TCP relays on loopback that delay, count and cut.
//!
//! The relay acknowledges at once, so the delay affects requests and responses, but not TCP's window.

use std::io::{Read, Result, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak, mpsc};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

const CHUNK_BYTES: usize = 64 << 10;
/// With the chunk size, this bounds the data in flight to 8 MiB in each direction.
const CHUNKS_IN_FLIGHT: usize = 128;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Its relays end when it is dropped.
pub struct Wan(Arc<Link>);

struct Link {
    one_way_delay: Duration,
    is_cut: AtomicBool,
    /// Counts the cuts, each of which ends the connections that exist.
    cuts: AtomicU64,
    bytes: AtomicU64,
}

impl Wan {
    pub fn new(round_trip: Duration) -> Self {
        Self(Arc::new(Link {
            one_way_delay: round_trip / 2,
            is_cut: AtomicBool::new(false),
            cuts: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        }))
    }

    /// Returns an address that leads to `target` across the link.
    pub fn route_to(&self, target: SocketAddr) -> Result<SocketAddr> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;

        let link = Arc::downgrade(&self.0);
        spawn(move || {
            while let Some(is_cut) = link.upgrade().map(|link| link.is_cut.load(Ordering::SeqCst)) {
                match listener.accept() {
                    // A target that is down just closes the connection.
                    Ok((client, _)) if !is_cut => drop(connect(&link, client, target)),
                    Ok(_) => {}
                    Err(_) => sleep(POLL_INTERVAL),
                }
            }
        });
        Ok(address)
    }

    /// Drops the data in flight, and closes all connections until [`Self::heal`].
    pub fn cut(&self) {
        self.0.is_cut.store(true, Ordering::SeqCst);
        self.0.cuts.fetch_add(1, Ordering::SeqCst);
    }

    pub fn heal(&self) {
        self.0.is_cut.store(false, Ordering::SeqCst);
    }

    /// The bytes that have crossed the link in both directions.
    pub fn bytes(&self) -> u64 {
        self.0.bytes.load(Ordering::SeqCst)
    }
}

fn connect(link: &Weak<Link>, client: TcpStream, target: SocketAddr) -> Result<()> {
    let server = TcpStream::connect(target)?;
    for socket in [&client, &server] {
        socket.set_nodelay(true)?;
    }
    relay(link.clone(), client.try_clone()?, server.try_clone()?);
    relay(link.clone(), server, client);
    Ok(())
}

/// Copies one direction of a connection.
fn relay(link: Weak<Link>, mut from: TcpStream, mut to: TcpStream) {
    let (queue, in_flight) = mpsc::sync_channel::<(Instant, Vec<u8>)>(CHUNKS_IN_FLIGHT);
    spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if queue.send((Instant::now(), buffer[..length].to_vec())).is_err() {
                return;
            }
        }
    });

    let cuts_at_start = link.upgrade().map(|link| link.cuts.load(Ordering::SeqCst));
    spawn(move || {
        let current = || {
            link.upgrade().filter(|link| Some(link.cuts.load(Ordering::SeqCst)) == cuts_at_start)
        };
        while let Some(open) = current() {
            let (read_at, chunk) = match in_flight.recv_timeout(POLL_INTERVAL) {
                Ok(next) => next,
                Err(mpsc::RecvTimeoutError::Timeout) => continue,
                Err(mpsc::RecvTimeoutError::Disconnected) => break,
            };

            sleep(open.one_way_delay.saturating_sub(read_at.elapsed()));
            if current().is_none() || to.write_all(&chunk).is_err() {
                break;
            }
            open.bytes.fetch_add(chunk.len() as u64, Ordering::SeqCst);
        }
        // The other end may have closed it already.
        drop(to.shutdown(Shutdown::Both));
    });
}
