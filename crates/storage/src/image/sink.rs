//! A file writer that hashes its data on separate threads, so that network reads, hashing and
//! writing run in parallel.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};

use bytes::Bytes as Chunk;
use novacron_model::units::Bytes;
use novacron_model::{Code, Error, Result};
use sha2::{Digest, Sha256};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::JoinHandle;

use super::checksum::{hash_up_to, hex};
use super::writeback::Writeback;
use super::{ReceivedSource, sparse};
use crate::io_error;

/// The number of chunks that may be queued for writing.
const QUEUE: usize = 16;

/// The size and hash state of the data written so far.
#[derive(Debug, Clone, Default)]
pub struct Written {
    pub size: u64,
    /// `None` until the existing data has been hashed.
    hash: Option<Sha256>,
}

/// Called on the sink's thread if the sink closes unfinished. Receives the durable state, or `None`
/// after a failure, when the state is unknown.
pub type AtEnd = Box<dyn FnOnce(Option<Written>) -> Result<()> + Send>;

pub struct Sink {
    path: PathBuf,
    commands: Option<Sender<WriterCommand>>,
    writer: Option<JoinHandle<Result<Written>>>,
    /// Bytes taken so far.
    pub size: u64,
    limit: Bytes,
}

enum WriterCommand {
    Write(Chunk),
    Restart,
    Finish,
}

impl Sink {
    pub fn create(path: &Path, limit: Bytes) -> Result<Self> {
        let file = File::create(path).map_err(io_error::at(path, "create"))?;
        Ok(Self::resume(path, file, (0, None), limit, None))
    }

    /// Appends to a file of length `size`. With a matching `known` hash state, the file is not
    /// reread.
    pub fn resume(
        path: &Path,
        file: File,
        (size, known): (u64, Option<Written>),
        limit: Bytes,
        at_end: Option<AtEnd>,
    ) -> Self {
        let known = known.filter(|known| known.size == size);
        let written = known.unwrap_or(Written { size, hash: None });

        let (commands, queue) = channel(QUEUE);
        let writer = Writer { path: path.to_owned(), file, written, at_end };
        let writer = Some(tokio::task::spawn_blocking(move || writer.run(queue)));
        Self { path: path.to_owned(), commands: Some(commands), writer, size, limit }
    }

    /// Fails early if `length` more bytes cannot fit.
    pub fn expect(&self, length: Option<u64>) -> Result<()> {
        let Some(length) = length else { return Ok(()) };
        self.check_limit(self.size.saturating_add(length))?;

        let stat = rustix::fs::statvfs(self.path.parent().unwrap_or(&self.path));
        match stat {
            Ok(stat) if stat.f_bavail.saturating_mul(stat.f_frsize) < length => {
                Err(io_error::full(&self.path))
            }
            _ => Ok(()),
        }
    }

    pub async fn write(&mut self, chunk: Chunk) -> Result<()> {
        self.size = self.size.saturating_add(chunk.len() as u64);
        self.check_limit(self.size)?;
        self.send_command(WriterCommand::Write(chunk)).await
    }

    /// Discards everything written so far.
    pub async fn restart(&mut self) -> Result<()> {
        self.size = 0;
        self.send_command(WriterCommand::Restart).await
    }

    /// Completes the file and returns once it is durable.
    pub async fn finish(mut self) -> Result<ReceivedSource> {
        self.send_command(WriterCommand::Finish).await?;
        let written = self.join_writer().await?;

        let hash = written.hash.unwrap_or_default();
        Ok(ReceivedSource { sha256: hex(&hash.finalize()), size: Bytes(written.size), boot: None })
    }

    /// Stops accepting data, waits for queued writes, and returns the file's size.
    pub async fn pause(mut self) -> Result<u64> {
        self.commands = None;
        self.join_writer().await.map(|written| written.size)
    }

    async fn send_command(&mut self, command: WriterCommand) -> Result<()> {
        let sent = match &self.commands {
            Some(commands) => commands.send(command).await.is_ok(),
            None => false,
        };
        if sent {
            return Ok(());
        }

        // The writer stops early only on an error.
        self.join_writer().await?;
        Err(Error::internal("the image's file was closed too early"))
    }

    async fn join_writer(&mut self) -> Result<Written> {
        let lost = || Error::internal("the image's file is closed already");
        let written = self.writer.take().ok_or_else(lost)?.await;
        written.map_err(|error| Error::internal(format!("the writer task failed: {error}")))?
    }

    fn check_limit(&self, size: u64) -> Result<()> {
        if size <= self.limit.0 {
            return Ok(());
        }
        let message = format!("the image is larger than {}", self.limit);
        Err(Error::new(Code::TooLarge, message).at("spec.source"))
    }
}

