//! The proxy process: an event loop on each of its threads, and a thread for the control socket.
//!
//! Connections have no timers of their own. A periodic sweep enforces their timeouts and transfer
//! rates, so a request only updates a few counters.

mod accept;
mod backend;
mod connection;
pub(crate) mod datagram;
mod health;
mod http;
mod limits;
mod proxy_protocol;
mod settings;
mod statistics;
mod stream;
mod target;
mod target_state;
mod target_stream;
mod target_tls;
mod threads;
mod tunnel;
mod udp;

use std::cell::{Cell, OnceCell, RefCell};
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{Notify, mpsc};
use tokio::time::{Interval, MissedTickBehavior};

use crate::control::{self, Request, Response};
use crate::status::{Counters, LogQuery, Status};
use connection::Connections;
use limits::{Limiter, Sources, Violation};
use settings::Settings;
use statistics::{AccessLog, Record, Statistics};
use threads::{Message, Thread};

/// The interval of the sweep, in milliseconds.
const TICK: u64 = 250;
/// How long a process runs without a configuration, or after its directory was removed.
const ORPHAN_TIMEOUT: u64 = 30_000;

/// The state of all threads.
struct Shared {
    started: Instant,
    sources: Arc<Sources>,
    log: AccessLog,
    /// Notified when a target may have become available.
    targets_changed: Notify,
    /// Returns the calling thread's free memory to the operating system.
    trim: fn(),
}

/// The state of one thread.
struct Server {
    shared: Arc<Shared>,
    is_main: bool,
    /// The other threads, if this is the main one. The first configuration sets their number.
    threads: OnceCell<Vec<Thread>>,
    settings: RefCell<Rc<Settings>>,
    connections: Connections,
    limiter: Limiter,
    statistics: Statistics,
    pipes: tunnel::Pipes,
    sweeps: Cell<u64>,
    next_eviction: Cell<u64>,
    /// The process accepts no more connections, and exits when the last one ends.
    retired: Cell<bool>,
    /// When the process exits regardless of its connections, by [`Server::now`].
    exit_at: Cell<Option<u64>>,
}

type Command = (Request, Vec<OwnedFd>, std::sync::mpsc::Sender<(Response, Vec<OwnedFd>)>);

/// Runs a proxy on this thread until it has retired. `trim` returns free memory to the operating
/// system.
pub fn serve(control: UnixListener, trim: fn()) -> io::Result<()> {
    let (sender, commands) = mpsc::channel(1);
    std::thread::Builder::new().name("control".to_owned()).spawn(move || {
        for stream in control.incoming() {
            if stream.and_then(|stream| relay_command(&stream, &sender)).is_err() {
                // The process may be out of descriptors. The daemon sends its request again.
                std::thread::sleep(Duration::from_millis(10));
            }
            if sender.is_closed() {
                return;
            }
        }
    })?;

    let shared = Shared {
        started: Instant::now(),
        sources: Arc::default(),
        log: AccessLog::default(),
        targets_changed: Notify::new(),
        trim,
    };
    run_event_loop(Rc::new(Server::new(Arc::new(shared))).run(commands))
}

fn run_event_loop(main: impl Future<Output = ()>) -> io::Result<()> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build_local(tokio::runtime::LocalOptions::default())?;
    runtime.block_on(main);
    Ok(())
}

