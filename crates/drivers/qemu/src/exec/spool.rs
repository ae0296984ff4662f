//! The node's side of the spool directory through which `run.sh` streams a program.
//!
//! | file | written by | content |
//! |---|---|---|
//! | `events` | guest | one line per event, such as `out full` or `exit 0` |
//! | `out`, `err` | guest | up to 4 MiB of output; emptied after a line on `out.ack` or `err.ack` |
//! | `in` | node | the next input; a line on `in.ready` announces it |
//! | `finished` | node | nothing; the guest removes the directory when it is closed |
//!
//! Data goes through regular files, because the agent loses bytes on a short read or write of a
//! FIFO. The FIFOs carry only single bytes, and closing them ends the guest's loops.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use novacron_base::Backoff;
use novacron_base::task::spawn;
use novacron_model::compute::guest_access::{ExecItem, STDERR, STDOUT};
use novacron_model::{Error, Result};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{POLL_FIRST, POLL_MAX, script};
use crate::agent::{CHUNK, decoded};
use crate::guest::Guest;

const RUN: &str = include_str!("run.sh");
/// Without `setsid` in the guest, the program leads no process group.
const KILL: &str = r#"kill "-$1" "-$2" || kill "-$1" "$2""#;
const START_TIMEOUT: Duration = Duration::from_mins(1);
/// How often `run.sh` is checked for being alive. The agent logs each check.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const EVENT_MAX: usize = 64;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum OutputState {
    #[default]
    Filling,
    /// The guest waits for the file to be read.
    Full,
    /// The file was read, and the guest has not emptied it yet.
    Acknowledged,
    /// The file holds the last of the output.
    Closed,
    Drained,
}

#[derive(Default)]
struct Output {
    file: u64,
    ack: u64,
    state: OutputState,
    /// The guest has emptied the file, and the read position is stale.
    needs_rewind: bool,
}

pub(super) struct Spool {
    guest: Arc<Guest>,
    directory: String,
    /// All open file handles of the agent.
    handles: Vec<u64>,
    events: u64,
    /// An incomplete line of `events`.
    partial: Vec<u8>,
    outputs: [Output; 2],
    /// `None` once the input is closed.
    input_ready: Option<u64>,
    is_input_pending: bool,
    /// The process id of `run.sh`, until the agent has reported its exit.
    runner: Option<u64>,
    checked_at: Instant,
    /// The program's process id.
    pub pid: u32,
    pub exit_code: Option<i32>,
}

