//! One live QEMU process: its QMP connection, its exit, and cached guest agent information.
//!
//! One task keeps the connection open and reconnects when it breaks; callers wait for it. Another
//! task, in the parent module, waits for the process to exit. Both stop with the driver, while the
//! guest keeps running.

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use novacron_base::Backoff;
use novacron_base::process::Process;
use novacron_base::task::spawn;
use novacron_model::compute::vm::GuestAgent;
use novacron_model::{Bytes, Code, Error, Result};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::UnixStream;
use tokio::sync::{broadcast, watch};
use tokio_util::sync::CancellationToken;

use super::backup::scratch::ScratchClaim;
use super::log::Log;
use super::qga::Qga;
use super::qmp::{Event, Qmp, QmpError, items};
use super::run_dir::{Marker, QMP, RunDir};
use super::serial::SerialHub;
use super::{migration, status};
use novacron_driver::backup::CapturePurpose;
use novacron_driver::{GuestEvent, Handle, Observed, Phase, not_running};

/// How long a call waits for the QMP connection. QEMU serves it before the guest's first
/// instruction; the long timeout is for overloaded hosts.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const RECONNECT_FIRST: Duration = Duration::from_millis(50);
const RECONNECT_MAX: Duration = Duration::from_secs(5);
/// A counter that makes the names of passed descriptors unique.
static NEXT_SOCKET: AtomicU64 = AtomicU64::new(0);
/// How long guest agent information is cached.
const AGENT_FRESH: Duration = Duration::from_mins(1);

/// How long QEMU may take to allocate memory. It touches every page first if they are huge pages, or
/// if the guest has a host device.
pub(super) fn allocation_time(memory: Bytes) -> Duration {
    const BYTES_PER_SECOND: Bytes = Bytes::mib(512);
    Duration::from_secs(memory.0 / BYTES_PER_SECOND.0)
}

pub(super) struct Guest {
    pub handle: Handle,
    pub run: RunDir,
    pub serial_log: Log,
    pub serial: SerialHub,
    pub process: Process,
    pub qga: tokio::sync::Mutex<Option<Qga>>,
    /// Cancelled once the process has exited and has been removed from the registry.
    pub exited: CancellationToken,
    pub events: broadcast::Sender<GuestEvent>,
    pub link: watch::Sender<Option<Arc<Qmp>>>,
    pub agent: Mutex<AgentCache>,
    /// Held while the driver has paused the guest for a moment, and while it resumes the guest.
    pub run_state_lock: tokio::sync::Mutex<()>,
    /// Held while QEMU is queried for its counters.
    pub stats_query: Arc<tokio::sync::Mutex<()>>,
    /// The scratch space of its captures.
    pub scratch_claims: Mutex<BTreeMap<CapturePurpose, ScratchClaim>>,
}

/// The cached state of the guest agent.
#[derive(Default)]
pub(super) struct AgentCache {
    /// A program in the guest has the agent's port open.
    pub present: bool,
    pub info: Option<GuestAgent>,
    pub queried_at: Option<Instant>,
}

