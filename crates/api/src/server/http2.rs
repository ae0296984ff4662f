//! HTTP/2, which browsers choose over TLS. It carries any number of streams on one connection,
//! where a browser opens at most six for HTTP/1.1. WebSockets keep using HTTP/1.1.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderValue, Request, Uri, Version, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::auth::Peer;

pub(super) const ALPN: &[u8] = b"h2";
/// A connection is closed if it has no request at a check. This is the time between checks.
const IDLE_CHECK: Duration = Duration::from_secs(20);
/// How often a silent client is pinged, to notice that it has gone.
const PING_INTERVAL: Duration = Duration::from_mins(1);

pub(super) async fn serve<S>(stream: S, peer: Peer, router: Router, closing: CancellationToken)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    // Each request holds a reference until the end of its response.
    let requests = Arc::new(());
    let weak = Arc::downgrade(&requests);
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let in_progress = weak.upgrade();
        let mut request = as_http1(request.map(Body::new));
        request.extensions_mut().insert(peer);
        let response = router.clone().oneshot(request);
        async move {
            let hold = move |error| {
                let _in_progress = &in_progress;
                error
            };
            response.await.map(|response| response.map(|body| body.map_err(hold)))
        }
    });
    let connection = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);
    tokio::select! {
        _ = connection.as_mut() => return,
        () = closing.cancelled() => {}
        () = until_idle(&requests) => {}
    }
    connection.as_mut().graceful_shutdown();
    // A client may never confirm the shutdown.
    tokio::select! {
        _ = connection => {}
        () = until_idle(&requests) => {}
    }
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
