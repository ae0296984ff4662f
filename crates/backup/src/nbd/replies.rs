//! Receives an NBD server's replies, and matches them with the client's outstanding requests.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use bytes::Buf;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::oneshot;

use super::protocol::{
    PAYLOAD_MAX, Request, SIMPLE_REPLY_MAGIC, STRUCTURED_REPLY_MAGIC, chunk, command, ensure,
    read_sized, violation,
};

/// The client asks for the allocation, the allocation depth and one bitmap.
const CONTEXTS_MAX: usize = 3;
/// The most content chunks of a reply: one for each sector of the largest read.
const CHUNKS_MAX: usize = PAYLOAD_MAX as usize / 512;

/// A complete, successful reply.
#[derive(Default)]
pub struct Reply {
    pub data: Vec<u8>,
    /// Lengths and flags, by metadata context id.
    pub extents: BTreeMap<u32, Vec<(u32, u32)>>,
}

/// Why a request failed.
pub struct Failure {
    /// The server's error number, if it sent one.
    pub number: Option<u32>,
    pub text: String,
}

impl Failure {
    pub fn other(text: impl Into<String>) -> Self {
        Self { number: None, text: text.into() }
    }

    /// Parses the payload of an error chunk.
    fn from_chunk(mut payload: &[u8]) -> io::Result<Self> {
        let number = payload.try_get_u32()?;
        let length = payload.try_get_u16()?;
        let text = payload.get(..usize::from(length)).ok_or_else(|| violation("bad error"))?;
        Ok(Self::reported(number, &String::from_utf8_lossy(text)))
    }

    fn reported(number: u32, text: &str) -> Self {
        let text = format!("the server reported error {number} {text}");
        Self { number: Some(number), text: text.trim_end().to_owned() }
    }
}

type ReplyResult = Result<Reply, Failure>;

struct Pending {
    request: Request,
    reply: Reply,
    /// The parts of `reply.data` that the server has sent.
    covered: Vec<Range<usize>>,
    error: Option<Failure>,
    done: oneshot::Sender<ReplyResult>,
}

#[derive(Default)]
struct State {
    next_cookie: u64,
    pending: BTreeMap<u64, Pending>,
    closed: Option<String>,
}

/// The outstanding requests of a connection.
#[derive(Default)]
pub struct Outstanding(Mutex<State>);

impl Outstanding {
    /// Assigns the request's cookie. The receiver fails if the connection closes.
    pub fn register(&self, request: &mut Request) -> oneshot::Receiver<ReplyResult> {
        let (done, receiver) = oneshot::channel();
        let mut reply = Reply::default();
        if request.command == command::READ {
            reply.data = vec![0; request.length as usize];
        }

        let mut state = self.lock();
        state.next_cookie += 1;
        request.cookie = state.next_cookie;

        // On a closed connection `done` is dropped, which fails the receiver.
        if state.closed.is_none() {
            let pending =
                Pending { request: *request, reply, covered: Vec::new(), error: None, done };
            state.pending.insert(request.cookie, pending);
        }
        receiver
    }

    pub fn close(&self, error: &io::Error) {
        let mut state = self.lock();
        state.closed = Some(format!("the connection closed: {error}"));
        state.pending.clear();
    }

    pub fn close_reason(&self) -> String {
        self.lock().closed.clone().unwrap_or_else(|| "the connection closed".into())
    }

