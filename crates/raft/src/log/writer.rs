//! The log writer: runs commands in order and makes each durable before it responds. After a failed
//! write or sync it writes nothing more, because the disk's content is then unknown.
//!
//! It runs on its own thread, unless the store is opened on a single-threaded runtime. That runtime
//! then blocks on the disk, which saves each commit two thread switches.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use novacron_base::task::spawn;
use openraft::storage::LogFlushed;
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{mpsc, oneshot};

use super::frame::{Frame, Kind};
use super::index::Index;
use super::meta::Meta;
use super::recover::{Recovered, read_entries};
use super::segment::{Segment, Start};
use super::segment_name;
use crate::disk::{Disk, is_full};
use crate::space::Space;
use crate::types::{LogId, TypeConfig, Vote};

pub enum Command {
    /// Appends frames; there is no callback if the append was already acknowledged.
    Append {
        frames: Vec<Frame>,
        callback: Option<LogFlushed<TypeConfig>>,
    },
    Vote {
        vote: Vote,
        done: Done,
    },
    Truncate {
        from: u64,
        done: Done,
    },
    Purge {
        upto: LogId,
        done: Done,
    },
}

type Done = oneshot::Sender<io::Result<()>>;

/// Where to send commands.
#[derive(Clone)]
pub enum Writer {
    /// A dedicated thread, which exits when the last clone is dropped.
    Thread(Sender<Command>),
    /// A task on the current runtime, which exits when the last clone is dropped.
    Task(mpsc::UnboundedSender<Command>),
}

/// A writer, the log's index, and the writer's thread if it has one.
type Started = (Writer, Arc<Mutex<Index>>, Option<JoinHandle<()>>);

impl Writer {
    /// Starts a writer for a recovered log. `failed` is called once, with the reason, when the log
    /// can no longer be written. Returns the writer, the log's index, and the writer's thread if it
    /// has one.
    pub fn start(
        disk: Arc<dyn Disk>,
        space: Arc<Space>,
        recovered: Recovered,
        failed: impl Fn(&str) + Send + 'static,
    ) -> io::Result<Started> {
        let Recovered { meta, index, active } = recovered;
        let index = Arc::new(Mutex::new(index));
        let mut writer = WriterState {
            disk,
            space,
            index: index.clone(),
            meta,
            active,
            buffer: Vec::new(),
            failed: Box::new(failed),
        };

        // On a single-threaded runtime the writer is a task, which deliberately blocks the runtime
        // during disk I/O. That saves each commit two thread switches.
        if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
            let (sender, commands) = mpsc::unbounded_channel();
            spawn(writer.run_as_task(commands));
            return Ok((Self::Task(sender), index, None));
        }

        let (sender, commands) = channel();
        let spawned = std::thread::Builder::new()
            .name("store-log".to_owned())
            .spawn(move || writer.run(&commands))?;
        Ok((Self::Thread(sender), index, Some(spawned)))
    }

    pub fn send(&self, command: Command) -> io::Result<()> {
        let sent = match self {
            Self::Thread(thread) => thread.send(command).is_ok(),
            Self::Task(task) => task.send(command).is_ok(),
        };
        if sent { Ok(()) } else { Err(io::Error::other("the log has stopped")) }
    }
}

/// The writer's state; it executes the commands.
struct WriterState {
    disk: Arc<dyn Disk>,
    space: Arc<Space>,
    index: Arc<Mutex<Index>>,
    meta: Meta,
    active: Segment,
    buffer: Vec<u8>,
    /// Called on failure, before any waiter is notified.
    failed: Box<dyn Fn(&str) + Send>,
}

impl WriterState {
    fn run(&mut self, commands: &Receiver<Command>) {
        while let Ok(command) = commands.recv() {
            self.execute(command);
        }
    }

    async fn run_as_task(mut self, mut commands: mpsc::UnboundedReceiver<Command>) {
        while let Some(command) = commands.recv().await {
            match self.disk.delay() {
                // Yield first, so that replication requests go out and followers write in parallel.
                None => tokio::task::yield_now().await,
                Some(delay) => tokio::time::sleep(delay).await,
            }
            self.execute(command);
        }
    }

