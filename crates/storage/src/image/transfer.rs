//! Transfers the files of an image or a volume from one node's pool to another's.
//!
//! ```text
//!  stream := piece* | 0 (u8) | SHA-256 of all preceding bytes
//!  piece  := length of the name (u8) | name | offset (u64) | length (u32) | bytes
//! ```
//!
//! Numbers are little-endian. Holes are skipped; the last piece of a file is empty, and its offset
//! is the file's size. The stream's checksum cannot detect corruption of the sender's own files.
//! The image's SHA-256 does, if the source file was kept unchanged.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes as Chunk;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use novacron_model::task::step as steps;
use novacron_model::units::Bytes;
use novacron_model::{Error, Result};
use sha2::{Digest, Sha256};
use tokio::sync::mpsc::{Sender, channel};
use tokio_util::io::{StreamReader, SyncIoBridge};
use tokio_util::sync::CancellationToken;

use super::bundle::{CancelOnDrop, is_plain};
use super::sparse::next_data;
use super::{Progress, report, sparse};
use crate::io_error;

/// The maximum size of a piece in bytes.
const PIECE: usize = 1 << 20;
/// Pieces that wait for the reader.
const QUEUE: usize = 4;
/// How often progress is reported.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// Streams the files of a flat directory. Dropping the stream stops the transfer.
pub fn send(dir: PathBuf) -> BoxStream<'static, Result<Chunk>> {
    spawn_sender(move |sender| sender.send_directory(&dir))
}

/// One file, which is called `name` on the other side.
pub fn send_file(path: PathBuf, name: &'static str) -> BoxStream<'static, Result<Chunk>> {
    spawn_sender(move |sender| sender.send_file(&path, name.as_bytes()))
}

/// Runs `work` on a blocking thread, and streams what it sends, followed by the checksum.
fn spawn_sender(
    work: impl FnOnce(&mut FileSender) -> Result<(), Option<Error>> + Send + 'static,
) -> BoxStream<'static, Result<Chunk>> {
    let (queue, receiver) = channel(QUEUE);
    tokio::task::spawn_blocking(move || {
        let mut sender = FileSender { queue, hash: Sha256::new() };
        if let Err(Some(error)) = work(&mut sender).and_then(|()| sender.send_trailer()) {
            // This fails only if the reader is gone.
            let _ = sender.queue.blocking_send(Err(error));
        }
    });

    stream::unfold(receiver, async |mut receiver| Some((receiver.recv().await?, receiver))).boxed()
}

struct FileSender {
    queue: Sender<Result<Chunk>>,
    hash: Sha256,
}

impl FileSender {
    /// `Err(None)` means that the reader is gone.
    fn send_directory(&mut self, dir: &Path) -> Result<(), Option<Error>> {
        for entry in std::fs::read_dir(dir).map_err(io_error::at(dir, "read"))? {
            let path = entry.map_err(io_error::at(dir, "read"))?.path();
            self.send_file(&path, path.file_name().unwrap_or_default().as_encoded_bytes())?;
        }
        Ok(())
    }

    fn send_trailer(&mut self) -> Result<(), Option<Error>> {
        self.send(vec![0])?;
        let sum = std::mem::take(&mut self.hash).finalize();
        self.send(sum.to_vec())
    }

    fn send_file(&mut self, path: &Path, name: &[u8]) -> Result<(), Option<Error>> {
        let unreadable = |error: io::Error| io_error::from_io(path, "read", &error);
        let file = File::open(path).map_err(unreadable)?;
        let size = file.metadata().map_err(unreadable)?.len();

        let mut at = 0;
        while let Some((data, hole)) = next_data(&file, size, at).map_err(unreadable)? {
            at = data;
            while at < hole {
                let length = usize::try_from(hole - at).unwrap_or(PIECE).min(PIECE);
                let mut piece = piece_header(name, at, length);
                let data_start = piece.len();
                piece.resize(data_start + length, 0);
                file.read_exact_at(&mut piece[data_start..], at).map_err(unreadable)?;
                self.send(piece)?;
                at += length as u64;
            }
        }

        // The empty piece gives the file its size, which may end in a hole.
        self.send(piece_header(name, size, 0))
    }

    fn send(&mut self, bytes: Vec<u8>) -> Result<(), Option<Error>> {
        self.hash.update(&bytes);
        self.queue.blocking_send(Ok(bytes.into())).map_err(|_| None)
    }
}

fn piece_header(name: &[u8], offset: u64, length: usize) -> Vec<u8> {
    let mut head = Vec::with_capacity(1 + name.len() + 12 + length);
    head.push(u8::try_from(name.len()).unwrap_or(0));
    head.extend(name);
    head.extend(offset.to_le_bytes());
    head.extend(u32::try_from(length).unwrap_or(0).to_le_bytes());
    head
}

