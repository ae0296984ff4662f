//! An NBD client for reading and writing a disk, and for its allocation and a dirty bitmap.

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use novacron_base::task::spawn;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::mpsc;

use super::client_handshake::{Export, negotiate};
use super::protocol::{
    ALLOCATION_DEPTH, BASE_ALLOCATION, ERROR_NO_SPACE, Request, STATE_DIRTY, STATE_HOLE,
    STATE_ZERO, command, send,
};
use super::replies::{Failure, Outstanding, Reply};
use crate::block::{checked_range, push_merged};
use crate::{BlockSink, BlockSource, Error, Result};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
const STATUS_LENGTH_MAX: u64 = 1 << 30;
/// A dirty bitmap is read in parts of this size.
const DIRTY_WINDOW_BYTES: usize = 16 << 30;
/// With more dirty ranges, those that are at least this close to each other are merged.
const DIRTY_RANGES_MAX: usize = 4 << 20;
const DIRTY_GAP_MIN: u64 = 4096;

/// A connection to one export. Concurrent reads are pipelined. Dropping it disconnects.
pub struct NbdClient {
    name: String,
    export: Export,
    bitmap_context: Option<u32>,
    outstanding: Arc<Outstanding>,
    requests: mpsc::UnboundedSender<(Request, Bytes)>,
}

impl NbdClient {
    /// Like [`Self::connect`], over a Unix socket.
    pub async fn connect_unix(path: &Path, export: &str, bitmap: Option<&str>) -> Result<Self> {
        let stream = UnixStream::connect(path).await;
        let stream = stream.map_err(|e| failure(export, format!("{}: {e}", path.display())))?;
        Self::connect(stream, export, bitmap).await
    }

