//! One live QEMU process: its QMP connection, its exit, and cached guest agent information.
//!
//! One task keeps the connection open and reconnects when it breaks; callers wait for it. Another
//! task, in the parent module, waits for the process to exit. Both stop with the driver, while the
//! guest keeps running.

use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use novacron_model::compute::vm::GuestAgent;
use novacron_model::{Code, Error, Result};
use serde_json::{Value, json};
use tokio::net::UnixStream;
use tokio::sync::{broadcast, watch};
use tokio_util::sync::CancellationToken;

use super::log::Log;
use super::qga::Qga;
use super::qmp::{Event, Qmp, QmpError};
use super::run_dir::{Marker, QMP, RunDir};
use super::serial::SerialHub;
use super::{migration, status};
use novacron_driver::{GuestEvent, Handle, Observed, Phase, not_running};
use novacron_host::process::Process;

/// How long a call waits for the QMP connection. QEMU serves it before the guest's first
/// instruction; the long timeout is for overloaded hosts.
const LINK_TIMEOUT: Duration = Duration::from_secs(30);
const REDIAL_FIRST: Duration = Duration::from_millis(50);
const REDIAL_MAX: Duration = Duration::from_secs(5);
/// A counter that makes the names of passed descriptors unique.
static NEXT_SOCKET: AtomicU64 = AtomicU64::new(0);
/// How long guest agent information is cached.
const AGENT_FRESH: Duration = Duration::from_mins(1);

pub(super) struct Guest {
    pub handle: Handle,
    pub run: RunDir,
    pub serial_log: Log,
    pub line: SerialHub,
    pub process: Process,
    pub qga: tokio::sync::Mutex<Option<Qga>>,
    /// Cancelled once the process has exited and has been removed from the registry.
    pub gone: CancellationToken,
    pub events: broadcast::Sender<GuestEvent>,
    pub link: watch::Sender<Option<Arc<Qmp>>>,
    pub agent: Mutex<AgentCache>,
    /// Held while QEMU is queried for its counters.
    pub counting: Arc<tokio::sync::Mutex<()>>,
}

/// The cached state of the guest agent.
#[derive(Default)]
pub(super) struct AgentCache {
    /// A program in the guest has the agent's port open.
    pub present: bool,
    pub told: Option<GuestAgent>,
    pub asked: Option<Instant>,
}

