//! Client connections, and the sweep that closes those that are idle or too slow.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;

use tokio::task::AbortHandle;

use super::accept::Listener;
use super::http::sign_in::BoundConnections;
use super::limits::{Permit, Violation};
use super::{Server, TICK};
use crate::config::Protection;

/// Ticks without a request after which an HTTP/1 connection releases its buffers.
const PARK_AFTER: u32 = 2;
/// The requests that a client may cancel at once, and per tick.
const CANCEL_BURST: u16 = 200;
const CANCELS_PER_TICK: u16 = 25;

/// What a connection is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The first bytes.
    New,
    /// The rest of a handshake or of a request's headers.
    Headers,
    /// Responses, or the next request.
    Http,
    /// Traffic in either direction.
    Tunnel,
    /// The next datagram.
    Udp,
}

pub(super) struct Connection {
    pub server: Rc<Server>,
    pub listener: Rc<Listener>,
    pub client: Cell<SocketAddr>,
    /// Absent until a trusted proxy has named the client.
    pub permit: RefCell<Option<Permit>>,
    /// Used only during a request or a blocked write, when the socket is open.
    descriptor: RawFd,
    phase: Cell<Phase>,
    /// Ticks since the phase began or the last activity.
    quiet: Cell<u32>,
    /// Open requests.
    pub requests: Cell<u32>,
    /// The bytes that have arrived since the last request began.
    pub bytes_since_request: Cell<u32>,
    pub transfer: Transfer,
    pub bound: BoundConnections,
    cancelled: Cell<u16>,
    /// Woken when the connection should release its buffers or shut down.
    pub waker: RefCell<Option<Waker>>,
    task: RefCell<Option<AbortHandle>>,
    /// The position in [`Connections::open`].
    index: Cell<usize>,
}

/// Measures how fast a client sends bodies and reads responses while the proxy waits for it.
#[derive(Default)]
pub(super) struct Transfer {
    /// Request bodies that wait for the client.
    pub waiting_bodies: Cell<u16>,
    /// Response bodies that wait for the client.
    pub stalled_responses: Cell<u16>,
    pub write_blocked: Cell<bool>,
    /// Body bytes since the last tick.
    pub received: Cell<u32>,
    /// Bytes written since the last tick.
    pub sent: Cell<u32>,
    /// The bytes in the kernel's send queue at the last tick.
    queued: Cell<u32>,
    body_lag: Lag,
    read_lag: Lag,
}

/// How many milliseconds a client is behind the minimum rate; negative if it is ahead.
#[derive(Default)]
struct Lag(Cell<i32>);

impl Lag {
    /// Adds a tick in which `bytes` were moved. The client may get `lead_max` milliseconds ahead.
    fn update(&self, is_waiting: bool, bytes: u32, rate: u32, lead_max: u64) {
        let waited = if is_waiting { TICK.cast_signed() } else { 0 };
        let earned = i64::from(bytes) * 1000 / i64::from(rate);
        let lag = (i64::from(self.0.get()) + waited - earned).max(-lead_max.cast_signed());
        self.0.set(i32::try_from(lag).unwrap_or(i32::MAX));
    }

    fn millis_behind(&self) -> u64 {
        u64::try_from(self.0.get()).unwrap_or(0)
    }
}

impl Connection {
    pub fn phase(&self) -> Phase {
        self.phase.get()
    }

    /// Enters a phase, or restarts its timeout.
    pub fn enter(&self, phase: Phase) {
        self.phase.set(phase);
        self.quiet.set(0);
    }

    /// Records that a request has started to arrive. Its timeout is not restarted by more bytes.
    pub fn begin_headers(&self) {
        match self.phase.get() {
            Phase::New => self.phase.set(Phase::Headers),
            Phase::Http if self.requests.get() == 0 => self.enter(Phase::Headers),
            _ => {}
        }
    }

    fn is_idle(&self) -> bool {
        self.requests.get() == 0 && !self.transfer.write_blocked.get()
    }

    pub fn is_between_requests(&self) -> bool {
        self.phase.get() == Phase::Http && self.is_idle()
    }

    pub fn should_park(&self) -> bool {
        self.is_between_requests() && self.quiet.get() >= PARK_AFTER
    }

