//! The RPC protocol between two members: framed messages, multiplexed on one connection, with
//! responses in any order. Raft messages are short and frequent, and each commit waits for them.
//! Directly on TLS, a call costs both members a fraction of an HTTP/2 request.
//!
//! ```text
//!  frame := length of the rest (u32) | number of the call (u32) | message      little endian
//! ```
//!
//! Call 0 is the keep-alive: a ping if its message is empty, otherwise a pong.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The ALPN protocol name (RFC 7301).
pub const PROTOCOL: &[u8] = b"novacron-calls/1";
const HEAD: usize = 8;
/// A longer message closes the connection. Log entries are the longest messages, and `log` keeps
/// them below this limit.
const BYTES_MAX: usize = 64 << 20;
/// A ping is sent after this long without incoming data.
const SILENCE: Duration = Duration::from_secs(3);
/// The connection is closed after this many unanswered pings in a row.
const SILENCES: u32 = 3;
const SIGN_OF_LIFE: u32 = 0;
/// The read buffer grows by `READ` bytes when fewer than `READ_LEAST` are free.
const READ: usize = 64 << 10;
const READ_LEAST: usize = 4 << 10;

/// Frames that are waiting to be written.
#[derive(Default)]
struct Outbox {
    frames: Mutex<Vec<u8>>,
    more: Notify,
}

impl Outbox {
    fn put(&self, call: u32, message: &[u8]) {
        let mut frames = lock(&self.frames);
        // Longer messages were rejected earlier.
        let length = u32::try_from(message.len() + 4).unwrap_or(u32::MAX);
        frames.reserve(HEAD + message.len());
        frames.extend(length.to_le_bytes());
        frames.extend(call.to_le_bytes());
        frames.extend(message);
        drop(frames);
        self.more.notify_one();
    }
}

/// The client end of an RPC connection. Clones share it.
#[derive(Clone)]
pub struct RpcConnection {
    outbox: Arc<Outbox>,
    open: Arc<Mutex<Open>>,
    /// Cancelled when the connection closes.
    pub over: CancellationToken,
    /// Closes the connection when the last clone is dropped.
    _held: Arc<DropGuard>,
}

/// Calls that are waiting for a response.
#[derive(Default)]
struct Open {
    last: u32,
    calls: BTreeMap<u32, oneshot::Sender<Bytes>>,
}

/// Why a call got no response.
pub enum Failure {
    /// The message was not sent.
    NotSent,
    NoAnswer,
}

impl RpcConnection {
    /// Runs the protocol on a stream until the stream breaks or the last clone is dropped.
    pub fn new(stream: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        let (outbox, open) = (Arc::<Outbox>::default(), Arc::<Mutex<Open>>::default());
        let (over, unheld) = (CancellationToken::new(), CancellationToken::new());
        let line = Self {
            outbox: outbox.clone(),
            open: open.clone(),
            over: over.clone(),
            _held: Arc::new(unheld.clone().drop_guard()),
        };
        tokio::spawn(async move {
            let answered = |call, answer| {
                if let Some(waits) = lock(&open).calls.remove(&call) {
                    // The caller may have been cancelled.
                    let _ = waits.send(answer);
                }
            };
            let spoken = unheld.run_until_cancelled(speak(stream, &outbox, answered)).await;
            if let Some(Err(error)) = spoken {
                tracing::debug!(%error, "connection to another member closed");
            }
            over.cancel();
            lock(&open).calls.clear();
        });
        line
    }

    pub async fn call(&self, message: &[u8]) -> Result<Bytes, Failure> {
        let (answer, answered) = oneshot::channel();
        {
            let mut open = lock(&self.open);
            if self.over.is_cancelled() || message.len() > BYTES_MAX {
                return Err(Failure::NotSent);
            }
            open.last = open.last.checked_add(1).unwrap_or(SIGN_OF_LIFE + 1);
            let call = open.last;
            open.calls.insert(call, answer);
            self.outbox.put(call, message);
        }
        answered.await.map_err(|_| Failure::NoAnswer)
    }
}

/// The server end. If `answer` returns `None`, the connection is closed.
pub async fn serve(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    answer: impl Fn(Bytes) -> BoxFuture<'static, Option<Vec<u8>>>,
) -> io::Result<()> {
    let outbox = Arc::<Outbox>::default();
    let refused = CancellationToken::new();
    let asked = |call, message| {
        let (outbox, refused, answer) = (outbox.clone(), refused.clone(), answer(message));
        tokio::spawn(async move {
            match answer.await {
                Some(answer) => outbox.put(call, &answer),
                None => refused.cancel(),
            }
        });
    };
    let spoken = refused.run_until_cancelled(speak(stream, &outbox, asked)).await;
    spoken.unwrap_or_else(|| Err(io::Error::other("a call was refused")))
}

/// Writes the outbox's frames and passes incoming ones to `take`, until the stream breaks.
async fn speak(
    stream: impl AsyncRead + AsyncWrite,
    outbox: &Outbox,
    take: impl FnMut(u32, Bytes),
) -> io::Result<()> {
    let (read, write) = tokio::io::split(stream);
    tokio::select! {
        ended = listen(read, outbox, take) => ended,
        ended = tell(write, outbox) => ended,
    }
}

async fn tell(mut write: impl AsyncWrite + Unpin, outbox: &Outbox) -> io::Result<()> {
    loop {
        outbox.more.notified().await;
        let frames = std::mem::take(&mut *lock(&outbox.frames));
        write.write_all(&frames).await?;
        write.flush().await?;
    }
}

async fn listen(
    mut read: impl AsyncRead + Unpin,
    outbox: &Outbox,
    mut take: impl FnMut(u32, Bytes),
) -> io::Result<()> {
    let (mut input, mut silences) = (BytesMut::new(), 0);
    loop {
        if input.capacity() - input.len() < READ_LEAST {
            input.reserve(READ);
        }
        match tokio::time::timeout(SILENCE, read.read_buf(&mut input)).await {
            Ok(Ok(0)) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(came) => {
                came?;
                silences = 0;
            }
            Err(_) if silences == SILENCES => return Err(io::ErrorKind::TimedOut.into()),
            Err(_) => {
                silences += 1;
                outbox.put(SIGN_OF_LIFE, &[]);
            }
        }
        while let Some((call, message)) = next_frame(&mut input)? {
            match (call, message.is_empty()) {
                (SIGN_OF_LIFE, true) => outbox.put(SIGN_OF_LIFE, b"!"),
                (SIGN_OF_LIFE, false) => {}
                _ => take(call, message),
            }
        }
    }
}

/// Removes a complete frame from the front of the buffer.
fn next_frame(input: &mut BytesMut) -> io::Result<Option<(u32, Bytes)>> {
    let Some(head) = input.first_chunk::<HEAD>() else { return Ok(None) };
    let [length, call] =
        [0, 4].map(|at| head[at..].first_chunk().map_or(0, |word| u32::from_le_bytes(*word)));
    let length = usize::try_from(length).map_err(io::Error::other)?;
    if !(4..=BYTES_MAX + 4).contains(&length) {
        return Err(io::Error::other("invalid frame length"));
    }
    if input.len() < 4 + length {
        return Ok(None);
    }
    let mut frame = input.split_to(4 + length);
    frame.advance(HEAD);
    Ok(Some((call, frame.freeze())))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