    /// Receives replies and completes their requests, until the connection fails. The caller must
    /// then call [`Self::close`], which fails the requests that are still pending.
    pub async fn receive(&self, mut stream: impl AsyncRead + Unpin) -> io::Result<()> {
        loop {
            let magic = stream.read_u32().await?;
            ensure(matches!(magic, SIMPLE_REPLY_MAGIC | STRUCTURED_REPLY_MAGIC), "bad magic")?;
            // A simple reply has its error here. A chunk has 16 bits of flags, then its type.
            let word = stream.read_u32().await?;
            let cookie = stream.read_u64().await?;

            // The request leaves the map, so that no lock is held while its payload is read.
            let pending = self.lock().pending.remove(&cookie);
            let mut pending = pending.ok_or_else(|| violation("reply to no request"))?;

            let is_simple = magic == SIMPLE_REPLY_MAGIC;
            let received = if is_simple {
                pending.read_simple(&mut stream, word).await
            } else {
                pending.read_chunk(&mut stream, word as u16).await
            };
            if let Err(error) = received {
                // Dropping `pending` wakes its requester, which then reads why the connection
                // closed. The reason must therefore be recorded first.
                self.close(&error);
                return Err(error);
            }

            // A structured reply can have several chunks. Its request stays pending until the last.
            let chunk_flags = (word >> 16) as u16;
            if is_simple || (chunk_flags & chunk::FLAG_DONE) != 0 {
                pending.complete();
            } else {
                self.lock().pending.insert(cookie, pending);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl Pending {
    async fn read_simple(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        error: u32,
    ) -> io::Result<()> {
        if error == 0 {
            stream.read_exact(&mut self.reply.data).await?;
            self.covered.push(0..self.reply.data.len());
        } else {
            self.error = Some(Failure::reported(error, ""));
        }
        Ok(())
    }

    /// Reads the length and payload of one chunk of a structured reply, and adds it to the reply.
    ///
    /// An error chunk fails only its request. An error from this function ends the connection.
    async fn read_chunk(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        kind: u16,
    ) -> io::Result<()> {
        // Data goes straight to the reply's buffer. Its length includes the 8 bytes of the offset.
        // `record_content` rejects a chunk that is empty or lies outside the buffer.
        if kind == chunk::OFFSET_DATA {
            let length = stream.read_u32().await?.saturating_sub(8);
            let offset = stream.read_u64().await?;
            let range = self.record_content(offset, length)?;
            stream.read_exact(&mut self.reply.data[range]).await?;
            return Ok(());
        }

        let payload = read_sized(stream, PAYLOAD_MAX).await?;
        let mut payload = &payload[..];
        match kind {
            chunk::NONE => ensure(payload.is_empty(), "payload in an empty chunk")?,
            chunk::OFFSET_HOLE => {
                // The buffer starts as zeros, so a hole is only recorded.
                let offset = payload.try_get_u64()?;
                let length = payload.try_get_u32()?;
                self.record_content(offset, length)?;
            }
            chunk::BLOCK_STATUS => self.add_block_status(payload)?,
            _ if kind & chunk::ERROR_BIT != 0 => self.error = Some(Failure::from_chunk(payload)?),
            _ => return Err(violation("unknown chunk type")),
        }
        Ok(())
    }

    /// Records the extents of one metadata context.
    fn add_block_status(&mut self, mut payload: &[u8]) -> io::Result<()> {
        ensure(self.reply.extents.len() < CONTEXTS_MAX, "too many contexts")?;
        let context = payload.try_get_u32()?;

        let mut extents = Vec::new();
        while !payload.is_empty() {
            let length = payload.try_get_u32()?;
            let flags = payload.try_get_u32()?;
            extents.push((length, flags));
        }
        ensure(self.reply.extents.insert(context, extents).is_none(), "repeated context")
    }

    /// Records a content chunk, and returns its place in the buffer.
    fn record_content(&mut self, offset: u64, length: u32) -> io::Result<Range<usize>> {
        let outside = || violation("data outside the request");
        let start = offset.checked_sub(self.request.offset).ok_or_else(outside)? as usize;
        let range = start..start.saturating_add(length as usize);
        if range.is_empty() || range.end > self.reply.data.len() {
            return Err(outside());
        }

        ensure(self.covered.len() < self.reply.data.len().min(CHUNKS_MAX), "too many chunks")?;
        self.covered.push(range.clone());
        Ok(range)
    }

    /// Whether the server has sent each byte exactly once. A gap would be taken for zeros.
    fn check_coverage(&mut self) -> bool {
        self.covered.sort_unstable_by_key(|range| range.start);

        let mut end = 0;
        for part in &self.covered {
            if part.start != end {
                return false;
            }
            end = part.end;
        }
        end == self.reply.data.len()
    }

    fn complete(mut self) {
        let is_covered = self.check_coverage();
        let outcome = match self.error {
            Some(error) => Err(error),
            None if is_covered => Ok(self.reply),
            None => Err(Failure::other("the server's reply has gaps or overlaps")),
        };

        // The caller may have been cancelled.
        let _ = self.done.send(outcome);
    }
}
