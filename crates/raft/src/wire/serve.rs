//! The far end: takes connections, finds out which member is calling, hands requests on.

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

use super::links::FRAME_BYTES;
use super::{Body, PIPE, full, line};
use crate::RaftStore;

/// How long a caller may take to show who it is.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// Pause after a connection that could not be taken, for want of descriptors for example.
const PAUSE: Duration = Duration::from_millis(100);
/// Connections at once, of all, if the process may have that many files open, and of those who are no members.
const CONNECTIONS_MAX: usize = 8192;
const STRANGERS_MAX: usize = 32;
/// How long somebody who asks to join may take over it, the decision included.
const STRANGER_PATIENCE: Duration = Duration::from_secs(30);
const WINDOW_BYTES: u32 = 8 << 20;
/// A connection that shows no sign of life is given up.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// Who calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// It holds a certificate for this number. Whether it still is a member is not known here.
    Member(u64),
    /// Somebody without a certificate, who may only ask to join.
    Stranger,
}

/// Answers what members, and those who want to be, ask.
pub trait Handler: Send + Sync + 'static {
    fn handle(
        self: Arc<Self>,
        caller: Caller,
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Response<Body>>;

    /// The store that answers calls of this member; `None`: none of his.
    fn store(&self, member: u64) -> Option<Arc<RaftStore>>;
}

/// A refusal in plain words.
pub fn refuse(status: StatusCode, why: impl Into<Bytes>) -> Response<Body> {
    let mut answer = Response::new(full(why));
    *answer.status_mut() = status;
    answer
}

/// Serves until `end`.
pub async fn serve(
    listener: TcpListener,
    mut tls: ServerConfig,
    handler: Arc<dyn Handler>,
    end: CancellationToken,
) {
    tls.alpn_protocols.extend([line::PROTOCOL.to_vec(), PIPE.to_vec()]);
    let tls = TlsAcceptor::from(Arc::new(tls));
    let room = Room::new();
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
                    let conversation = converse(stream, tls, handler, strangers);
                    let served = end.run_until_cancelled(conversation).await;
                    drop(place);
                    if let Some(Err(error)) = served {
                        tracing::debug!(%from, %error, "a connection between members has ended");
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "a connection between members was not taken");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// How many connections there may be at once: who holds many must not keep the store from its log.
struct Room {
    all: Arc<Semaphore>,
    strangers: Arc<Semaphore>,
}

impl Room {
    fn new() -> Self {
        let strangers = Arc::new(Semaphore::new(STRANGERS_MAX));
        let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        let files = files.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX);
        Self { all: Arc::new(Semaphore::new(CONNECTIONS_MAX.min(files / 4))), strangers }
    }
}

/// Answers what [`super::Links`] sends as [`crate::Peers`].
fn answer(store: Option<Arc<RaftStore>>, call: Bytes) -> BoxFuture<'static, Option<Vec<u8>>> {
    async move {
        let answer = store?.answer(&call).await;
        answer.inspect_err(|error| tracing::debug!(%error, "a call was refused")).ok()
    }
    .boxed()
}

async fn converse(
    stream: TcpStream,
    tls: TlsAcceptor,
    handler: Arc<dyn Handler>,
    strangers: Arc<Semaphore>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the other side takes too long");
    let stream = tokio::time::timeout(HANDSHAKE, tls.accept(stream)).await.map_err(late)??;
    let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let has_copy = shown.is_some_and(speaks_for_cluster);
    let caller = match shown.map(member_of) {
        None => Caller::Stranger,
        Some(Some(number)) => Caller::Member(number),
        Some(None) => return Err(io::Error::other("the certificate names no member")),
    };
    if stream.get_ref().1.alpn_protocol() == Some(line::PROTOCOL) {
        // A worker has no part in Raft, and nothing to say even to a member that knows of nobody yet.
        let (Caller::Member(member), true) = (caller, has_copy) else {
            return Err(io::Error::other("only for members with a copy of the state"));
        };
        return line::serve(stream, |call| answer(handler.store(member), call)).await;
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
    let full = |_| io::Error::other("too many ask to join at once");
    let _place = strangers.try_acquire_owned().map_err(full)?;
    http.max_concurrent_streams(1);
    let served = http.serve_connection(TokioIo::new(stream), service);
    let served = tokio::time::timeout(STRANGER_PATIENCE, served).await.map_err(late)?;
    served.map_err(io::Error::other)
}