struct Writer {
    path: PathBuf,
    file: File,
    written: Written,
    at_end: Option<AtEnd>,
}

impl Writer {
    /// Writes the file. If it stays unfinished, tells `at_end` what is durable.
    fn run(mut self, commands: Receiver<WriterCommand>) -> Result<Written> {
        let at_end = self.at_end.take();
        let is_resumable = at_end.is_some();

        match self.write(commands, is_resumable) {
            Ok(is_finished) => {
                if !is_finished && let Some(at_end) = at_end {
                    at_end(Some(self.written.clone()))?;
                }
                Ok(self.written)
            }
            Err(write_error) => {
                if let Some(at_end) = at_end
                    && let Err(error) = at_end(None)
                {
                    let path = self.path.display();
                    tracing::warn!(%path, %error, "cannot reset an upload after a failed write");
                }
                Err(write_error)
            }
        }
    }

    /// Executes commands until `Finish` arrives or the channel closes, and returns whether `Finish`
    /// arrived. With `is_resumable`, an unfinished file is retained and must therefore be synced.
    fn write(&mut self, mut commands: Receiver<WriterCommand>, is_resumable: bool) -> Result<bool> {
        // The hash state is kept only in memory. Without it, the data so far is hashed again.
        let hash = match self.written.hash.take() {
            Some(hash) => hash,
            None => self.hash_existing()?,
        };
        let mut hasher = Hasher::start(hash);
        let mut writeback = Writeback::from(self.written.size);

        let mut finished = false;
        while let Some(command) = commands.blocking_recv() {
            match command {
                WriterCommand::Write(chunk) => {
                    hasher.update(chunk.clone());
                    self.append(&chunk)?;

                    // Start flushing early, so that the final sync waits only for the tail.
                    let begun = writeback.reach(&self.file, self.written.size);
                    begun.map_err(io_error::at(&self.path, "write"))?;
                }
                WriterCommand::Restart => {
                    self.written.size = 0;
                    hasher = Hasher::start(Sha256::new());
                    writeback = Writeback::from(0);
                    self.file.set_len(0).map_err(io_error::at(&self.path, "write"))?;
                }
                WriterCommand::Finish => {
                    finished = true;
                    break;
                }
            }
        }

        if finished || is_resumable {
            // `append` leaves holes for zeros, so the file is too short if the data ends in zeros.
            self.file.set_len(self.written.size).map_err(io_error::at(&self.path, "write"))?;
            self.file.sync_all().map_err(io_error::at(&self.path, "write"))?;
        }

        self.written.hash = Some(hasher.end()?);
        Ok(finished)
    }

    fn hash_existing(&self) -> Result<Sha256> {
        let bytes = self.written.size;
        if bytes == 0 {
            return Ok(Sha256::new());
        }

        tracing::debug!(path = %self.path.display(), bytes, "hashing a resumed upload again");
        hash_up_to(&self.file, [bytes]).map_err(io_error::at(&self.path, "read"))
    }

    fn append(&mut self, chunk: &[u8]) -> Result<()> {
        let at = self.written.size;
        sparse::write_at(&self.file, chunk, at).map_err(io_error::at(&self.path, "write"))?;
        self.written.size = at + chunk.len() as u64;
        Ok(())
    }
}

/// Hashes on a separate thread, because hashing takes about as long as writing.
struct Hasher {
    queue: SyncSender<Chunk>,
    thread: std::thread::JoinHandle<Sha256>,
}

impl Hasher {
    fn start(mut hash: Sha256) -> Self {
        let (queue, chunks) = sync_channel::<Chunk>(QUEUE);
        let thread = std::thread::spawn(move || {
            while let Ok(chunk) = chunks.recv() {
                hash.update(&chunk);
            }
            hash
        });
        Self { queue, thread }
    }

    /// Queues a chunk. The thread accepts chunks until the hasher is dropped.
    fn update(&self, chunk: Chunk) {
        let _ = self.queue.send(chunk);
    }

    fn end(self) -> Result<Sha256> {
        drop(self.queue);
        self.thread.join().map_err(|_| Error::internal("the hashing thread failed"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn failed_write_reports_no_durable_data() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read_only = File::open(file.path()).unwrap();
        let (sender, receiver) = std::sync::mpsc::channel();
        let at_end: AtEnd = Box::new(move |written| {
            let _ = sender.send(written.map(|written| written.size));
            Ok(())
        });
        let limit = Bytes::mib(1);
        let mut sink = Sink::resume(file.path(), read_only, (0, None), limit, Some(at_end));
        let _ = sink.write(Chunk::from_static(&[7; 4096])).await;
        assert!(sink.pause().await.is_err());
        assert_eq!(receiver.recv(), Ok(None));
    }
}
