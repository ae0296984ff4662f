//! Serves HTTP/1 and HTTP/2 connections. `hyper` parses and frames the clients' messages.

mod attempt;
mod batch;
pub(super) mod body;
mod exchange;
mod forward;
mod forwarded;
mod headers;
pub(super) mod http1;
mod routing;
pub(super) mod sign_in;
pub(super) mod upstream;

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use hyper::server::conn;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt;

use super::connection::{Connection, Phase};
use super::limits::Violation;
use super::stream::{Client, Rewind, Transport};
use super::target::Lease;
use super::target_stream::TargetStream;
use super::tunnel;
use batch::Batched;
use body::ResponseBody;

/// The largest request or response head, in bytes.
const HEAD_MAX: u32 = 64 << 10;
const HTTP2_STREAMS_MAX: u32 = 100;
/// The request body bytes that an HTTP/2 client may send ahead, per stream and per connection.
const HTTP2_STREAM_WINDOW: u32 = 256 << 10;
const HTTP2_CONNECTION_WINDOW: u32 = 1 << 20;

/// The state that a connection's requests share.
struct Session {
    connection: Rc<Connection>,
    /// The address that the client has connected to.
    local: SocketAddr,
    is_secure: bool,
    is_http2: bool,
    forwarded_for: HeaderValue,
    /// A request's body was not read to its end, so the parser cannot be replaced.
    is_mid_body: Cell<bool>,
    /// Request bodies that are still being read. One may outlast its response.
    open_bodies: Cell<u32>,
    /// The target's side of a connection that has switched protocols.
    upgraded: RefCell<Option<(Rewind<TargetStream>, Lease)>>,
}

#[derive(Clone)]
struct Service(Rc<Session>);

impl Service {
    fn new(client: &Client) -> Option<Self> {
        let stream = &client.inner;
        let address = stream.connection.client.get().ip().to_string();
        Some(Self(Rc::new(Session {
            connection: stream.connection.clone(),
            local: super::accept::canonical(stream.socket().local_addr().ok()?),
            is_secure: matches!(stream.transport, Transport::Tls(_)),
            is_http2: !stream.is_http1,
            forwarded_for: HeaderValue::try_from(address).ok()?,
            is_mid_body: Cell::new(false),
            open_bodies: Cell::new(0),
            upgraded: RefCell::default(),
        })))
    }
}

impl hyper::service::Service<Request<Incoming>> for Service {
    type Response = Response<ResponseBody>;
    type Error = Infallible;
    type Future = forward::ResponseFuture;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        forward::handle(exchange::Exchange::begin(self.0.clone()), request)
    }
}

/// Runs `hyper`'s tasks on this thread.
#[derive(Clone, Copy)]
struct LocalExecutor;

impl<F: Future + 'static> hyper::rt::Executor<F> for LocalExecutor {
    fn execute(&self, future: F) {
        // Spawning copies its argument several times.
        tokio::task::spawn_local(Box::pin(future));
    }
}

/// Lets the sweep wake this task.
fn register_waker(connection: &Connection, context: &Context<'_>) {
    connection.waker.borrow_mut().get_or_insert_with(|| context.waker().clone());
}

