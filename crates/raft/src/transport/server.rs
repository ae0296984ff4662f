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
use novacron_base::task::spawn;
use novacron_pki::{PeerGuard, Trust, is_replica_certificate, member_of};
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use super::client::FRAME_BYTES;
use super::guarded::GuardedStream;
use super::{Body, PIPE, full, rpc};
use crate::RaftStore;

/// Timeout for a caller to complete the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed accept, for example when file descriptors run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Limits on concurrent connections: in total (further capped by the open file limit), and from
/// non-members.
const CONNECTIONS_MAX: usize = 8192;
const ANONYMOUS_MAX: usize = 32;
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
    Anonymous,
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

    /// The trusted CAs, if they can change while connections are open.
    fn trust(&self) -> Option<Arc<Trust>> {
        None
    }
}

/// An error response with a plain-text body.
pub fn refuse(status: StatusCode, why: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(full(why));
    *response.status_mut() = status;
    response
}

/// Accepts connections and serves each in its own task. Cancelling `end` stops the listener and
/// those tasks.
pub async fn serve(
    listener: TcpListener,
    mut tls: ServerConfig,
    handler: Arc<dyn Handler>,
    end: CancellationToken,
) {
    tls.alpn_protocols.extend([rpc::PROTOCOL.to_vec(), PIPE.to_vec()]);
    let tls = TlsAcceptor::from(Arc::new(tls));
    let limits = ConnectionLimits::new();

    loop {
        let accepted = tokio::select! {
            () = end.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection from a member");
                // The cause, such as a lack of file descriptors, may last, so do not spin.
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };

        // Connections must not use up the file descriptors that the log needs.
        let Ok(permit) = limits.all.clone().try_acquire_owned() else {
            tracing::debug!(%from, "closing a connection beyond the limit");
            continue;
        };

        let tls = tls.clone();
        let handler = handler.clone();
        let anonymous = limits.anonymous.clone();
        let end = end.clone();
        spawn(async move {
            let connection = serve_connection(stream, tls, handler, anonymous);
            let served = end.run_until_cancelled(connection).await;
            drop(permit);
            if let Some(Err(error)) = served {
                tracing::debug!(%from, %error, "a connection between members has ended");
            }
        });
    }
}

/// Connection limits. A client with many connections must not use up the file descriptors that the
/// log needs.
struct ConnectionLimits {
    all: Arc<Semaphore>,
    anonymous: Arc<Semaphore>,
}

impl ConnectionLimits {
    fn new() -> Self {
        let anonymous = Arc::new(Semaphore::new(ANONYMOUS_MAX));
        let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        let files = files.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX);
        Self { all: Arc::new(Semaphore::new(CONNECTIONS_MAX.min(files / 4))), anonymous }
    }
}

/// Handles the calls that [`super::PeerConnections`] sends as [`crate::Peers`].
fn handle_call(store: Option<Arc<RaftStore>>, call: Bytes) -> BoxFuture<'static, Option<Vec<u8>>> {
    async move {
        let response = store?.handle_request(&call).await;
        response.inspect_err(|error| tracing::debug!(%error, "a call was refused")).ok()
    }
    .boxed()
}

/// What the TLS handshake has proved about the peer.
struct PeerIdentity {
    caller: Caller,
    has_replica: bool,
}

/// Identifies the peer by its certificate, and makes the stream fail once that is no longer
/// trusted.
fn authenticate(
    stream: &mut TlsStream<GuardedStream>,
    trust: Option<Arc<Trust>>,
) -> io::Result<PeerIdentity> {
    let (socket, session) = stream.get_mut();
    let Some(certificate) = session.peer_certificates().and_then(<[_]>::first) else {
        return Ok(PeerIdentity { caller: Caller::Anonymous, has_replica: false });
    };

    if let Some(trust) = trust {
        let mut guard = PeerGuard::new(trust, certificate.clone());
        // A request may have arrived with the end of the handshake, before the guard was set.
        if !guard.is_trusted() {
            return Err(io::Error::other("the peer's CA has been retired"));
        }
        socket.guard = Some(guard);
    }

    let Some(number) = member_of(certificate) else {
        return Err(io::Error::other("the certificate names no member"));
    };
    let has_replica = is_replica_certificate(certificate);
    Ok(PeerIdentity { caller: Caller::Member(number), has_replica })
}

/// Authenticates the peer, and serves the protocol that it has chosen with ALPN: Raft calls, a pipe
/// (an HTTP/1 request that is upgraded to a byte stream) or HTTP/2. `anonymous` limits the callers
/// without a certificate, which may only ask to join.
async fn serve_connection(
    stream: TcpStream,
    tls: TlsAcceptor,
    handler: Arc<dyn Handler>,
    anonymous: Arc<Semaphore>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "the peer timed out");

    // `authenticate` sets the guard, which breaks the stream once the peer's CA is no longer
    // trusted.
    let accepted = tls.accept(GuardedStream { socket: stream, guard: None });
    let mut stream =
        tokio::time::timeout(HANDSHAKE_TIMEOUT, accepted).await.map_err(timed_out)??;
    let PeerIdentity { caller, has_replica } = authenticate(&mut stream, handler.trust())?;

    let (_, session) = stream.get_ref();
    let wants_raft = session.alpn_protocol() == Some(rpc::PROTOCOL);
    let wants_pipe = session.alpn_protocol() == Some(PIPE);

    if wants_raft {
        // Workers have no replica and take no part in Raft. Their certificates show that, so even a
        // new member, which knows no peers yet, can reject them.
        let member = match caller {
            Caller::Member(member) if has_replica => member,
            _ => return Err(io::Error::other("only members with a replica may make Raft calls")),
        };
        return rpc::serve(stream, |call| handle_call(handler.store(member), call)).await;
    }

    let service = service_fn(move |request| {
        let response = handler.clone().handle(caller, request);
        async move { Ok::<_, std::convert::Infallible>(response.await) }
    });

    // An anonymous caller gets no pipe. It falls through to the limited HTTP/2 service below.
    if wants_pipe && caller != Caller::Anonymous {
        // The timeout ends with the upgrade, after which the handler owns the stream.
        let served = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
        let opened = tokio::time::timeout(HANDSHAKE_TIMEOUT, served.with_upgrades())
            .await
            .map_err(timed_out)?;
        return opened.map_err(io::Error::other);
    }

    let mut http = http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new()).keep_alive_interval(KEEP_ALIVE);
    if caller != Caller::Anonymous {
        http.initial_stream_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
        http.max_frame_size(FRAME_BYTES);
        let served = http.serve_connection(TokioIo::new(stream), service);
        return served.await.map_err(io::Error::other);
    }

    // Anyone can connect without a certificate, so such callers are limited in number and time.
    let too_many = |_| io::Error::other("too many concurrent join requests");
    let _permit = anonymous.try_acquire_owned().map_err(too_many)?;
    http.max_concurrent_streams(1);
    let served = http.serve_connection(TokioIo::new(stream), service);
    let served = tokio::time::timeout(ANONYMOUS_TIMEOUT, served).await.map_err(timed_out)?;
    served.map_err(io::Error::other)
}