fn ticks() -> Interval {
    let mut ticks = tokio::time::interval(Duration::from_millis(TICK));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

fn relay_command(stream: &UnixStream, commands: &mpsc::Sender<Command>) -> io::Result<()> {
    let (request, descriptors) = control::receive(stream)?;

    let (sender, responses) = std::sync::mpsc::channel();
    commands
        .blocking_send((request, descriptors, sender))
        .map_err(|_| io::ErrorKind::BrokenPipe)?;
    let (response, descriptors) = responses.recv().map_err(io::Error::other)?;

    control::send(stream, &response, &descriptors.iter().map(AsFd::as_fd).collect::<Vec<_>>())
}

impl Server {
    fn new(shared: Arc<Shared>) -> Self {
        Self {
            is_main: true,
            threads: OnceCell::new(),
            settings: RefCell::default(),
            connections: Connections::default(),
            limiter: Limiter::new(shared.sources.clone()),
            statistics: Statistics::default(),
            pipes: tunnel::Pipes::default(),
            sweeps: Cell::new(0),
            next_eviction: Cell::new(0),
            retired: Cell::new(false),
            exit_at: Cell::new(Some(ORPHAN_TIMEOUT)),
            shared,
        }
    }

    /// `count` includes this thread. Only the first call that succeeds has an effect.
    fn start_threads(&self, count: u32) -> io::Result<()> {
        if self.threads.get().is_none() {
            let threads = (1..count).map(|_| Thread::start(self.shared.clone()));
            let threads = threads.collect::<io::Result<_>>()?;
            self.threads.get_or_init(|| threads);
        }
        Ok(())
    }

    fn threads(&self) -> &[Thread] {
        self.threads.get().map_or(&[], Vec::as_slice)
    }

    /// On the main thread, those of the whole process.
    fn open_connections(&self) -> usize {
        self.connections.count()
            + self.threads().iter().map(Thread::open_connections).sum::<usize>()
    }

    /// Milliseconds since the process started.
    fn now(&self) -> u64 {
        self.millis_at(Instant::now())
    }

    fn millis_at(&self, instant: Instant) -> u64 {
        u64::try_from(instant.duration_since(self.shared.started).as_millis()).unwrap_or(u64::MAX)
    }

    fn settings(&self) -> Rc<Settings> {
        self.settings.borrow().clone()
    }

    /// Counts and logs a rejection outside of a parsed request. `status` is 0 without a response.
    fn record_rejection(&self, client: IpAddr, violation: Violation, status: u16) {
        self.statistics.count_rejection(violation);
        if self.settings.borrow().access_log {
            self.shared.log.append(Record::rejection(client, violation, status), self.now());
        }
    }

    async fn run(self: Rc<Self>, mut commands: mpsc::Receiver<Command>) {
        let mut ticks = ticks();
        while self.exit_at.get().is_none_or(|time| self.now() < time)
            && !(self.retired.get() && self.open_connections() == 0)
            && !self.threads().iter().any(Thread::has_exited)
        {
            tokio::select! {
                Some((request, descriptors, response)) = commands.recv() => {
                    let result = self.execute(request, descriptors).await;
                    // The control thread waits for it.
                    let _ = response.send(result);
                }
                _ = ticks.tick() => self.sweep().await,
            }
        }
    }

    /// Runs at every tick; all but the connections are swept once a second.
    async fn sweep(&self) {
        self.connections.sweep(self);

        self.sweeps.update(|count| count + 1);
        if !self.sweeps.get().is_multiple_of(1000 / TICK) {
            return;
        }

        let now = self.now();
        for backend in &self.settings().backends {
            backend.targets().iter().for_each(|target| target.pool().sweep(now));
        }

        if self.is_main {
            self.limiter.sweep(now);
            self.retire_if_orphaned().await;
        }
        (self.shared.trim)();
    }

    async fn retire_if_orphaned(&self) {
        let is_orphan = std::fs::metadata(".").is_ok_and(|directory| directory.nlink() == 0);
        if is_orphan && self.exit_at.get().is_none() {
            self.retire(Some(ORPHAN_TIMEOUT)).await;
        }
    }

    /// Handles a request from the control socket. Returns the response and its descriptors.
    async fn execute(
        self: &Rc<Self>,
        request: Request,
        descriptors: Vec<OwnedFd>,
    ) -> (Response, Vec<OwnedFd>) {
        let response = match request {
            Request::Configure { config, bans } => {
                match settings::configure(self, *config, descriptors, bans).await {
                    Ok(()) => Response::Done,
                    Err(reason) => Response::Refused(reason),
                }
            }
            Request::Status(log) => Response::Status(Box::new(self.status(log).await)),
            Request::Sockets => {
                let settings = self.settings();
                let sockets = settings
                    .listeners
                    .iter()
                    .filter_map(|listener| Some((listener.id, listener.socket()?)));
                let (ids, descriptors) = sockets.unzip();
                return (Response::Sockets(ids), descriptors);
            }
            Request::Retire { timeout } => {
                self.retire(timeout.map(|seconds| seconds.saturating_mul(1000))).await;
                Response::Done
            }
        };
        (response, Vec::new())
    }

    async fn retire(&self, timeout: Option<u64>) {
        self.retired.set(true);
        if let Some(timeout) = timeout {
            self.exit_at.set(Some(self.now().saturating_add(timeout)));
        }

        for listener in &self.settings().listeners {
            listener.close().await;
        }
        for thread in self.threads() {
            thread.call(Message::Retire).await;
        }
    }

    async fn status(&self, log: LogQuery) -> Status {
        let mut counters = Counters::default();
        for thread in self.threads() {
            counters.merge(thread.call(Message::Counters).await);
        }
        counters.merge(self.statistics.counters());

        let settings = self.settings();
        let now = self.now();
        let targets = settings.backends.iter().flat_map(|backend| backend.targets().to_vec());
        Status {
            pid: std::process::id(),
            open_connections: self.open_connections() as u64,
            counters,
            targets: targets.map(|target| target.status(now)).collect(),
            bans: self.limiter.bans(),
            log: self.shared.log.read(log),
        }
    }
}
