//! The daemon's side of `novacron file-reader`, which parses a guest's disk. This side serves its
//! reads, and trusts nothing that it sends.

use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use novacron_backup::BlockSource;
use novacron_guestfs::protocol::{CHUNK_BYTES_MAX, Message, Request};
use novacron_model::backup::files::FileListing;
use novacron_model::{Code, Error, Result};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::backup::engine_error;

/// For a listing, for planning an archive, and for each piece of a download.
const STEP_TIMEOUT: Duration = Duration::from_mins(2);
const LINE_BYTES_MAX: u64 = 16 << 20;

pub(crate) fn reader_failed() -> Error {
    Error::conflict("the file system cannot be read: it is damaged or too large")
}

/// The process is killed when this is dropped.
pub(crate) struct Reader {
    disk: Arc<dyn BlockSource>,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    _process: Child,
}

impl Reader {
    /// Starts a reader that lists or downloads `path`, whose first part is a name for the disk.
    pub async fn spawn(
        disk: Arc<dyn BlockSource>,
        path: &[String],
        download: bool,
    ) -> Result<Self> {
        let request = Request { disk_size: disk.size(), path: path.to_vec(), download };
        Self::start(disk, &request).await.map_err(|error| {
            Error::unavailable(format!("cannot start the process that reads the disk: {error}"))
        })
    }

    async fn start(disk: Arc<dyn BlockSource>, request: &Request) -> io::Result<Self> {
        // The running executable, even if an upgrade has replaced the file on disk.
        let mut command = Command::new("/proc/self/exe");
        command.arg("file-reader").env_clear().current_dir("/").kill_on_drop(true);
        // The allocator's usual reservation of 1 GiB would use up the memory limit in advance.
        command.env("MIMALLOC_ARENA_RESERVE", "32MiB");

        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let mut input = process.stdin.take().ok_or(io::ErrorKind::Other)?;
        let output = process.stdout.take().ok_or(io::ErrorKind::Other)?;

        input.write_all(&[serde_json::to_vec(request)?, vec![b'\n']].concat()).await?;
        Ok(Self { disk, input, output: BufReader::new(output), _process: process })
    }

    pub async fn listing(&mut self) -> Result<FileListing> {
        match self.next().await? {
            (Message::Listing(listing), _) => Ok(*listing),
            _ => Err(reader_failed()),
        }
    }

    /// The next message that is not a read, with its bytes.
    pub async fn next(&mut self) -> Result<(Message, Vec<u8>)> {
        let result = tokio::time::timeout(STEP_TIMEOUT, self.serve_reads()).await;
        result.unwrap_or_else(|_| {
            Err(Error::new(Code::Timeout, "reading the file system took too long"))
        })
    }

    /// Answers the reader process's requests for parts of the disk, until it sends another message.
    /// Returns that message and its payload, which is empty except for `Data`. Each message is a
    /// line of JSON, and the raw payload follows it.
    async fn serve_reads(&mut self) -> Result<(Message, Vec<u8>)> {
        loop {
            // A crafted disk may have taken the process over, so every length has a limit.
            let mut line = Vec::new();
            let mut limited = (&mut self.output).take(LINE_BYTES_MAX);
            limited.read_until(b'\n', &mut line).await.map_err(|_| reader_failed())?;

            // A line that the limit or the process's exit has cut short fails to parse.
            match novacron_model::json::from_bytes(&line).map_err(|_| reader_failed())? {
                Message::Read { length, .. } | Message::Data { length }
                    if length > CHUNK_BYTES_MAX =>
                {
                    return Err(reader_failed());
                }
                Message::Read { offset, length } => {
                    let bytes = self.disk.read_at(offset, length).await.map_err(engine_error)?;
                    self.input.write_all(&bytes).await.map_err(|_| reader_failed())?;
                }
                Message::Data { length } => {
                    let mut bytes = vec![0; length];
                    self.output.read_exact(&mut bytes).await.map_err(|_| reader_failed())?;
                    return Ok((Message::Data { length }, bytes));
                }
                Message::Failed(error) => return Err(error),
                message => return Ok((message, Vec::new())),
            }
        }
    }
}