    /// Opens an export. Fails with [`Error::NotFound`] if it does not offer the dirty `bitmap`.
    pub async fn connect<S>(stream: S, export: &str, bitmap: Option<&str>) -> Result<Self>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        Self::open(stream, export, &[BASE_ALLOCATION, ALLOCATION_DEPTH], bitmap).await
    }

    /// Opens an export only for [`Self::dirty_ranges`].
    ///
    /// A server answers each query for all of the connection's contexts. This one has no others,
    /// so the time does not depend on how much of the disk is allocated.
    pub async fn connect_for_bitmap<S>(stream: S, export: &str, bitmap: &str) -> Result<Self>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        Self::open(stream, export, &[], Some(bitmap)).await
    }

    async fn open<S>(
        mut stream: S,
        export: &str,
        contexts: &[&str],
        bitmap: Option<&str>,
    ) -> Result<Self>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let name = export.to_owned();
        let bitmap_query = bitmap.map(|bitmap| format!("qemu:dirty-bitmap:{bitmap}"));
        let mut contexts: Vec<String> = contexts.iter().copied().map(str::to_owned).collect();
        contexts.extend(bitmap_query.clone());

        let export =
            tokio::time::timeout(HANDSHAKE_TIMEOUT, negotiate(&mut stream, &name, &contexts))
                .await
                .map_err(|_| failure(&name, "the handshake timed out"))?
                .map_err(|error| failure(&name, error))?;
        let bitmap_context = bitmap_query.and_then(|query| export.contexts.get(&query).copied());

        // The task starts even if the bitmap is missing. Returning that error drops `requests`,
        // upon which the task sends a disconnect request and ends.
        let outstanding = Arc::new(Outstanding::default());
        let (requests, queue) = mpsc::unbounded_channel();
        spawn(run_connection(stream, queue, outstanding.clone()));

        if let Some(bitmap) = bitmap
            && bitmap_context.is_none()
        {
            let what = format!("dirty bitmap \"{bitmap}\" of NBD export \"{name}\"");
            return Err(Error::NotFound(what));
        }
        Ok(Self { name, export, bitmap_context, outstanding, requests })
    }

    /// The byte ranges that are set in the bitmap named when connecting.
    pub async fn dirty_ranges(&self) -> Result<Vec<Range<u64>>> {
        let context = self
            .bitmap_context
            .ok_or_else(|| Error::Invalid("the NBD connection has no dirty bitmap".into()))?;

        let mut ranges: Vec<Range<u64>> = Vec::new();
        let mut gap_bytes = DIRTY_GAP_MIN;
        for start in (0..self.export.size).step_by(DIRTY_WINDOW_BYTES) {
            let window = start..self.export.size.min(start + DIRTY_WINDOW_BYTES as u64);
            for range in
                self.select_ranges(context, window, |flags| flags & STATE_DIRTY != 0).await?
            {
                push_merged(&mut ranges, range);
            }

            // Scattered writes to a large disk could take gigabytes to list. It is safe to list
            // more than has changed.
            while ranges.len() > DIRTY_RANGES_MAX {
                ranges.dedup_by(|next, kept| {
                    let is_close = next.start - kept.end <= gap_bytes;
                    if is_close {
                        kept.end = next.end;
                    }
                    is_close
                });
                if ranges.len() > DIRTY_RANGES_MAX / 2 {
                    gap_bytes *= 2;
                }
            }
        }
        Ok(ranges)
    }

    /// The parts of `range` that are neither zeros nor holes. A hole may still hold data.
    pub async fn data_ranges(&self, range: Range<u64>) -> Result<Vec<Range<u64>>> {
        let is_data = |flags: u32| flags & (STATE_HOLE | STATE_ZERO) == 0;
        match self.export.contexts.get(BASE_ALLOCATION) {
            Some(id) => self.select_ranges(*id, range, is_data).await,
            None => Ok(vec![range]),
        }
    }

    /// The parts of `range` whose data is only in the backing image. QEMU must export the allocation
    /// depth.
    pub async fn backing_ranges(&self, range: Range<u64>) -> Result<Vec<Range<u64>>> {
        let context = self.export.contexts.get(ALLOCATION_DEPTH);
        let context = *context.ok_or_else(|| failure(&self.name, "it has no allocation depth"))?;

        let mut ranges = Vec::new();
        for data in self.allocated(range).await? {
            ranges.extend(self.select_ranges(context, data, |depth| depth != 1).await?);
        }
        Ok(ranges)
    }

    /// Makes QEMU copy a range of at most 32 MiB from the backing image, except what the top layer
    /// has already.
    pub async fn cache(&self, range: Range<u64>) -> Result<()> {
        self.request_range(command::CACHE, range).await
    }

    /// Discards a range of a writable export.
    pub async fn trim(&self, range: Range<u64>) -> Result<()> {
        self.request_range(command::TRIM, range).await
    }

    /// Sends a command without data for a range of any length.
    async fn request_range(&self, command: u16, range: Range<u64>) -> Result<()> {
        for at in range.clone().step_by(STATUS_LENGTH_MAX as usize) {
            self.request(command, at, STATUS_LENGTH_MAX.min(range.end - at)).await?;
        }
        Ok(())
    }

    /// The parts of `range` whose block status in a metadata context has flags that `select`
    /// accepts.
    async fn select_ranges(
        &self,
        context: u32,
        range: Range<u64>,
        select: fn(u32) -> bool,
    ) -> Result<Vec<Range<u64>>> {
        // Requests must cover whole blocks, so the range is widened here, and each extent is
        // clipped to `range` below.
        let Range { start: mut at, end } = self.align(&range);
        let mut selected = Vec::new();
        while at < end {
            let length = (end - at).min(STATUS_LENGTH_MAX);
            let mut reply = self.request(command::BLOCK_STATUS, at, length).await?;

            // An empty status would not advance the loop.
            let extents = reply.extents.remove(&context).unwrap_or_default();
            if extents.is_empty() || extents.iter().any(|(length, _)| *length == 0) {
                return Err(failure(&self.name, "the server sent an empty block status"));
            }

            // A reply may cover less than the request, and its last extent may cover more.
            for (length, flags) in extents {
                let next = at + u64::from(length);
                if select(flags) {
                    push_merged(&mut selected, at.max(range.start)..next.min(range.end));
                }
                at = next;
            }
        }
        Ok(selected)
    }

    /// Widens a range to whole blocks, within the export.
    fn align(&self, range: &Range<u64>) -> Range<u64> {
        let Export { block_min, size, .. } = self.export;
        let start = range.start - range.start % block_min;
        let end = range.end.min(size).next_multiple_of(block_min).min(size);
        start..end
    }

    async fn request(&self, command: u16, offset: u64, length: u64) -> Result<Reply> {
        self.request_with(command, offset, length, Bytes::new()).await
    }

    async fn request_with(
        &self,
        command: u16,
        offset: u64,
        length: u64,
        payload: Bytes,
    ) -> Result<Reply> {
        let mut request = Request { command, offset, length: length as u32, ..Request::default() };
        let reply = self.outstanding.register(&mut request);
        // If the connection has closed, `reply` fails.
        let _ = self.requests.send((request, payload));

        let outcome =
            reply.await.unwrap_or_else(|_| Err(Failure::other(self.outstanding.close_reason())));
        outcome.map_err(|why| match why.number {
            Some(ERROR_NO_SPACE) => Error::Full(why.text),
            _ => failure(&self.name, format!("at offset {offset}, {}", why.text)),
        })
    }
}

