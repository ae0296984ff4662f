//! Connections to HTTP targets, and their reuse.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::batch::Batched;
use super::body::RequestBody;
use super::{HEAD_MAX, LocalExecutor};
use crate::server::stream::Rewind;
use crate::server::target_stream::TargetStream;

/// How long after the start of its last request a connection may be reused, in milliseconds. Common
/// servers close idle connections after 5 s or more, and a request that races with that is lost.
const REUSE_LIMIT: u64 = 4000;
const IDLE_MAX: usize = 1024;

pub(in crate::server) type Http2 = http2::SendRequest<RequestBody>;
pub(in crate::server) type SendError = TrySendError<Request<RequestBody>>;

/// A socket whose failed writes never complete. A target may respond and close before it has read
/// the whole request; the read side then delivers that response, or the error.
struct Http1Stream(TargetStream);

fn pending_if_closed<T>(result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
    use io::ErrorKind::{BrokenPipe, ConnectionReset};
    match result {
        Poll::Ready(Err(error)) if matches!(error.kind(), BrokenPipe | ConnectionReset) => {
            Poll::Pending
        }
        result => result,
    }
}

impl AsyncRead for Http1Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Http1Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        pending_if_closed(Pin::new(&mut self.0).poll_write(context, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        pending_if_closed(Pin::new(&mut self.0).poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

/// Passes a connection's wake-ups on to the task that waits for it, if there is one.
#[derive(Default)]
struct WaitingTask(Mutex<Option<Waker>>);

impl WaitingTask {
    fn waker(&self) -> MutexGuard<'_, Option<Waker>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for WaitingTask {
    fn wake(self: Arc<Self>) {
        let waker = self.waker().take();
        waker.into_iter().for_each(Waker::wake);
    }
}

/// An HTTP/1 connection. It has no task of its own: the request that uses it drives it.
pub(in crate::server) struct Http1 {
    sender: http1::SendRequest<RequestBody>,
    connection: Option<http1::Connection<TokioIo<Batched<Http1Stream>>, RequestBody>>,
    task: Arc<WaitingTask>,
    /// Wakes `task`.
    waker: Waker,
    /// The socket, once HTTP has ended on it.
    released: Option<Rewind<Batched<Http1Stream>>>,
    /// It belongs to one client, because it began with a PROXY protocol header.
    pub is_private: bool,
}

impl Http1 {
    pub async fn handshake(stream: TargetStream) -> io::Result<Box<Self>> {
        let mut builder = http1::Builder::new();
        builder.max_buf_size(HEAD_MAX as usize).writev(false);
        let handshake = builder.handshake(TokioIo::new(Batched::new(Http1Stream(stream))));
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        let task = Arc::new(WaitingTask::default());
        Ok(Box::new(Self {
            sender,
            waker: task.clone().into(),
            task,
            connection: Some(connection),
            released: None,
            is_private: false,
        }))
    }

    /// Reads and writes what is possible. Errors reach the request or its body.
    pub fn drive(&mut self, context: &mut Context<'_>) {
        let Some(connection) = &mut self.connection else { return };
        *self.task.waker() = Some(context.waker().clone());
        let context = &mut Context::from_waker(&self.waker);
        if let Poll::Ready(result) = connection.poll_without_shutdown(context) {
            let parts = self
                .connection
                .take()
                .filter(|_| result.is_ok())
                .map(http1::Connection::into_parts);
            self.released =
                parts.map(|it| Rewind { unread: it.read_buf, inner: it.io.into_inner() });
        }
    }

    /// Wakes no task until it is driven again. Taking a chunk of the response would otherwise wake
    /// the task that takes it.
    pub fn forget_task(&self) {
        self.task.waker().take();
    }

    pub async fn send(
        &mut self,
        request: Box<Request<RequestBody>>,
    ) -> Result<Response<Incoming>, SendError> {
        // An exhausted task budget would defer the response to a waker that does nothing.
        let mut response = pin!(tokio::task::unconstrained(self.sender.try_send_request(*request)));
        poll_fn(|context| {
            self.drive(context);
            // Only the connection completes the response, so only the connection needs the waker.
            response.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        })
        .await
    }

    /// The socket, after a response that has switched protocols.
    pub(super) async fn into_upgraded(mut self: Box<Self>) -> Option<Rewind<TargetStream>> {
        let released = poll_fn(|context| {
            self.drive(context);
            if self.connection.is_none() {
                Poll::Ready(self.released.take())
            } else {
                Poll::Pending
            }
        });
        let Rewind { unread, inner } = released.await?;
        Some(Rewind { unread, inner: inner.into_inner().await?.0 })
    }

    /// Whether it can take a request. This also notices that the target has closed it.
    fn is_ready(&mut self) -> bool {
        self.drive(&mut Context::from_waker(Waker::noop()));
        self.connection.is_some() && self.sender.is_ready()
    }
}

/// Starts an HTTP/2 connection. It ends when its last sender and request are dropped.
pub(in crate::server) async fn http2_handshake(stream: TargetStream) -> io::Result<Http2> {
    let mut builder = http2::Builder::new(LocalExecutor);
    // All clients share the connection, so stalled streams must not use up its window.
    builder.initial_stream_window_size(super::HTTP2_STREAM_WINDOW);
    builder.initial_connection_window_size(1 << 30).max_header_list_size(HEAD_MAX);
    let handshake = builder.handshake(TokioIo::new(stream));
    let (sender, connection) = handshake.await.map_err(io::Error::other)?;
    tokio::task::spawn_local(connection);
    Ok(sender)
}

/// The idle connections of one target.
#[derive(Default)]
pub(in crate::server) struct Pool {
    /// With the time of their last use; the most recent last.
    http1: RefCell<Vec<(Box<Http1>, u64)>>,
    pub http2: RefCell<Option<Http2>>,
}

impl Pool {
    /// The connection may have been closed since; it then returns the request unsent.
    pub fn take(&self, now: u64) -> Option<Box<Http1>> {
        let (connection, used) = self.http1.borrow_mut().pop()?;
        (now < used + REUSE_LIMIT).then_some(connection)
    }

    pub fn put_back(&self, mut connection: Box<Http1>, used: u64) {
        connection.forget_task();
        if !connection.is_private
            && self.http1.borrow().len() < IDLE_MAX
            && (connection.sender.is_ready() || connection.is_ready())
        {
            self.http1.borrow_mut().push((connection, used));
        }
    }

    pub fn sweep(&self, now: u64) {
        let mut idle = self.http1.take();
        idle.retain_mut(|(connection, used)| now < *used + REUSE_LIMIT && connection.is_ready());
        self.http1.replace(idle);
    }

    pub fn clear(&self) {
        self.http1.take();
        self.http2.take();
    }
}