impl Spool {
    /// Starts the program in a prepared directory.
    pub async fn start(guest: Arc<Guest>, directory: String) -> Result<Self> {
        let mut spool = Self {
            guest,
            directory,
            handles: Vec::new(),
            events: 0,
            partial: Vec::new(),
            outputs: Default::default(),
            input_ready: None,
            is_input_pending: false,
            runner: None,
            checked_at: Instant::now(),
            pid: 0,
            exit_code: None,
        };

        let Err(error) = spool.launch().await else { return Ok(spool) };
        spawn(async move {
            // The first error is the one to report.
            let _ = spool.guest.run_program(&script(r#"rm -rf "$1""#, &[&spool.directory])).await;
            spool.close().await;
        });
        Err(error)
    }

    /// Opens the spool's files, starts `run.sh`, and waits for the program's process id.
    async fn launch(&mut self) -> Result<()> {
        self.events = self.open("events", "r").await?;
        for (index, name) in ["out", "err"].into_iter().enumerate() {
            self.outputs[index].file = self.open(name, "r").await?;
            self.outputs[index].ack = self.open(&format!("{name}.ack"), "r+").await?;
        }
        self.input_ready = Some(self.open("in.ready", "r+").await?);
        self.open("finished", "r+").await?;

        let arguments = json!({"path": "/bin/sh", "arg": ["-c", RUN, "sh", self.directory]});
        self.runner = self.guest.agent_call("guest-exec", arguments).await?["pid"].as_u64();

        let started = Instant::now();
        while self.pid == 0 {
            if self.exit_code.is_some() || started.elapsed() > START_TIMEOUT {
                return Err(Error::unavailable("the guest did not start the program"));
            }
            sleep(POLL_FIRST * 4).await;
            self.read_events().await?;
        }
        Ok(())
    }

    async fn open(&mut self, name: &str, mode: &str) -> Result<u64> {
        let handle = self.guest.open_file(&Path::new(&self.directory).join(name), mode).await?;
        self.handles.push(handle);
        Ok(handle)
    }

    async fn close_handle(&mut self, handle: u64) -> Result<()> {
        self.handles.retain(|open| *open != handle);
        self.guest.agent_call("guest-file-close", json!({"handle": handle})).await.map(drop)
    }

    async fn read(&self, handle: u64) -> Result<Vec<u8>> {
        let arguments = json!({"handle": handle, "count": CHUNK});
        Ok(decoded(&self.guest.agent_call("guest-file-read", arguments).await?["buf-b64"]))
    }

    /// Writes one empty line to a FIFO.
    async fn notify(&self, handle: u64) -> Result<()> {
        self.guest.write_file(handle, &mut &b"\n"[..]).await?;
        self.guest.agent_call("guest-file-flush", json!({"handle": handle})).await.map(drop)
    }

    /// Applies new events, and returns whether there were any.
    pub async fn read_events(&mut self) -> Result<bool> {
        if self.checked_at.elapsed() > CHECK_INTERVAL && self.has_runner_exited().await? {
            return Err(Error::unavailable(
                "the shell that relays the program's output was killed",
            ));
        }

        let bytes = self.read(self.events).await?;
        for byte in &bytes {
            if *byte == b'\n' {
                let line = std::mem::take(&mut self.partial);
                self.apply(&String::from_utf8_lossy(&line))?;
            } else if self.partial.len() < EVENT_MAX {
                self.partial.push(*byte);
            }
        }
        Ok(!bytes.is_empty())
    }

    fn apply(&mut self, event: &str) -> Result<()> {
        let (subject, detail) = event.split_once(' ').unwrap_or((event, ""));
        let output = &mut self.outputs[usize::from(subject == "err")];
        match (subject, detail) {
            ("out" | "err", "reset") => {
                output.state = OutputState::Filling;
                output.needs_rewind = true;
            }
            ("out" | "err", "full") => output.state = OutputState::Full,
            ("out" | "err", "closed") => output.state = OutputState::Closed,
            ("consumed", _) => self.is_input_pending = false,
            ("pid", pid) => self.pid = pid.parse().unwrap_or_default(),
            ("exit", code) => self.exit_code = Some(code.parse().unwrap_or(-1)),
            _ => {
                let message = format!("the guest cannot write output to {}", self.directory);
                return Err(Error::unavailable(message).hint("free space on that file system"));
            }
        }
        Ok(())
    }

    /// Reads the next chunk of each output stream that has one.
    ///
    /// The guest writes each stream to a file of limited size. When that is `Full`, the guest waits
    /// for an acknowledgement that it has been read, and then empties it.
    pub async fn read_output(&mut self) -> Result<Vec<ExecItem>> {
        let mut items = Vec::new();
        for (index, stream) in [STDOUT, STDERR].into_iter().enumerate() {
            let Output { file, ack, state, needs_rewind } = self.outputs[index];
            // In these states, all that the file holds has been read.
            if matches!(state, OutputState::Acknowledged | OutputState::Drained) {
                continue;
            }

            // The guest has emptied the file since the last read. A `whence` of 0 is `SEEK_SET`.
            if needs_rewind {
                let arguments = json!({"handle": file, "offset": 0, "whence": 0});
                self.guest.agent_call("guest-file-seek", arguments).await?;
                self.outputs[index].needs_rewind = false;
            }
            let bytes = self.read(file).await?;

            // The state is from before the read, so a full or closed file cannot have grown since.
            let is_at_end = bytes.len() < CHUNK;
            if is_at_end && state == OutputState::Full {
                self.notify(ack).await?;
                self.outputs[index].state = OutputState::Acknowledged;
            } else if is_at_end && state == OutputState::Closed {
                self.outputs[index].state = OutputState::Drained;
            }

            if !bytes.is_empty() {
                items.push(ExecItem::Output(stream, bytes));
            }
        }
        Ok(items)
    }

    /// Whether both output streams were read to their end.
    pub fn is_drained(&self) -> bool {
        self.outputs.iter().all(|output| output.state == OutputState::Drained)
    }

    /// Whether the guest has yet to empty a full output file, after which more output may follow.
    pub fn has_blocked_output(&self) -> bool {
        self.outputs.iter().any(|output| output.state == OutputState::Acknowledged)
    }

    pub fn takes_input(&self) -> bool {
        self.input_ready.is_some() && !self.is_input_pending && self.exit_code.is_none()
    }

    pub async fn write_input(&mut self, mut bytes: &[u8]) -> Result<()> {
        let Some(ready) = self.input_ready else { return Ok(()) };
        let file = self.open("in", "w").await?;
        self.guest.write_file(file, &mut bytes).await?;
        self.close_handle(file).await?;

        self.is_input_pending = true;
        self.notify(ready).await
    }

    pub async fn close_input(&mut self) -> Result<()> {
        match self.input_ready.take() {
            Some(ready) => self.close_handle(ready).await,
            None => Ok(()),
        }
    }

    /// Sends a signal to the program's process group, unless the program has exited.
    pub async fn signal(&self, number: u8) -> Result<()> {
        // To `kill`, group 0 is its own and group 1 means every process.
        if self.exit_code.is_some() || self.pid <= 1 {
            return Ok(());
        }

        let number = number.to_string();
        let pid = self.pid.to_string();
        self.guest.run_program(&script(KILL, &[&number, &pid])).await.map(drop)
    }

    async fn has_runner_exited(&mut self) -> Result<bool> {
        let Some(pid) = self.runner else { return Ok(true) };
        let status = self.guest.agent_call("guest-exec-status", json!({"pid": pid})).await?;
        self.checked_at = Instant::now();
        if status["exited"] == true {
            self.runner = None;
        }
        Ok(self.runner.is_none())
    }

    /// Releases the guest's files, and waits for `run.sh` to exit. Until its status is read, the
    /// agent would report it for any later process with the same id.
    pub async fn close(mut self) {
        while let Some(handle) = self.handles.pop() {
            // If this fails, the file is closed when the agent exits.
            let _ = self.close_handle(handle).await;
        }

        let mut backoff = Backoff::new(POLL_MAX, CHECK_INTERVAL * 30);
        while matches!(self.has_runner_exited().await, Ok(false)) {
            sleep(backoff.next_delay()).await;
        }
    }
}