    /// Counts a request that the client has cancelled, and closes a connection with too many.
    pub fn count_cancellation(&self) {
        self.cancelled.set(self.cancelled.get().saturating_add(1));
        if self.cancelled.get() > CANCEL_BURST {
            self.reject(Violation::Http2Flood);
        }
    }

    /// Counts a violation against the client. `status` is that of the response, or 0 without one.
    pub fn strike(&self, violation: Violation, status: u16) {
        self.server.record_rejection(self.client.get().ip(), violation, status);
        if let Some(permit) = &*self.permit.borrow() {
            self.server.limiter.strike(
                self.client.get().ip(),
                permit,
                violation,
                self.server.now(),
            );
        }
    }

    fn reject(&self, violation: Violation) {
        if self.close() {
            self.strike(violation, 0);
        }
    }

    /// Returns `false` if it is already closing.
    fn close(&self) -> bool {
        self.task.take().inspect(AbortHandle::abort).is_some()
    }

    /// Advances the connection's timeouts by one tick. Closes it if it has expired, is too slow or
    /// is banned, and wakes it if it should release its buffers or shut down.
    fn tick(&self, limits: &Protection) {
        self.quiet.set(self.quiet.get().saturating_add(1));
        self.cancelled.set(self.cancelled.get().saturating_sub(CANCELS_PER_TICK));
        self.bound.sweep();

        let exceeds = |seconds: u64| u64::from(self.quiet.get()) * TICK > seconds * 1000;
        if self.phase.get() == Phase::Http && self.transfer.sent.get() > 0 && !self.is_idle() {
            self.quiet.set(0);
        }

        let is_expired = match self.phase.get() {
            // Browsers open connections that they may never use.
            Phase::New => exceeds(limits.header_timeout),
            Phase::Headers if exceeds(limits.header_timeout) && self.is_idle() => {
                return self.reject(Violation::SlowHeaders);
            }
            Phase::Headers | Phase::Http => {
                if let Some(violation) = self.check_transfer_rates(limits) {
                    return self.reject(violation);
                }
                (self.is_idle() && exceeds(limits.idle_timeout)) || self.is_abandoned(limits)
            }
            Phase::Tunnel => exceeds(limits.tunnel_timeout),
            Phase::Udp => exceeds(limits.idle_timeout),
        };

        if is_expired || self.permit.borrow().as_ref().is_some_and(Permit::is_banned) {
            self.close();
        } else if (self.should_park() || self.server.retired.get())
            && let Some(waker) = self.waker.take()
        {
            waker.wake();
        }
    }

    /// Whether the client has closed its side, and its response has been silent for a while. A
    /// closed socket looks like a half-closed one until the proxy writes to it.
    fn is_abandoned(&self, limits: &Protection) -> bool {
        let silence = u64::from(self.quiet.get()) * TICK;
        silence > 0
            && silence.is_multiple_of(limits.header_timeout * 1000)
            && self.requests.get() > 0
            && !self.transfer.write_blocked.get()
            && has_hung_up(self.descriptor)
    }

    fn check_transfer_rates(&self, limits: &Protection) -> Option<Violation> {
        let transfer = &self.transfer;
        let rate = limits.min_transfer_rate;
        let received = transfer.received.take();
        let sent = transfer.sent.take();
        if rate == 0 {
            return None;
        }

        let is_waiting = transfer.waiting_bodies.get() > 0;
        transfer.body_lag.update(is_waiting, received, rate, limits.idle_timeout * 1000);
        if transfer.body_lag.millis_behind() > limits.header_timeout * 1000 {
            return Some(Violation::SlowBody);
        }

        // The kernel accepts more data only in large steps, so progress is read from its queue.
        let is_blocked = transfer.write_blocked.get();
        let queued = if is_blocked { unacknowledged_bytes(self.descriptor) } else { 0 };
        let read = sent.saturating_add(transfer.queued.replace(queued)).saturating_sub(queued);
        let is_stalled = is_blocked || transfer.stalled_responses.get() > 0;
        // The kernel's buffers accept bytes that nobody reads, so a reader earns no lead.
        transfer.read_lag.update(is_stalled, read, rate, 0);
        let is_slow = transfer.read_lag.millis_behind() > limits.idle_timeout * 1000;
        is_slow.then_some(Violation::SlowRead)
    }
}