    fn execute(&mut self, command: Command) {
        match command {
            Command::Append { frames, callback } => {
                let written = self.run_unless_failed(|log| log.append(&frames));
                if let Some(callback) = callback {
                    callback.log_io_completed(written);
                }
            }
            Command::Vote { vote, done } => {
                let _ = done.send(self.run_unless_failed(|log| log.save_vote(vote)));
            }
            Command::Truncate { from, done } => {
                let _ = done.send(self.run_unless_failed(|log| log.truncate(from)));
            }
            Command::Purge { upto, done } => {
                let _ = done.send(self.run_unless_failed(|log| log.purge(upto)));
            }
        }
    }

    /// Refuses work after a failure, and remembers the first one.
    fn run_unless_failed(
        &mut self,
        work: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        if let Some(why) = self.index.lock().failure() {
            return Err(io::Error::other(why.to_owned()));
        }

        work(self).inspect_err(|error| {
            let file = self.disk.path(&segment_name(self.active.number));
            let why = format!("the store cannot write its log {file}: {error}");
            (self.failed)(&why);
            self.index.lock().fail(&why);
        })
    }

    fn append(&mut self, frames: &[Frame]) -> io::Result<()> {
        let size = frames.iter().map(Frame::size).sum();
        if !self.active.has_space(size) {
            self.start_next_segment(size)?;
        }

        let locations = self.active.write(frames, &mut self.buffer)?;
        let first = frames.iter().find(|frame| frame.kind == Kind::Entry).map(|frame| frame.index);
        self.index.lock().mark_durable(first, locations);

        // One large batch must not keep its buffer allocated forever.
        self.buffer.shrink_to(1 << 20);
        Ok(())
    }

    /// Starts the next segment, with space for at least `size` bytes.
    fn start_next_segment(&mut self, size: usize) -> io::Result<()> {
        let number = self.active.number + 1;
        let needed = size + Start::frame(u64::MAX)?.size();
        let (file, bytes) = self.space.next_segment(needed as u64)?;
        let next = Segment::initialize(file, number, bytes)?;
        self.space.name_segment(&segment_name(number))?;

        // Recovery requires that `meta` lists only segments that exist, and all that have entries.
        self.meta.active = number;
        self.write_meta()?;
        self.active = next;
        tracing::debug!(segment = number, bytes, "started a new log segment");
        Ok(())
    }

    fn save_vote(&mut self, vote: Vote) -> io::Result<()> {
        self.meta.vote = Some(vote);
        self.write_meta()
    }

    /// Writes `meta`, using the reserve if the disk is full.
    fn write_meta(&self) -> io::Result<()> {
        loop {
            match self.meta.write(&*self.disk) {
                Err(error) if is_full(&error) && self.space.release() => {}
                other => return other,
            }
        }
    }

    /// Discards the entries from `from` on, by appending a frame that says so.
    fn truncate(&mut self, from: u64) -> io::Result<()> {
        let before = from.checked_sub(1).and_then(|before| self.index.lock().location(before));
        let last = match before {
            None => None,
            Some(location) => {
                read_entries(&*self.disk, &[location])?.last().map(|entry| entry.log_id)
            }
        };

        self.append(&[Frame { kind: Kind::Truncate, index: from, payload: b"{}".to_vec() }])?;
        self.index.lock().truncate(from, last);
        tracing::info!(from, "discarded log entries that conflict with the leader's");
        Ok(())
    }

    /// Forgets the entries up to and including `upto`, and deletes the segments that hold no
    /// others.
    fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let oldest = {
            let mut index = self.index.lock();
            index.purge(upto);
            index.oldest_segment().unwrap_or(self.active.number)
        };

        // `meta` is written first: after a crash, it must not list a segment that is gone.
        let removed = self.meta.first..oldest;
        self.meta.purged = self.meta.purged.max(Some(upto));
        self.meta.first = oldest;
        self.write_meta()?;
        for number in removed {
            self.disk.remove(&segment_name(number))?;
        }
        tracing::debug!(upto = upto.index, "purged the log");

        self.space.refresh();
        Ok(())
    }
}
