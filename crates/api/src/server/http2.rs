//! HTTP/2, which browsers choose over TLS. It carries any number of streams on one connection,
//! where a browser opens at most six for HTTP/1.1. WebSockets keep using HTTP/1.1.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::http::{HeaderValue, Request, Uri, Version, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use novacron_base::task::spawn;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::connection::UNREAD_MAX;
use crate::auth::Peer;

pub(super) const ALPN: &[u8] = b"h2";
/// A connection is closed if it has no request at a check. This is the time between checks.
const IDLE_CHECK: Duration = Duration::from_secs(20);
/// How often a silent client is pinged, to notice that it has gone.
const PING_INTERVAL: Duration = Duration::from_mins(1);
/// Bounds the responses that one connection can hold in memory. A browser queues further requests.
const STREAMS_MAX: u32 = 100;
/// hyper buffers a whole piece as soon as the client accepts its first byte.
const PIECE_BYTES_MAX: usize = 64 << 10;

/// Serves one connection until it closes, becomes idle or leaves a response unread, or the server
/// shuts down.
pub(super) async fn serve<S>(stream: S, peer: Peer, router: Router, closing: CancellationToken)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    // Each request holds a reference until the end of its response.
    let requests = Arc::new(());
    let weak = Arc::downgrade(&requests);
    let unread = CancellationToken::new();
    let on_unread = unread.clone();

    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let in_progress = weak.upgrade();
        let unread = on_unread.clone();
        let mut request = as_http1(request.map(Body::new));
        request.extensions_mut().insert(peer);
        let response = router.clone().oneshot(request);

        async move {
            // The body owns this closure, which keeps the request counted until the body is
            // dropped.
            let hold = move |error| {
                let _ = in_progress.as_ref();
                error
            };
            response.await.map(|response| {
                response.map(|body| with_unread_timeout(body, unread).map_err(hold))
            })
        }
    });

    let connection = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .keep_alive_interval(PING_INTERVAL)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);

    tokio::select! {
        _ = connection.as_mut() => return,
        () = unread.cancelled() => return,
        () = closing.cancelled() => {}
        () = until_idle(&requests) => {}
    }

    connection.as_mut().graceful_shutdown();
    // A client may never confirm the shutdown.
    tokio::select! {
        _ = connection => {}
        () = unread.cancelled() => {}
        () = until_idle(&requests) => {}
    }
}

/// Cancels `unread` if the client stops accepting the body. TCP cannot notice that, because HTTP/2
/// has its own flow control.
fn with_unread_timeout(mut body: Body, unread: CancellationToken) -> Body {
    if body.size_hint().upper().is_some_and(|size| size <= PIECE_BYTES_MAX as u64) {
        return body;
    }

    // The channel holds one piece, so a send waits for as long as the client does not read.
    let (sender, mut receiver) = mpsc::channel::<Result<Bytes, axum::Error>>(1);
    spawn(async move {
        let forward = async {
            while let Some(frame) = body.frame().await {
                let mut rest = match frame {
                    Ok(frame) => frame.into_data().unwrap_or_default(),
                    Err(error) => {
                        return timeout(UNREAD_MAX, sender.send(Err(error))).await.map(drop);
                    }
                };
                while !rest.is_empty() {
                    let piece = rest.split_to(rest.len().min(PIECE_BYTES_MAX));
                    // The receiver is gone only if the other branch is about to end this one.
                    let _ = timeout(UNREAD_MAX, sender.send(Ok(piece))).await?;
                }
            }
            Ok(())
        };

        tokio::select! {
            biased;
            () = sender.closed() => {}
            forwarded = forward => forwarded.unwrap_or_else(|_| unread.cancel()),
        }
    });

    Body::from_stream(futures::stream::poll_fn(move |context| receiver.poll_recv(context)))
}

async fn until_idle(requests: &Arc<()>) {
    loop {
        sleep(IDLE_CHECK).await;
        if Arc::strong_count(requests) == 1 {
            return;
        }
    }
}

/// Gives a request the form of HTTP/1.1, in which it is checked and passed on to other nodes.
fn as_http1(mut request: Request<Body>) -> Request<Body> {
    *request.version_mut() = Version::HTTP_11;

    let authority = request.uri().authority().map(|authority| authority.as_str().parse());
    if let Some(Ok(host)) = authority
        && request.headers().get(header::HOST) != Some(&host)
    {
        // A second, different `Host` gets the request refused.
        request.headers_mut().append(header::HOST, host);
    }
    if let Some(path) = request.uri().path_and_query().cloned() {
        *request.uri_mut() = Uri::from(path);
    }

    // HTTP/2 allows one field for each cookie (RFC 9113, section 8.2.3).
    let cookies = request.headers().get_all(header::COOKIE).iter().map(HeaderValue::as_bytes);
    let joined = cookies.collect::<Vec<_>>().join(&b"; "[..]);
    if let Some(cookies) = HeaderValue::from_bytes(&joined).ok().filter(|value| !value.is_empty()) {
        request.headers_mut().insert(header::COOKIE, cookies);
    }
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_body_that_is_left_unread_closes_the_connection() {
        let content = vec![7; 5 * PIECE_BYTES_MAX + 1];
        let unread = CancellationToken::new();
        let read = with_unread_timeout(Body::from(content.clone()), unread.clone()).collect().await;
        assert_eq!(read.unwrap().to_bytes(), content);
        let silent = futures::stream::pending::<Result<Bytes, axum::Error>>();
        let _watch = with_unread_timeout(Body::from_stream(silent), unread.clone());
        sleep(2 * UNREAD_MAX).await;
        assert!(!unread.is_cancelled());

        let _ignored = with_unread_timeout(Body::from(content), unread.clone());
        sleep(2 * UNREAD_MAX).await;
        assert!(unread.is_cancelled());
    }
}