#[async_trait]
impl BlockSource for NbdClient {
    fn size(&self) -> u64 {
        self.export.size
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes> {
        let Range { start, end } = self.align(&checked_range(offset, length as u64, self.size())?);

        let mut data = Vec::new();
        for at in (start..end).step_by(self.export.payload_max as usize) {
            let piece =
                self.request(command::READ, at, self.export.payload_max.min(end - at)).await?;
            // Most reads are one piece, which is not copied.
            if data.is_empty() {
                data = piece.data;
            } else {
                data.extend_from_slice(&piece.data);
            }
        }

        let skip = (offset - start) as usize;
        Ok(Bytes::from(data).slice(skip..skip + length))
    }

    async fn allocated(&self, range: Range<u64>) -> Result<Vec<Range<u64>>> {
        match self.export.contexts.get(BASE_ALLOCATION) {
            // Only the zero flag describes the content: a hole need not read as zeros.
            Some(id) => self.select_ranges(*id, range, |flags| flags & STATE_ZERO == 0).await,
            None => Ok(vec![range]),
        }
    }
}

/// The export must be writable, and ranges must be aligned to its blocks.
#[async_trait]
impl BlockSink for NbdClient {
    async fn write_at(&self, mut offset: u64, mut data: Bytes) -> Result<()> {
        while !data.is_empty() {
            let piece = data.split_to(data.len().min(self.export.payload_max as usize));
            let length = piece.len() as u64;
            self.request_with(command::WRITE, offset, length, piece).await?;
            offset += length;
        }
        Ok(())
    }

    async fn write_zeros(&self, range: Range<u64>) -> Result<()> {
        self.request_range(command::WRITE_ZEROES, range).await
    }

    async fn flush(&self) -> Result<()> {
        self.request(command::FLUSH, 0, 0).await.map(drop)
    }
}

impl fmt::Debug for NbdClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NbdClient({:?}, {:?})", self.name, self.export)
    }
}

fn failure(export: &str, why: impl fmt::Display) -> Error {
    Error::Disk(format!("NBD export \"{export}\": {why}"))
}

/// Owns the stream, so that a cancelled caller never leaves half a message on it.
async fn run_connection(
    stream: impl AsyncRead + AsyncWrite,
    mut queue: mpsc::UnboundedReceiver<(Request, Bytes)>,
    outstanding: Arc<Outstanding>,
) {
    let (reader, mut writer) = tokio::io::split(stream);
    let transmit = async {
        while let Some((request, payload)) = queue.recv().await {
            writer.write_all(&request.encode()).await?;
            send(&mut writer, &payload).await?;
        }

        // The queue ends when the client is dropped.
        let disconnect = Request { command: command::DISCONNECT, ..Request::default() };
        send(&mut writer, &disconnect.encode()).await?;
        writer.shutdown().await
    };

    let result = tokio::select! {
        result = transmit => result,
        result = outstanding.receive(BufReader::new(reader)) => result,
    };
    outstanding.close(&result.err().unwrap_or_else(|| io::ErrorKind::NotConnected.into()));
}
