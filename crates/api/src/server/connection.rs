//! Accepts and serves connections. Each has its own task, so a slow client blocks no others. TLS
//! handshakes, request headers and unread responses have timeouts, and connections are limited.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;

use super::fd_passing::{FdStream, ReceivedFd};
use super::{http2, unix};
use crate::auth::Peer;

const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// Timeout for reading request headers, including a connection's first request.
const HEAD_MAX: Duration = Duration::from_secs(20);
/// How long a client may leave a response unread.
pub(super) const UNREAD_MAX: Duration = Duration::from_mins(1);
/// Connections per listener, if the process may have that many files open.
const CONNECTIONS_MAX: usize = 8192;
/// Pause after a failed accept, usually caused by a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// At most a quarter of the open file limit, so that clients cannot starve the store and the agent
/// of file descriptors.
fn connections_max() -> usize {
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let files = files.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX);
    CONNECTIONS_MAX.min(files / 4)
}

/// State shared by the accept loops.
#[derive(Debug, Clone)]
pub(super) struct Serving {
    pub router: Router,
    pub closing: CancellationToken,
    pub connections: TaskTracker,
}

impl Serving {
    /// Accepts connections until shutdown. One beyond the limit is closed at once.
    pub async fn tcp(self, listener: TcpListener, acceptor: Option<TlsAcceptor>) {
        let limit = Arc::new(Semaphore::new(connections_max()));
        loop {
            let accepted = tokio::select! {
                () = self.closing.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            let Some((stream, remote)) = log_accept_error(accepted).await else { continue };
            let Ok(permit) = limit.clone().try_acquire_owned() else { continue };
            let Ok(local) = stream.local_addr() else { continue };
            set_socket_options(&stream, UNREAD_MAX);

            let serving = self.clone();
            let acceptor = acceptor.clone();
            let remote = remote.ip().to_canonical();
            let peer = Peer::Tcp { local, remote, tls: acceptor.is_some() };
            self.connections.spawn(async move {
                let Some(acceptor) = acceptor else {
                    return serving.client(stream, peer, None, permit).await;
                };

                let handshake = tokio::time::timeout(HANDSHAKE_MAX, acceptor.accept(stream)).await;
                let Ok(Ok(stream)) = handshake else { return };
                if stream.get_ref().1.alpn_protocol() == Some(http2::ALPN) {
                    http2::serve(stream, peer, serving.router, serving.closing).await;
                } else {
                    serving.client(stream, peer, None, permit).await;
                }
            });
        }
    }

    /// Serves the socket to root and the daemon's user or, if a group is configured, to anyone whom
    /// the file mode lets connect.
    pub async fn unix(self, listener: UnixListener, has_group: bool) {
        let limit = Arc::new(Semaphore::new(connections_max()));
        loop {
            let accepted = tokio::select! {
                () = self.closing.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            let Some((stream, _)) = log_accept_error(accepted).await else { continue };
            let Ok(permit) = limit.clone().try_acquire_owned() else { continue };

            let Some(uid) = stream.peer_cred().ok().map(|peer| peer.uid()) else { continue };
            if !has_group && !unix::is_trusted(uid) {
                tracing::warn!(uid, "rejected an unauthorized user on the unix socket");
                continue;
            }

            let serving = self.clone();
            let (stream, passed_fd) = FdStream::new(stream);
            self.connections.spawn(async move {
                serving.client(stream, Peer::Unix { uid }, Some(passed_fd), permit).await;
            });
        }
    }

    /// Serves a connection that another node has opened.
    pub async fn member<S>(self, stream: S, peer: Peer)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let connections = self.connections.clone();
        connections.track_future(self.http(stream, peer, None)).await;
    }

    async fn client<S>(
        self,
        stream: S,
        peer: Peer,
        passed_fd: Option<ReceivedFd>,
        _permit: OwnedSemaphorePermit,
    ) where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        self.http(stream, peer, passed_fd).await;
    }

    /// Serves HTTP/1.1 on one connection. `passed_fd` receives the file descriptors passed on the
    /// connection.
    async fn http<S>(self, stream: S, peer: Peer, passed_fd: Option<ReceivedFd>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let router = self.router;
        let service = hyper::service::service_fn(move |mut request: hyper::Request<Incoming>| {
            request.extensions_mut().insert(peer);
            if let Some(passed_fd) = &passed_fd {
                request.extensions_mut().insert(passed_fd.clone());
            }
            router.clone().oneshot(request.map(axum::body::Body::new))
        });

        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_MAX)
            .serve_connection(TokioIo::new(stream), service)
            .with_upgrades();
        let mut connection = std::pin::pin!(connection);

        tokio::select! {
            _ = connection.as_mut() => return,
            () = self.closing.cancelled() => connection.as_mut().graceful_shutdown(),
        }
        let _ = connection.await;
    }
}

/// Sets optional socket options; failures are ignored.
fn set_socket_options(stream: &TcpStream, unread_max: Duration) {
    // Otherwise small responses wait for the client's acknowledgements.
    let _ = stream.set_nodelay(true);
    // Otherwise a client that stops reading holds its connection forever; see tcp(7).
    let millis = u32::try_from(unread_max.as_millis()).unwrap_or(u32::MAX);
    let _ = rustix::net::sockopt::set_tcp_user_timeout(stream, millis);
}

async fn log_accept_error<T>(accepted: io::Result<T>) -> Option<T> {
    match accepted {
        Ok(accepted) => Some(accepted),
        Err(error) => {
            tracing::warn!(%error, "a connection could not be accepted");
            tokio::time::sleep(ACCEPT_PAUSE).await;
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn client_that_stops_reading_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        set_socket_options(&stream, Duration::from_millis(500));
        let response = vec![0; 64 << 20];
        let written =
            tokio::time::timeout(Duration::from_mins(1), stream.write_all(&response)).await;
        let error = written.expect("the write must not wait for ever").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
