//! The server: accepts connections, identifies the calling member, and dispatches requests.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use novacron_pki::{member_of, speaks_for_cluster};
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::client::FRAME_BYTES;
use super::{Body, PIPE, full, rpc};
use crate::RaftStore;

/// Timeout for a caller to complete the handshake.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// Delay after a failed accept, for example when file descriptors run out.
const PAUSE: Duration = Duration::from_millis(100);
/// Limits on concurrent connections: in total (further capped by the open file limit), and from
/// non-members.
const CONNECTIONS_MAX: usize = 8192;
const STRANGERS_MAX: usize = 32;
/// Timeout for a join request, including the decision.
const ANONYMOUS_TIMEOUT: Duration = Duration::from_secs(30);
const WINDOW_BYTES: u32 = 8 << 20;
/// The keep-alive interval; an unresponsive connection is closed.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// The caller's identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// The caller has a certificate for this member number. Its current membership is not checked
    /// here.
    Member(u64),
    /// A caller without a certificate, which may only ask to join.
    Stranger,
}

/// Handles requests from members and from nodes that want to join.
pub trait Handler: Send + Sync + 'static {
    fn handle(
        self: Arc<Self>,
        caller: Caller,
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Response<Body>>;

    /// The store that handles this member's Raft calls; `None` rejects them.
    fn store(&self, member: u64) -> Option<Arc<RaftStore>>;
}

/// An error response with a plain-text body.
pub fn refuse(status: StatusCode, why: impl Into<Bytes>) -> Response<Body> {
    let mut answer = Response::new(full(why));
    *answer.status_mut() = status;
    answer
}

/// Serves connections until `end` is cancelled.
pub async fn serve(
    listener: TcpListener,
    mut tls: ServerConfig,
    handler: Arc<dyn Handler>,
    end: CancellationToken,
) {
    tls.alpn_protocols.extend([rpc::PROTOCOL.to_vec(), PIPE.to_vec()]);
    let tls = TlsAcceptor::from(Arc::new(tls));
    let room = ConnectionLimits::new();
    loop {
        let accepted = tokio::select! {
            () = end.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, from)) => {
                let Ok(place) = room.all.clone().try_acquire_owned() else { continue };
                let (tls, handler, end) = (tls.clone(), handler.clone(), end.clone());
                let strangers = room.strangers.clone();
                tokio::spawn(async move {
                    let conversation = serve_connection(stream, tls, handler, strangers);
                    let served = end.run_until_cancelled(conversation).await;
                    drop(place);
                    if let Some(Err(error)) = served {
                        tracing::debug!(%from, %error, "a connection between members has ended");
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection from a member");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Connection limits. A client with many connections must not use up the file descriptors that the
/// log needs.
struct ConnectionLimits {
    all: Arc<Semaphore>,
    strangers: Arc<Semaphore>,
}

impl ConnectionLimits {
    fn new() -> Self {
        let strangers = Arc::new(Semaphore::new(STRANGERS_MAX));
        let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        let files = files.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX);
        Self { all: Arc::new(Semaphore::new(CONNECTIONS_MAX.min(files / 4))), strangers }
    }
}

/// Handles the calls that [`super::PeerConnections`] sends as [`crate::Peers`].
fn answer(store: Option<Arc<RaftStore>>, call: Bytes) -> BoxFuture<'static, Option<Vec<u8>>> {
    async move {
        let answer = store?.answer(&call).await;
        answer.inspect_err(|error| tracing::debug!(%error, "a call was refused")).ok()
    }
    .boxed()
}

async fn serve_connection(
    stream: TcpStream,
    tls: TlsAcceptor,
    handler: Arc<dyn Handler>,
    strangers: Arc<Semaphore>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the peer timed out");
    let stream = tokio::time::timeout(HANDSHAKE, tls.accept(stream)).await.map_err(late)??;
    let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let has_copy = shown.is_some_and(speaks_for_cluster);
    let caller = match shown.map(member_of) {
        None => Caller::Stranger,
        Some(Some(number)) => Caller::Member(number),
        Some(None) => return Err(io::Error::other("the certificate names no member")),
    };
    if stream.get_ref().1.alpn_protocol() == Some(rpc::PROTOCOL) {
        // Workers take no part in Raft, so even a member that knows no peers yet rejects them.
        let (Caller::Member(member), true) = (caller, has_copy) else {
            return Err(io::Error::other("only members with a replica may make Raft calls"));
        };
        return rpc::serve(stream, |call| answer(handler.store(member), call)).await;
    }
    let service = service_fn(move |request| {
        let answer = handler.clone().handle(caller, request);
        async move { Ok::<_, std::convert::Infallible>(answer.await) }
    });
    if stream.get_ref().1.alpn_protocol() == Some(PIPE) && caller != Caller::Stranger {
        let served = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
        let opened = tokio::time::timeout(HANDSHAKE, served.with_upgrades()).await.map_err(late)?;
        return opened.map_err(io::Error::other);
    }
    let mut http = http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new()).keep_alive_interval(KEEP_ALIVE);
    if caller != Caller::Stranger {
        http.initial_stream_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
        http.max_frame_size(FRAME_BYTES);
        let served = http.serve_connection(TokioIo::new(stream), service);
        return served.await.map_err(io::Error::other);
    }
    let full = |_| io::Error::other("too many concurrent join requests");
    let _place = strangers.try_acquire_owned().map_err(full)?;
    http.max_concurrent_streams(1);
    let served = http.serve_connection(TokioIo::new(stream), service);
    let served = tokio::time::timeout(ANONYMOUS_TIMEOUT, served).await.map_err(late)?;
    served.map_err(io::Error::other)
}