impl Guest {
    /// Spawns a task that keeps the QMP connection open until `stop` or until the guest exits.
    pub fn keep_linked(self: &Arc<Self>, stop: CancellationToken) {
        let guest = Arc::clone(self);
        tokio::spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = guest.gone.cancelled() => {}
                () = guest.link_forever() => {}
            }
            guest.link.send_replace(None);
        });
    }

    async fn link_forever(self: &Arc<Self>) {
        let mut pause = REDIAL_FIRST;
        loop {
            match self.dial().await {
                Ok((qmp, events)) => {
                    pause = REDIAL_FIRST;
                    self.follow(qmp, events).await;
                    self.link.send_replace(None);
                }
                Err(error) => {
                    tracing::debug!(uid = %self.handle.uid, %error, "no control channel yet");
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(REDIAL_MAX);
        }
    }

    async fn dial(&self) -> Result<(Qmp, broadcast::Receiver<Event>)> {
        let stream = self.run.connect(QMP).await;
        let stream = stream.map_err(|error| {
            Error::unavailable(format!("cannot connect to QEMU's control channel: {error}"))
        })?;
        let (qmp, events) = Qmp::connect(stream).await.map_err(|error| self.qmp_error(&error))?;
        let answer = qmp.call("query-uuid", Value::Null).await;
        let answer = answer.map_err(|error| self.qmp_error(&error))?;
        if answer["UUID"] != self.handle.uid.to_string() {
            return Err(Error::internal(format!(
                "process {} identifies as guest {}, not {}",
                self.handle.pid, answer["UUID"], self.handle.uid
            )));
        }
        Ok((qmp, events))
    }

    /// Forwards events until the connection breaks.
    async fn follow(self: &Arc<Self>, qmp: Qmp, mut events: broadcast::Receiver<Event>) {
        let qmp = Arc::new(qmp);
        self.link.send_replace(Some(Arc::clone(&qmp)));
        // Events may have been missed while disconnected.
        self.look_for_agent(&qmp).await;
        loop {
            tokio::select! {
                event = events.recv() => match event {
                    Ok(event) => self.pass_on(&event),
                    Err(broadcast::error::RecvError::Lagged(_)) => self.emit("LAGGED"),
                    Err(broadcast::error::RecvError::Closed) => return,
                },
                () = qmp.closed() => return,
            }
        }
    }

    fn pass_on(self: &Arc<Self>, event: &Event) {
        if event.name == "VSERPORT_CHANGE" && event.data["id"] == "agent" {
            self.agent_port(event.data["open"] == true);
        } else if status::is_telling(&event.name) {
            self.emit(&event.name);
        }
    }

    pub fn emit(&self, name: &str) {
        // There may be no subscriber; events are only hints.
        let _ = self.events.send(GuestEvent { uid: self.handle.uid, name: name.to_owned() });
    }

    /// Waits for the QMP connection and runs a command.
    pub async fn call(&self, command: &str, arguments: Value) -> Result<Value> {
        let qmp = self.qmp().await?;
        qmp.call(command, arguments).await.map_err(|error| self.qmp_error(&error))
    }

    pub async fn qmp(&self) -> Result<Arc<Qmp>> {
        self.qmp_within(LINK_TIMEOUT).await
    }

    pub async fn qmp_within(&self, patience: Duration) -> Result<Arc<Qmp>> {
        let mut link = self.link.subscribe();
        let linked = async {
            let qmp = link.wait_for(Option::is_some).await.ok().and_then(|qmp| qmp.clone());
            qmp.ok_or_else(|| not_running(self.handle.uid))
        };
        tokio::select! {
            () = self.gone.cancelled() => Err(not_running(self.handle.uid)),
            linked = tokio::time::timeout(patience, linked) => linked.unwrap_or_else(|_| {
                Err(Error::new(
                    Code::Timeout,
                    format!(
                        "QEMU of guest {} did not open its control channel within {} s",
                        self.handle.uid,
                        patience.as_secs()
                    ),
                ))
            }),
        }
    }

    pub fn qmp_error(&self, error: &QmpError) -> Error {
        let uid = self.handle.uid;
        match error {
            QmpError::Timeout { .. } => Error::new(Code::Timeout, format!("guest {uid}: {error}")),
            QmpError::Refused { .. } | QmpError::Closed => {
                Error::unavailable(format!("guest {uid}: {error}"))
            }
        }
    }

    /// Passes one end of a new socket pair to QEMU. Returns the other end and the passed end's
    /// name.
    pub async fn give_socket(&self, what: &str) -> Result<(UnixStream, String)> {
        let no_pair = |error| Error::internal(format!("no socket pair for a {what}: {error}"));
        let (ours, theirs) = UnixStream::pair().map_err(no_pair)?;
        let theirs = theirs.into_std().map_err(no_pair)?;
        Ok((ours, self.pass_socket(what, theirs.as_fd()).await?))
    }

    /// Passes a socket to QEMU and returns its name there.
    pub async fn pass_socket(&self, what: &str, socket: BorrowedFd<'_>) -> Result<String> {
        let name = format!("{what}-{}", NEXT_SOCKET.fetch_add(1, Ordering::Relaxed));
        let qmp = self.qmp().await?;
        let passed = qmp.call_with_fd("getfd", json!({"fdname": name}), socket).await;
        passed.map_err(|error| self.qmp_error(&error))?;
        Ok(name)
    }

    /// Runs a command that uses a passed socket. If the command fails, QEMU's descriptor is closed.
    pub async fn call_on_socket(&self, name: &str, command: &str, arguments: Value) -> Result<()> {
        let done = self.call(command, arguments).await;
        if done.is_err() {
            // QEMU would otherwise leak the descriptor. A failure to close it is ignored.
            let _ = self.call("closefd", json!({"fdname": name})).await;
        }
        done.map(drop)
    }

    /// The run state as QEMU names it.
    pub async fn run_state(&self) -> Result<String> {
        let answer = self.call("query-status", Value::Null).await?;
        Ok(answer["status"].as_str().unwrap_or("unknown").to_owned())
    }

    /// Maps a QEMU run state to this guest's phase and an optional explanation.
    pub fn phase_of(&self, run_state: &str) -> (Phase, Option<&'static str>) {
        let serves = run_state != "running" && self.run.is_marked(Marker::Serving);
        if serves { (Phase::Serving, None) } else { status::phase(run_state) }
    }

    pub async fn observe(self: &Arc<Self>) -> Result<Observed> {
        if self.run.is_marked(Marker::Partial) {
            self.observe_partial().await
        } else {
            self.ask().await
        }
    }

    /// Queries the state of a guest whose memory is fully present.
    pub async fn ask(self: &Arc<Self>) -> Result<Observed> {
        let run_state = self.run_state();
        let (run_state, transfer) = match self.run.sending() {
            // The order matters: if the transfer finished before the guest was seen running, the
            // migration was rolled back.
            Some(sending) => {
                let mirrors = self.mirrors().await?;
                let told = self.call("query-migrate", Value::Null).await?;
                let run_state = run_state.await?;
                let transfer = migration::transfer(sending, &told, &run_state, &mirrors);
                (run_state, Some(transfer))
            }
            None => (run_state.await?, None),
        };
        let (phase, reason) = self.phase_of(&run_state);
        let mut reason = reason.map(str::to_owned);
        if phase == Phase::PausedOnIoError {
            reason = Some(status::io_error(&self.call("query-block", Value::Null).await?));
        }
        let started = self.run.started();
        Ok(Observed { phase, started, reason, agent: self.agent_cache(), transfer, partial: false })
    }

    fn agent_cache(self: &Arc<Self>) -> Option<GuestAgent> {
        let mut news = self.lock_agent();
        if !news.present {
            return None;
        }
        if news.asked.is_none_or(|asked| asked.elapsed() > AGENT_FRESH) {
            news.asked = Some(Instant::now());
            self.ask_agent();
        }
        news.told.clone()
    }

    pub(super) async fn look_for_agent(self: &Arc<Self>, qmp: &Qmp) {
        let devices = qmp.call("query-chardev", Value::Null).await.unwrap_or(json!([]));
        let devices = devices.as_array().map_or(&[][..], Vec::as_slice);
        let open = |device: &Value| device["label"] == "agent0" && device["frontend-open"] == true;
        if devices.iter().any(open) {
            self.agent_port(true);
        }
    }

    /// A program in the guest opened or closed the agent's port.
    fn agent_port(self: &Arc<Self>, open: bool) {
        let mut news = self.lock_agent();
        *news = AgentCache { present: open, told: None, asked: open.then(Instant::now) };
        drop(news);
        if open {
            self.ask_agent();
        } else {
            self.emit("AGENT");
        }
    }

    fn ask_agent(self: &Arc<Self>) {
        let guest = Arc::clone(self);
        tokio::spawn(async move {
            let told = tokio::select! {
                () = guest.gone.cancelled() => return,
                told = guest.agent_info() => told,
            };
            let mut news = guest.lock_agent();
            let told = told.ok().filter(|_| news.present);
            let changed = news.told != told;
            news.told = told;
            drop(news);
            if changed {
                guest.emit("AGENT");
            }
        });
    }

    /// Caches agent information that another caller fetched, so that observers see nothing older.
    pub fn note_agent(&self, info: &GuestAgent) {
        let mut news = self.lock_agent();
        if news.present {
            news.told = Some(info.clone());
        }
    }

    pub fn agent_present(&self) -> bool {
        self.lock_agent().present
    }

    fn lock_agent(&self) -> std::sync::MutexGuard<'_, AgentCache> {
        self.agent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
