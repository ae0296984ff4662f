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
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use novacron_base::task::spawn;
use parking_lot::Mutex;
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
const PING_INTERVAL: Duration = Duration::from_secs(3);
/// The connection is closed after this many unanswered pings in a row.
const MISSED_PINGS_MAX: u32 = 3;
const KEEP_ALIVE_CALL: u32 = 0;
const PING: &[u8] = b"";
const PONG: &[u8] = b"!";
/// The read buffer grows by `READ_BYTES` bytes when fewer than `FREE_BYTES_MIN` are free.
const READ_BYTES: usize = 64 << 10;
const FREE_BYTES_MIN: usize = 4 << 10;

/// Frames that are waiting to be written.
#[derive(Default)]
struct Outbox {
    frames: Mutex<Vec<u8>>,
    more: Notify,
}

impl Outbox {
    fn put(&self, call: u32, message: &[u8]) {
        let mut frames = self.frames.lock();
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
    pending: Arc<Mutex<PendingCalls>>,
    /// Cancelled when the connection closes.
    pub closed: CancellationToken,
    /// Closes the connection when the last clone is dropped.
    _close_on_drop: Arc<DropGuard>,
}

/// Calls that are waiting for a response.
#[derive(Default)]
struct PendingCalls {
    last: u32,
    calls: BTreeMap<u32, oneshot::Sender<Bytes>>,
}

/// Why a call got no response.
pub enum Failure {
    /// The message was not sent.
    NotSent,
    NoResponse,
}

impl RpcConnection {
    /// Runs the protocol on a stream until the stream breaks or the last clone is dropped.
    pub fn new(stream: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        let outbox = Arc::<Outbox>::default();
        let pending = Arc::<Mutex<PendingCalls>>::default();
        let closed = CancellationToken::new();
        let last_clone_dropped = CancellationToken::new();
        let connection = Self {
            outbox: outbox.clone(),
            pending: pending.clone(),
            closed: closed.clone(),
            _close_on_drop: Arc::new(last_clone_dropped.clone().drop_guard()),
        };

        spawn(async move {
            let on_response = |call, response| {
                if let Some(waiter) = pending.lock().calls.remove(&call) {
                    // The caller may have been cancelled.
                    let _ = waiter.send(response);
                }
            };
            let result = last_clone_dropped
                .run_until_cancelled(run_connection(stream, &outbox, on_response))
                .await;
            if let Some(Err(error)) = result {
                tracing::debug!(%error, "connection to another member closed");
            }

            // New calls are refused before the pending ones are failed, so none waits forever.
            // Clearing drops their senders, which each caller sees as `Failure::NoResponse`.
            closed.cancel();
            pending.lock().calls.clear();
        });
        connection
    }

    pub async fn call(&self, message: &[u8]) -> Result<Bytes, Failure> {
        let (response, receiver) = oneshot::channel();
        {
            let mut pending = self.pending.lock();
            if self.closed.is_cancelled() || message.len() > BYTES_MAX {
                return Err(Failure::NotSent);
            }

            // When the number wraps around, it skips that of the keep-alive.
            pending.last = pending.last.checked_add(1).unwrap_or(KEEP_ALIVE_CALL + 1);
            let call = pending.last;
            pending.calls.insert(call, response);
            self.outbox.put(call, message);
        }

        receiver.await.map_err(|_| Failure::NoResponse)
    }
}

/// The server end. If `handler` returns `None`, the connection is closed.
pub async fn serve(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    handler: impl Fn(Bytes) -> BoxFuture<'static, Option<Vec<u8>>>,
) -> io::Result<()> {
    let outbox = Arc::<Outbox>::default();
    let refused = CancellationToken::new();
    let on_request = |call, message| {
        let outbox = outbox.clone();
        let refused = refused.clone();
        let handling = handler(message);
        spawn(async move {
            match handling.await {
                Some(response) => outbox.put(call, &response),
                None => refused.cancel(),
            }
        });
    };

    let result = refused.run_until_cancelled(run_connection(stream, &outbox, on_request)).await;
    result.unwrap_or_else(|| Err(io::Error::other("a call was refused")))
}

/// Writes the outbox's frames and passes incoming ones to `on_frame`, until the stream breaks.
async fn run_connection(
    stream: impl AsyncRead + AsyncWrite,
    outbox: &Outbox,
    on_frame: impl FnMut(u32, Bytes),
) -> io::Result<()> {
    let (read, write) = tokio::io::split(stream);
    tokio::select! {
        ended = read_frames(read, outbox, on_frame) => ended,
        ended = write_frames(write, outbox) => ended,
    }
}

async fn write_frames(mut write: impl AsyncWrite + Unpin, outbox: &Outbox) -> io::Result<()> {
    loop {
        outbox.more.notified().await;
        let frames = std::mem::take(&mut *outbox.frames.lock());
        write.write_all(&frames).await?;
        write.flush().await?;
    }
}

/// Passes the call number and the message of each incoming frame to `on_frame`, and handles
/// keep-alives. Returns only with an error, when the stream ends or the peer stops answering pings.
async fn read_frames(
    mut read: impl AsyncRead + Unpin,
    outbox: &Outbox,
    mut on_frame: impl FnMut(u32, Bytes),
) -> io::Result<()> {
    let mut input = BytesMut::new();
    let mut missed_pings = 0;
    loop {
        if input.capacity() - input.len() < FREE_BYTES_MIN {
            input.reserve(READ_BYTES);
        }

        match tokio::time::timeout(PING_INTERVAL, read.read_buf(&mut input)).await {
            Ok(Ok(0)) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(Ok(_)) => missed_pings = 0,
            Ok(Err(error)) => return Err(error),
            Err(_elapsed) if missed_pings == MISSED_PINGS_MAX => {
                return Err(io::ErrorKind::TimedOut.into());
            }
            Err(_elapsed) => {
                missed_pings += 1;
                outbox.put(KEEP_ALIVE_CALL, PING);
            }
        }

        // A pong needs no handling: like any incoming data, it has reset `missed_pings`.
        while let Some((call, message)) = next_frame(&mut input)? {
            if call != KEEP_ALIVE_CALL {
                on_frame(call, message);
            } else if message == PING {
                outbox.put(KEEP_ALIVE_CALL, PONG);
            }
        }
    }
}

/// Removes a complete frame from the front of the buffer.
fn next_frame(input: &mut BytesMut) -> io::Result<Option<(u32, Bytes)>> {
    let Some(mut head) = input.get(..HEAD) else { return Ok(None) };
    let length = usize::try_from(head.get_u32_le()).map_err(io::Error::other)?;
    let call = head.get_u32_le();

    // The length counts the four bytes of the call's number, but not its own four.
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