/// Serves requests until the connection ends, or returns it without its buffers once it has been
/// idle for a while. With `is_new` it is returned as soon as it is idle, because many connections
/// are never used again.
pub(super) async fn serve_http1(mut client: Client, is_new: bool) -> Option<Client> {
    client.inner.is_http1 = true;
    let service = Service::new(&client)?;
    let session = service.0.clone();
    let connection = client.inner.connection.clone();
    // TLS may hold the next request, while its socket has nothing to read.
    let parks_at_once = is_new && !session.is_secure;

    let mut builder = conn::http1::Builder::new();
    builder.max_buf_size(HEAD_MAX as usize).writev(false).half_close(true);
    let mut served = builder.serve_connection(TokioIo::new(Batched::new(client)), service);

    let should_park = || {
        (connection.should_park() || parks_at_once && connection.is_between_requests())
            && !session.is_mid_body.get()
            && session.open_bodies.get() == 0
    };
    let ended = poll_fn(|context| {
        register_waker(&connection, context);
        match served.poll_without_shutdown(context) {
            Poll::Pending if should_park() => Poll::Ready(None),
            result => result.map(Some),
        }
    })
    .await;

    let error = ended.as_ref().and_then(|result| result.as_ref().err());
    let is_too_large = error.is_some_and(hyper::Error::is_parse_too_large);
    if is_too_large {
        record_oversized_head(&connection, 431);
    } else if error.is_some_and(hyper::Error::is_parse) {
        connection.strike(Violation::Malformed, 400);
    }

    let conn::http1::Parts { io, read_buf, .. } = served.into_parts();
    let mut client = io.into_inner().into_inner().await?;
    // The next parser, or the tunnel, needs the bytes that `hyper` has read ahead.
    if !read_buf.is_empty() {
        client.unread = [read_buf, client.unread].concat().into();
    }

    match (ended, session.upgraded.take()) {
        (None, _) => {
            if !client.unread.is_empty() {
                connection.begin_headers();
            }
            return Some(client);
        }
        (Some(Ok(())), Some((target, _lease))) => {
            // A reset is a normal end for a tunnel.
            let _ = Box::pin(tunnel::relay(client, target, &mut 0)).await;
            return None;
        }
        _ => {}
    }

    linger(client, is_too_large || session.is_mid_body.get()).await;
    None
}

/// A browser with too many cookies sends such a head with every request, so it does not count
/// towards a ban of the browser's address. Each one ends its connection.
fn record_oversized_head(connection: &Connection, status: u16) {
    connection.server.record_rejection(
        connection.client.get().ip(),
        Violation::HeadersTooLarge,
        status,
    );
}

/// Closes the sending side. If the client may still be sending, its bytes are read for a moment,
/// because closing with unread bytes resets the connection and can destroy the response.
async fn linger(mut client: Client, is_sending: bool) {
    const LINGER: std::time::Duration = std::time::Duration::from_secs(2);

    client.inner.is_http1 = false;
    if client.shutdown().await.is_ok() && is_sending {
        let mut sink = tokio::io::sink();
        // The connection is closed whatever the result.
        let _ = tokio::time::timeout(LINGER, tokio::io::copy(&mut client, &mut sink)).await;
    }
}

/// Serves an HTTP/2 connection until it ends, and counts a protocol error against its client.
pub(super) async fn serve_http2(client: Client) {
    let Some(service) = Service::new(&client) else { return };
    let connection = client.inner.connection.clone();
    connection.enter(Phase::New);

    let mut builder = conn::http2::Builder::new(LocalExecutor);
    builder.max_concurrent_streams(HTTP2_STREAMS_MAX).max_header_list_size(HEAD_MAX);
    builder.initial_stream_window_size(HTTP2_STREAM_WINDOW);
    builder.initial_connection_window_size(HTTP2_CONNECTION_WINDOW);
    builder.max_send_buf_size(HEAD_MAX as usize);
    let mut served = pin!(builder.serve_connection(TokioIo::new(Batched::new(client)), service));

    let mut is_closing = false;
    let result = poll_fn(|context| {
        if connection.server.retired.get() && !std::mem::replace(&mut is_closing, true) {
            served.as_mut().graceful_shutdown();
        }
        register_waker(&connection, context);
        served.as_mut().poll(context)
    })
    .await;

    // `h2` itself ends floods of resets and of CONTINUATION frames.
    let cause = result.as_ref().err().and_then(std::error::Error::source);
    let cause = cause.and_then(|cause| cause.downcast_ref::<h2::Error>());
    // It gives the same reason for an oversized head.
    let is_too_large = connection.bytes_since_request.get() > HEAD_MAX;
    match cause.filter(|cause| cause.is_library()).and_then(h2::Error::reason) {
        Some(h2::Reason::ENHANCE_YOUR_CALM) if is_too_large => {
            record_oversized_head(&connection, 0);
        }
        Some(h2::Reason::ENHANCE_YOUR_CALM) => connection.strike(Violation::Http2Flood, 0),
        Some(_) => connection.strike(Violation::Malformed, 0),
        None => {}
    }
}
