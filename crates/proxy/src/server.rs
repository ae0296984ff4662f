//! The proxy process: one event loop that owns all state, and a thread for the control socket.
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
mod target_stream;
mod target_tls;
mod tunnel;
mod udp;

use std::cell::{Cell, RefCell};
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::{Notify, mpsc};
use tokio::time::MissedTickBehavior;

use crate::control::{self, Request, Response};
use crate::status::{LogQuery, Status};
use connection::Connections;
use limits::{Limiter, Violation};
use settings::Settings;
use statistics::{Record, Statistics};

/// The interval of the sweep, in milliseconds.
const TICK: u64 = 250;
/// How long a process runs without a configuration, or after its directory was removed.
const ORPHAN_TIMEOUT: u64 = 30_000;

/// The state of the process.
struct Server {
    started: Instant,
    settings: RefCell<Rc<Settings>>,
    connections: Connections,
    limiter: Limiter,
    statistics: Statistics,
    pipes: tunnel::Pipes,
    /// Notified when a target may have become available.
    targets_changed: Notify,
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
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build_local(tokio::runtime::LocalOptions::default())?;
    runtime.block_on(Rc::new(Server::new()).run(commands, trim));
    Ok(())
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
    fn new() -> Self {
        Self {
            started: Instant::now(),
            settings: RefCell::default(),
            connections: Connections::default(),
            limiter: Limiter::default(),
            statistics: Statistics::default(),
            pipes: tunnel::Pipes::default(),
            targets_changed: Notify::new(),
            retired: Cell::new(false),
            exit_at: Cell::new(Some(ORPHAN_TIMEOUT)),
        }
    }

    /// Milliseconds since the process started.
    fn now(&self) -> u64 {
        self.millis_at(Instant::now())
    }

    fn millis_at(&self, instant: Instant) -> u64 {
        u64::try_from(instant.duration_since(self.started).as_millis()).unwrap_or(u64::MAX)
    }

    fn settings(&self) -> Rc<Settings> {
        self.settings.borrow().clone()
    }

    /// Counts and logs a rejection outside of a parsed request. `status` is 0 without a response.
    fn record_rejection(&self, client: IpAddr, violation: Violation, status: u16) {
        self.statistics.count_rejection(violation);
        if self.settings.borrow().access_log {
            self.statistics.append(Record::rejection(client, violation, status), self.now());
        }
    }

    async fn run(self: Rc<Self>, mut commands: mpsc::Receiver<Command>, trim: fn()) {
        let mut ticks = tokio::time::interval(Duration::from_millis(TICK));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut count = 0_u64;
        while self.exit_at.get().is_none_or(|time| self.now() < time)
            && !(self.retired.get() && self.connections.count() == 0)
        {
            tokio::select! {
                Some((request, descriptors, response)) = commands.recv() => {
                    let result = self.execute(request, descriptors).await;
                    // The control thread waits for it.
                    let _ = response.send(result);
                }
                _ = ticks.tick() => {
                    count += 1;
                    self.connections.sweep(&self);
                    if count.is_multiple_of(1000 / TICK) {
                        self.sweep_each_second().await;
                        trim();
                    }
                }
            }
        }
    }

    async fn sweep_each_second(&self) {
        let (settings, now) = (self.settings(), self.now());
        self.limiter.sweep(now);
        for backend in &settings.backends {
            backend.targets().iter().for_each(|target| target.pool.sweep(now));
        }
        let is_orphan = std::fs::metadata(".").is_ok_and(|directory| directory.nlink() == 0);
        if is_orphan && self.exit_at.get().is_none() {
            self.retire(Some(ORPHAN_TIMEOUT)).await;
        }
    }

    async fn execute(
        self: &Rc<Self>,
        request: Request,
        descriptors: Vec<OwnedFd>,
    ) -> (Response, Vec<OwnedFd>) {
        let response = match request {
            Request::Configure { config, bans } => {
                match settings::apply(self, *config, descriptors, bans).await {
                    Ok(()) => Response::Done,
                    Err(reason) => Response::Refused(reason),
                }
            }
            Request::Status(log) => Response::Status(Box::new(self.status(log))),
            Request::Sockets => {
                let settings = self.settings();
                let sockets =
                    settings.listeners.iter().filter_map(|it| Some((it.id, it.socket()?)));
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
    }

    fn status(&self, log: LogQuery) -> Status {
        let (settings, now) = (self.settings(), self.now());
        let targets = settings.backends.iter().flat_map(|backend| backend.targets().to_vec());
        Status {
            pid: std::process::id(),
            open_connections: self.connections.count() as u64,
            counters: self.statistics.counters(),
            targets: targets.map(|target| target.status(now)).collect(),
            bans: self.limiter.bans(),
            log: self.statistics.log(log),
        }
    }
}