/// Writes the files in the stream from [`send`] into the empty directory `to`, without syncing.
/// `total` is the approximate number of bytes, for progress reports. After an error or a
/// cancellation, the caller removes the directory.
pub async fn take(
    to: &Path,
    total: Bytes,
    bytes: BoxStream<'static, Result<Chunk>>,
    progress: Progress<'_>,
) -> Result<()> {
    // A blocking task cannot be aborted, so dropping this future sets a flag that the task checks.
    let cancel = Arc::new(AtomicBool::new(false));
    let _guard = CancelOnDrop(cancel.clone());

    // On cancellation, also end a stalled stream; its reader thread would block forever.
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    let bytes = bytes.take_until(stop.cancelled_owned()).boxed();

    let reader = StreamReader::new(bytes.map(|chunk| chunk.map_err(io::Error::other)));
    let from = SyncIoBridge::new(reader);
    let receiver = FileReceiver {
        from,
        hash: Sha256::new(),
        to: to.to_owned(),
        files: BTreeMap::new(),
        cancel,
    };
    let done = Arc::new(AtomicU64::new(0));
    let written = Arc::clone(&done);
    let mut writer = tokio::task::spawn_blocking(move || receiver.run(&written));

    loop {
        let received_bytes = done.load(Ordering::Relaxed).min(total.0);
        report(progress, steps::DOWNLOAD, received_bytes, total.0);

        if let Ok(joined) = tokio::time::timeout(REPORT_INTERVAL, &mut writer).await {
            return joined
                .map_err(|error| Error::internal(format!("the writer task failed: {error}")))?;
        }
    }
}

struct FileReceiver<R> {
    from: R,
    hash: Sha256,
    to: PathBuf,
    files: BTreeMap<String, File>,
    cancel: Arc<AtomicBool>,
}

impl<R: Read> FileReceiver<R> {
    /// Writes pieces until the trailer, and counts their bytes in `done`.
    fn run(mut self, done: &AtomicU64) -> Result<()> {
        let mut buffer = vec![0; PIECE];
        while !self.cancel.load(Ordering::Relaxed) {
            let [name_length] = self.read()?;
            if name_length == 0 {
                return self.check_sum();
            }

            let mut name = vec![0; usize::from(name_length)];
            self.fill(&mut name)?;
            let offset = u64::from_le_bytes(self.read()?);
            let length = u32::from_le_bytes(self.read()?);

            let piece = usize::try_from(length).ok().and_then(|length| buffer.get_mut(..length));
            let piece = piece.ok_or_else(damaged)?;
            self.fill(piece)?;

            self.write(name, offset, piece)?;
            done.fetch_add(u64::from(length), Ordering::Relaxed);
        }

        Err(Error::unavailable("the file transfer was cancelled"))
    }

    fn write(&mut self, name: Vec<u8>, offset: u64, piece: &[u8]) -> Result<()> {
        // The name comes from another node, and must not lead out of the directory.
        let name = String::from_utf8(name).ok().filter(|name| is_plain(name.as_bytes()));
        let name = name.ok_or_else(damaged)?;

        let path = self.to.join(&name);
        if !self.files.contains_key(&name) {
            let file = File::create_new(&path).map_err(io_error::at(&path, "create"))?;
            self.files.insert(name.clone(), file);
        }
        let Some(file) = self.files.get(&name) else { return Err(damaged()) };

        let written = match piece {
            [] => file.set_len(offset),
            _ => sparse::write_at(file, piece, offset),
        };
        written.map_err(io_error::at(&path, "write"))
    }

    fn check_sum(mut self) -> Result<()> {
        let found = self.hash.finalize();
        let mut sent = [0; 32];
        self.from.read_exact(&mut sent).map_err(read_error)?;
        if found[..] == sent { Ok(()) } else { Err(damaged()) }
    }

    fn read<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes).map(|()| bytes)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<()> {
        self.from.read_exact(bytes).map_err(read_error)?;
        self.hash.update(&*bytes);
        Ok(())
    }
}

fn damaged() -> Error {
    Error::unavailable("files were damaged in transit")
}

/// Converts a read error, preferring the stream's own error if it has one.
fn read_error(error: io::Error) -> Error {
    let ended = error.kind() == io::ErrorKind::UnexpectedEof;
    if let Some(inner) = error.into_inner()
        && let Ok(stream_error) = inner.downcast::<Error>()
    {
        return *stream_error;
    }

    let how = if ended { "ended early" } else { "broke" };
    Error::unavailable(format!("the stream of files {how}"))
}