impl Guest {
    /// Spawns a task that keeps the QMP connection open until `stop` or until the guest exits.
    pub fn keep_connected(self: &Arc<Self>, stop: CancellationToken) {
        let guest = Arc::clone(self);
        spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = guest.exited.cancelled() => {}
                () = guest.reconnect_loop() => {}
            }
            guest.link.send_replace(None);
        });
    }

    async fn reconnect_loop(self: &Arc<Self>) {
        let mut backoff = Backoff::new(RECONNECT_FIRST, RECONNECT_MAX);
        loop {
            match self.connect_qmp().await {
                Ok((qmp, events)) => {
                    backoff.reset();
                    self.forward_events(qmp, events).await;
                    self.link.send_replace(None);
                    tracing::debug!(uid = %self.handle.uid, "the control channel closed");
                }
                Err(error) => {
                    tracing::debug!(uid = %self.handle.uid, %error, "no control channel yet");
                }
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    async fn connect_qmp(&self) -> Result<(Qmp, broadcast::Receiver<Event>)> {
        let stream = self.run.connect(QMP).await;
        let stream = stream.map_err(|error| {
            Error::unavailable(format!("cannot connect to QEMU's control channel: {error}"))
        })?;
        let (qmp, events) = Qmp::connect(stream).await.map_err(|error| self.qmp_error(error))?;

        // Commands must never reach the process of another guest.
        let response = qmp.call("query-uuid", Value::Null).await;
        let response = response.map_err(|error| self.qmp_error(error))?;
        let expected = self.run.read_uuid()?.unwrap_or(self.handle.uid);
        if response["UUID"] != expected.to_string() {
            return Err(Error::internal(format!(
                "process {} identifies as guest {}, not {expected}",
                self.handle.pid, response["UUID"]
            )));
        }
        Ok((qmp, events))
    }

    /// Forwards events until the connection breaks.
    async fn forward_events(self: &Arc<Self>, qmp: Qmp, mut events: broadcast::Receiver<Event>) {
        let qmp = Arc::new(qmp);
        self.link.send_replace(Some(Arc::clone(&qmp)));

        // Events may have been missed while disconnected.
        self.detect_agent(&qmp).await;
        loop {
            tokio::select! {
                event = events.recv() => match event {
                    Ok(event) => self.handle_event(&event),
                    Err(broadcast::error::RecvError::Lagged(_)) => self.emit("LAGGED"),
                    Err(broadcast::error::RecvError::Closed) => return,
                },
                () = qmp.closed() => return,
            }
        }
    }

    fn handle_event(self: &Arc<Self>, event: &Event) {
        if event.name == "RESUME" {
            self.sync_clock();
        }

        if event.name == "VSERPORT_CHANGE" && event.data["id"] == "agent" {
            let is_open = event.data["open"] == true;
            self.set_agent_present(is_open);
            if is_open {
                self.online_hotplugged();
            }
        } else if status::affects_state(&event.name) {
            self.emit(&event.name);
            // A paused guest may have been given CPUs or memory.
            if event.name == "RESUME" && self.run.is_marked(Marker::Partial) == Ok(false) {
                self.online_hotplugged();
            }
        }
    }

    pub fn emit(&self, name: &str) {
        // There may be no subscriber; events are only hints.
        let _ = self.events.send(GuestEvent { uid: self.handle.uid, name: name.to_owned() });
    }

    /// Waits for the QMP connection and runs a command.
    pub async fn call(&self, command: &str, arguments: Value) -> Result<Value> {
        self.call_slow(command, arguments, Duration::ZERO).await
    }

    /// See [`Qmp::call_slow`].
    pub async fn call_slow(
        &self,
        command: &str,
        arguments: Value,
        extra_time: Duration,
    ) -> Result<Value> {
        let qmp = self.qmp().await?;
        qmp.call_slow(command, arguments, extra_time).await.map_err(|error| self.qmp_error(error))
    }

    pub async fn qmp(&self) -> Result<Arc<Qmp>> {
        self.qmp_within(CONNECT_TIMEOUT).await
    }

    pub async fn qmp_within(&self, time_limit: Duration) -> Result<Arc<Qmp>> {
        let mut link = self.link.subscribe();
        let linked = async {
            let qmp = link.wait_for(Option::is_some).await.ok().and_then(|qmp| qmp.clone());
            qmp.ok_or_else(|| not_running(self.handle.uid))
        };

        tokio::select! {
            () = self.exited.cancelled() => Err(not_running(self.handle.uid)),
            linked = tokio::time::timeout(time_limit, linked) => linked.unwrap_or_else(|_| {
                Err(Error::new(
                    Code::Timeout,
                    format!(
                        "QEMU of guest {} did not open its control channel within {} s",
                        self.handle.uid,
                        time_limit.as_secs()
                    ),
                ))
            }),
        }
    }

    /// Converts a QMP error, and keeps it as the source for [`crate::failure::Refusal`].
    pub fn qmp_error(&self, error: QmpError) -> Error {
        let code = match error {
            QmpError::Timeout { .. } => Code::Timeout,
            QmpError::Refused { .. } | QmpError::Closed => Code::Unavailable,
        };
        Error::new(code, format!("guest {}: {error}", self.handle.uid)).with_source(error)
    }

    /// Passes one end of a new socket pair to QEMU. Returns the other end and the passed end's
    /// name.
    pub async fn pass_socket_pair(&self, what: &str) -> Result<(UnixStream, String)> {
        let no_pair = |error| Error::internal(format!("no socket pair for a {what}: {error}"));
        let (local, remote) = UnixStream::pair().map_err(no_pair)?;
        let remote = remote.into_std().map_err(no_pair)?;
        Ok((local, self.pass_socket(what, remote.as_fd()).await?))
    }

    /// Passes a socket to QEMU and returns its name there.
    pub async fn pass_socket(&self, what: &str, socket: BorrowedFd<'_>) -> Result<String> {
        let name = format!("{what}-{}", NEXT_SOCKET.fetch_add(1, Ordering::Relaxed));
        let qmp = self.qmp().await?;
        let passed = qmp.call_with_fd("getfd", json!({"fdname": name}), socket).await;
        passed.map_err(|error| self.qmp_error(error))?;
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

    /// The run state as QEMU names it. Waits for the end of a pause that only the driver needs.
    pub async fn run_state(&self) -> Result<String> {
        let _lock = self.run_state_lock.lock().await;
        self.query_run_state().await
    }

    /// Like [`Self::run_state`], for the holder of its lock.
    pub async fn query_run_state(&self) -> Result<String> {
        let response = self.call("query-status", Value::Null).await?;
        Ok(response["status"].as_str().unwrap_or("unknown").to_owned())
    }

    /// Maps a QEMU run state to this guest's phase and an optional explanation.
    pub fn phase_of(&self, run_state: &str) -> Result<(Phase, Option<&'static str>)> {
        if run_state != "running" && self.run.is_marked(Marker::PostCopySource)? {
            return Ok((Phase::PostCopySource, None));
        }
        Ok(status::phase(run_state))
    }

    pub async fn observe(self: &Arc<Self>) -> Result<Observed> {
        if self.run.is_marked(Marker::Partial)? {
            self.observe_partial().await
        } else {
            self.query_state().await
        }
    }

    /// Queries the state of a guest whose memory is fully present.
    pub async fn query_state(self: &Arc<Self>) -> Result<Observed> {
        let (run_state, transfer) = match self.run.sending() {
            // The order matters: if the transfer finished before the guest was seen running, the
            // migration was rolled back.
            Some(sending) => {
                let mirrors = self.mirrors().await?;
                let migration_info = self.call("query-migrate", Value::Null).await?;
                let run_state = self.run_state().await?;
                let transfer =
                    migration::transfer_progress(sending, &migration_info, &run_state, &mirrors);
                (run_state, Some(transfer))
            }
            None => (self.run_state().await?, None),
        };

        let (phase, reason) = self.phase_of(&run_state)?;
        let mut reason = reason.map(str::to_owned);
        if phase == Phase::PausedOnIoError {
            reason = Some(status::io_error(&self.call("query-block", Value::Null).await?));
        }

        let started = self.run.started();
        Ok(Observed { phase, started, reason, agent: self.agent_cache(), transfer, partial: false })
    }

    fn agent_cache(self: &Arc<Self>) -> Option<GuestAgent> {
        let mut cache = self.lock_agent();
        if !cache.present {
            return None;
        }

        if cache.queried_at.is_none_or(|queried_at| queried_at.elapsed() > AGENT_FRESH) {
            cache.queried_at = Some(Instant::now());
            self.refresh_agent_info();
        }
        cache.info.clone()
    }

    pub(super) async fn detect_agent(self: &Arc<Self>, qmp: &Qmp) {
        let devices = qmp.call("query-chardev", Value::Null).await.unwrap_or(json!([]));
        let is_open =
            |device: &Value| device["label"] == "agent0" && device["frontend-open"] == true;
        if items(&devices).any(is_open) {
            self.set_agent_present(true);
        }
    }

    /// A program in the guest opened or closed the agent's port.
    fn set_agent_present(self: &Arc<Self>, open: bool) {
        let mut cache = self.lock_agent();
        *cache = AgentCache { present: open, info: None, queried_at: open.then(Instant::now) };
        drop(cache);

        if open {
            self.refresh_agent_info();
        } else {
            self.emit("AGENT");
        }
    }

    fn refresh_agent_info(self: &Arc<Self>) {
        let guest = Arc::clone(self);
        spawn(async move {
            let info = tokio::select! {
                () = guest.exited.cancelled() => return,
                info = guest.agent_info() => info,
            };

            let mut cache = guest.lock_agent();
            // The agent may have closed its port during the query.
            let info = if cache.present { info.ok() } else { None };
            let changed = cache.info != info;
            cache.info = info;
            drop(cache);

            if changed {
                guest.emit("AGENT");
            }
        });
    }

    /// Caches agent information that another caller fetched, so that observers see nothing older.
    pub fn cache_agent_info(&self, info: &GuestAgent) {
        let mut cache = self.lock_agent();
        if cache.present {
            cache.info = Some(info.clone());
        }
    }

    pub fn agent_present(&self) -> bool {
        self.lock_agent().present
    }

    fn lock_agent(&self) -> parking_lot::MutexGuard<'_, AgentCache> {
        self.agent.lock()
    }
}