fn has_hung_up(descriptor: RawFd) -> bool {
    let mut entry = libc::pollfd { fd: descriptor, events: libc::POLLRDHUP, revents: 0 };
    // SAFETY: the call reads and writes one entry, and does not block.
    unsafe { libc::poll(&raw mut entry, 1, 0) > 0 }
}

fn unacknowledged_bytes(descriptor: RawFd) -> u32 {
    let mut bytes: libc::c_int = 0;
    // SAFETY: this request writes one integer. A failure leaves it at zero.
    unsafe { libc::ioctl(descriptor, libc::TIOCOUTQ, &raw mut bytes) };
    bytes.cast_unsigned()
}

/// The open connections and UDP sessions of one thread.
#[derive(Default)]
pub(super) struct Connections {
    open: RefCell<Vec<Rc<Connection>>>,
    /// Their number, for the main thread.
    published_count: Arc<AtomicUsize>,
}

/// Keeps a connection listed while its task runs.
pub(super) struct Registration(pub Rc<Connection>);

impl Drop for Registration {
    fn drop(&mut self) {
        // Requests that end with their connection have not been cancelled one by one.
        self.0.task.take();

        let connections = &self.0.server.connections;
        connections.published_count.fetch_sub(1, Ordering::Relaxed);
        let mut open = connections.open.borrow_mut();
        let index = self.0.index.get();
        open.swap_remove(index);
        if let Some(moved) = open.get(index) {
            moved.index.set(index);
        }
    }
}

impl Connections {
    pub fn counted_in(published_count: Arc<AtomicUsize>) -> Self {
        Self { open: RefCell::default(), published_count }
    }

    pub fn count(&self) -> usize {
        self.open.borrow().len()
    }

    /// Lists a connection, and runs `serve` until it ends or the connection is closed.
    pub fn spawn<F: Future<Output = ()> + 'static>(
        server: &Rc<Server>,
        listener: &Rc<Listener>,
        (client, permit, descriptor): (SocketAddr, Option<Permit>, RawFd),
        serve: impl FnOnce(Registration) -> F,
    ) {
        let connection = Rc::new(Connection {
            server: server.clone(),
            listener: listener.clone(),
            client: Cell::new(client),
            permit: RefCell::new(permit),
            descriptor,
            phase: Cell::new(Phase::New),
            quiet: Cell::new(0),
            requests: Cell::new(0),
            bytes_since_request: Cell::new(0),
            transfer: Transfer::default(),
            bound: BoundConnections::default(),
            cancelled: Cell::new(0),
            waker: RefCell::default(),
            task: RefCell::default(),
            index: Cell::new(server.connections.count()),
        });

        server.connections.published_count.fetch_add(1, Ordering::Relaxed);
        server.connections.open.borrow_mut().push(connection.clone());
        server.statistics.update(|counters| counters.connections += 1);

        let task = tokio::task::spawn_local(serve(Registration(connection.clone())));
        connection.task.replace(Some(task.abort_handle()));
    }

    pub fn sweep(&self, server: &Server) {
        let limits = server.settings().protection;
        self.open.borrow().iter().for_each(|connection| connection.tick(&limits));
    }

    /// Applies changed deny and allow lists.
    pub fn close_blocked(&self, server: &Server) {
        for connection in self.open.borrow().iter() {
            let client = connection.client.get().ip();
            if let Some(permit) = &*connection.permit.borrow() {
                server.limiter.refresh(client, permit);
                if server.limiter.is_blocked(client) {
                    connection.close();
                }
            }
        }
    }

    /// Closes up to `count` connections, those that have waited longest for their clients. Returns
    /// whether it has closed any.
    pub fn evict(&self, count: usize) -> bool {
        let open = self.open.borrow();
        let waited = |connection: &Connection| match connection.phase.get() {
            Phase::Tunnel => 0,
            _ if connection.is_idle() => u64::from(connection.quiet.get()) * TICK,
            _ => connection
                .transfer
                .body_lag
                .millis_behind()
                .max(connection.transfer.read_lag.millis_behind()),
        };

        // One tick may have passed at any moment.
        let mut waiting: Vec<_> =
            open.iter().filter(|connection| waited(connection) > TICK).collect();
        waiting.sort_unstable_by_key(|connection| std::cmp::Reverse(waited(connection)));
        waiting.iter().take(count).filter(|connection| connection.close()).count() > 0
    }
}
