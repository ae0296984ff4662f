//! Handles a request: applies the limits, sends it to a target, and retries where that is safe.

use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

use http::header::{CONNECTION, CONTENT_TYPE, LOCATION, RETRY_AFTER};
use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode, Version};
use hyper::body::{Body, Incoming};
use tokio::time::timeout;

use super::body::{Content, RequestBody, ResponseBody, Upload};
use super::exchange::Exchange;
use super::forwarded::Forwarded;
use super::headers;
use super::routing::{self, Action};
use super::upstream::{self, Http1, Http2, SendError};
use crate::config::{self, BackendProtocol};
use crate::server::backend::{Backend, Choice, Unavailable};
use crate::server::limits::Violation;
use crate::server::proxy_protocol;
use crate::server::target::{Lease, Target, is_local_error};

/// How often a request is sent again because a reused connection had been closed.
const STALE_RETRIES: u32 = 4;

/// Why a request got no response from a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failure {
    Unavailable(Unavailable),
    Connect,
    /// The connection ended, or the response was invalid.
    Response,
    Timeout,
    /// The client's body was incomplete or invalid.
    Client,
}

impl Failure {
    fn response(self) -> Response<Content> {
        let (status, text) = match self {
            Self::Unavailable(Unavailable::NoHealthyTarget) => (503, "no healthy target"),
            Self::Unavailable(Unavailable::Overloaded) => (503, "all targets are at capacity"),
            Self::Connect => (503, "no target accepts connections"),
            Self::Response => (502, "the target sent no valid response"),
            Self::Timeout => (504, "the target did not respond in time"),
            Self::Client => (400, "the request body is incomplete"),
        };
        error_response(StatusCode::from_u16(status).unwrap_or_default(), text)
    }
}

fn text_response(status: StatusCode, text: String) -> Response<Content> {
    let mut response = Response::new(Content::Local(Some(text.into())));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}

fn error_response(status: StatusCode, reason: &str) -> Response<Content> {
    let mut response = text_response(status, format!("{status}: {reason}\n"));
    if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

pub(super) type ResponseFuture =
    Pin<Box<dyn Future<Output = Result<Response<ResponseBody>, Infallible>>>>;

/// A request for a target. It is boxed because every future that holds it would copy it.
type Outgoing = Box<Request<RequestBody>>;

pub(super) fn handle(mut exchange: Exchange, request: Request<Incoming>) -> ResponseFuture {
    let (mut head, body) = request.into_parts();
    let version = head.version;
    match admit(&mut exchange, &mut head) {
        Action::Forward(backend) => {
            let prepared = prepare(&exchange, backend, head, body);
            Box::pin(async move {
                let result = forward(&mut exchange, prepared).await;
                Ok(finish(exchange, result.unwrap_or_else(Failure::response), version))
            })
        }
        local => {
            drop(RequestBody::new(body, &exchange.session, false));
            Box::pin(async move { Ok(finish(exchange, respond(local), version)) })
        }
    }
}

/// Adapts a response to the client's connection.
fn finish(
    mut exchange: Exchange,
    mut response: Response<Content>,
    version: Version,
) -> Response<ResponseBody> {
    let (status, session) = (response.status(), &exchange.session);
    let is_rejected = status == StatusCode::BAD_REQUEST && exchange.lease.is_none();
    if version != Version::HTTP_2
        && status != StatusCode::SWITCHING_PROTOCOLS
        && (is_rejected || session.is_mid_body.get() || session.connection.server.retired.get())
    {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    // An HTTP/1.0 target must not end the client's keep-alive.
    *response.version_mut() = version;
    exchange.status = Some(status.as_u16());
    response.map(|content| ResponseBody::new(content, exchange))
}

fn admit(exchange: &mut Exchange, head: &mut Parts) -> Action {
    let session = exchange.session.clone();
    let settings = session.connection.server.settings.borrow();
    let checked = headers::normalize(head);
    if settings.access_log {
        let host = if checked.is_ok() { headers::host(&head.headers) } else { "" };
        exchange.describe(head.method.as_str(), host, head.uri.path());
    }
    let peer = session.connection.client.get().ip();
    exchange.forwarded = Forwarded::read(&head.headers, peer, &settings.xff_trusted_cidrs);
    let Err(violation) = check_limits(exchange, checked.is_err()) else {
        return routing::route(&settings, exchange, head);
    };
    exchange.violation = Some(violation);
    let (status, reason) = match (violation, checked) {
        (Violation::Blocked, _) => (StatusCode::FORBIDDEN, "the client's address is blocked"),
        (_, Err(reason)) => (StatusCode::BAD_REQUEST, reason),
        _ => (StatusCode::TOO_MANY_REQUESTS, "the request rate limit is exceeded"),
    };
    Action::Respond(status, reason.to_owned())
}

/// Counts a request against its client, which a trusted proxy may have named.
fn check_limits(exchange: &Exchange, is_malformed: bool) -> Result<(), Violation> {
    let connection = &exchange.session.connection;
    let limiter = &connection.server.limiter;
    let client = exchange.client();
    let now = connection.server.millis_at(exchange.started);
    let forwarded_permit = exchange.forwarded.map(|_| limiter.track(client)).transpose()?;
    let own_permit = connection.permit.borrow();
    let permit = forwarded_permit.as_ref().or(own_permit.as_ref());
    if is_malformed {
        if let Some(permit) = permit {
            limiter.strike(client, permit, Violation::Malformed, now);
        }
        return Err(Violation::Malformed);
    }
    let is_admitted = permit.is_none_or(|permit| limiter.admit_request(Some(client), permit, now));
    if is_admitted { Ok(()) } else { Err(Violation::RequestRate) }
}

fn respond(action: Action) -> Response<Content> {
    match action {
        Action::Respond(StatusCode::OK, text) => text_response(StatusCode::OK, text),
        Action::Respond(status, reason) => error_response(status, reason.trim_end()),
        Action::Redirect(status, location) => {
            let mut response = text_response(status, format!("{status}\n"));
            response.headers_mut().extend(location.try_into().ok().map(|it| (LOCATION, it)));
            response
        }
        Action::Forward(_) => Failure::Response.response(),
    }
}

/// A request that is ready for any target of its backend.
struct Prepared {
    request: Outgoing,
    backend: Rc<Backend>,
    config: Rc<config::Backend>,
    /// The target hash in the client's cookie.
    sticky: Option<u64>,
    is_upgrade: bool,
}

fn prepare(exchange: &Exchange, backend: Rc<Backend>, mut head: Parts, body: Incoming) -> Prepared {
    let config = backend.config();
    let is_http2 = config.protocol == BackendProtocol::Http2;
    let is_grpc = is_http2
        && head
            .headers
            .get(CONTENT_TYPE)
            .is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"));
    let cookie = config.sticky_cookie.as_deref();
    let sticky = cookie.and_then(|cookie| headers::sticky_target(&head.headers, cookie));
    let is_upgrade = headers::prepare_request(&mut head, exchange, !body.is_end_stream(), &config);
    let body = RequestBody::new(body, &exchange.session, is_grpc);
    let request = Box::new(Request::from_parts(head, body));
    Prepared { request, backend, config, sticky, is_upgrade }
}

async fn forward(
    exchange: &mut Exchange,
    prepared: Prepared,
) -> Result<Response<Content>, Failure> {
    let Prepared { request, backend, config, sticky, is_upgrade } = prepared;
    let mut response = send_with_retries(exchange, &backend, &config, request, sticky).await?;
    let (session, cookie) = (&exchange.session, config.sticky_cookie.as_deref());
    let Some(Lease(target)) = &exchange.lease else { return Err(Failure::Response) };
    if matches!(response.status().as_u16(), 502..=504) {
        backend.record_failure(target, session.connection.server.now());
    } else {
        target.failures.set(0);
    }
    if let Some(cookie) = cookie.filter(|_| sticky != Some(target.hash)) {
        headers::set_sticky_target(
            response.headers_mut(),
            cookie,
            target.hash,
            exchange.is_secure(),
        );
    }
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        headers::prepare_response(response.headers_mut());
        return Ok(response);
    }
    let content = std::mem::replace(response.body_mut(), Content::Local(None));
    let (Content::Http1 { connection: Some(connection), .. }, true) = (content, is_upgrade) else {
        return Err(Failure::Response);
    };
    let socket = Box::pin(connection.into_upgraded()).await.ok_or(Failure::Response)?;
    // The rest of a body would reach the target as bytes of the new protocol.
    if session.is_mid_body.get() || session.open_bodies.get() > 0 {
        return Err(Failure::Response);
    }
    session.upgraded.replace(Some((socket, Lease::new(target.clone()))));
    Ok(response)
}

/// A request is sent again only if no byte of it was written, or if it is idempotent and has no
/// body. Leaves the lease of the last target in `exchange`.
async fn send_with_retries(
    exchange: &mut Exchange,
    backend: &Backend,
    config: &config::Backend,
    mut request: Outgoing,
    sticky: Option<u64>,
) -> Result<Response<Content>, Failure> {
    let session = exchange.session.clone();
    let server = &session.connection.server;
    let client = exchange.client();
    let (mut tried, mut stale, mut now) = (Vec::new(), 0, server.millis_at(exchange.started));
    loop {
        exchange.lease = None;
        let choice =
            Choice { client, url: headers::path_and_query(request.uri()), sticky, tried: &tried };
        let lease = match backend.choose(&choice, now) {
            Ok(lease) => lease,
            Err(_) => Box::pin(backend.wait_for_target(server, &choice))
                .await
                .map_err(Failure::Unavailable)?,
        };
        let target = exchange.lease.insert(lease).0.clone();
        let Failed { failure, retry, is_stale } =
            match attempt(exchange, backend, config, &target, request, now).await {
                Ok(response) => return Ok(response),
                Err(failed) => *failed,
            };
        now = server.now();
        if is_stale && stale < STALE_RETRIES {
            stale += 1;
            target.pool.sweep(now);
        } else {
            if !matches!(failure, Failure::Client | Failure::Unavailable(_)) {
                backend.record_failure(&target, now);
            }
            tried.push(target.hash);
        }
        request = retry.filter(|_| tried.len() <= config.retries as usize).ok_or(failure)?;
        server.statistics.update(|counters| counters.retries += 1);
    }
}

struct Failed {
    failure: Failure,
    /// The request, if it may be sent again.
    retry: Option<Outgoing>,
    /// The connection was reused, so the target may simply have closed it.
    is_stale: bool,
}

enum Upstream {
    Http1(Box<Http1>),
    Http2(Http2),
}

async fn attempt(
    exchange: &Exchange,
    backend: &Backend,
    config: &config::Backend,
    target: &Target,
    request: Outgoing,
    now: u64,
) -> Result<Response<Content>, Box<Failed>> {
    let reused = match config.protocol {
        BackendProtocol::Http2 => {
            target.pool.http2.borrow().clone().filter(|it| !it.is_closed()).map(Upstream::Http2)
        }
        _ => target.pool.take(now).map(Upstream::Http1),
    };
    let is_reused = reused.is_some();
    let mut upstream = match reused {
        Some(upstream) => upstream,
        None => match Box::pin(connect(exchange, backend, config, target)).await {
            Ok(upstream) => upstream,
            Err(failure) => {
                return Err(Box::new(Failed { failure, retry: Some(request), is_stale: false }));
            }
        },
    };
    let upload = request.body().state();
    let copy = (upload.is_none() && request.method().is_idempotent()).then(|| copy_head(&request));
    let (limit, progress) = (Duration::from_secs(config.response_timeout), upload.as_ref());
    let result = match &mut upstream {
        Upstream::Http1(it) => within_timeout(pin!(it.send(request)), limit, progress).await,
        Upstream::Http2(it) => {
            let sent = Box::pin(it.try_send_request(*request));
            within_timeout(sent, limit, progress).await
        }
    };
    let (failure, retry) = match result {
        Some(Ok(response)) => {
            return Ok(response.map(|body| match upstream {
                Upstream::Http1(it) => {
                    Content::Http1 { body, connection: Some(it), has_ended: false }
                }
                Upstream::Http2(_) => Content::Http2(body),
            }));
        }
        Some(Err(_)) if upload.is_some_and(|it| it.get() == Upload::Failed) => {
            (Failure::Client, None)
        }
        Some(Err(mut error)) => (Failure::Response, error.take_message().map(Box::new).or(copy)),
        None => (Failure::Timeout, None),
    };
    Err(Box::new(Failed { failure, retry, is_stale: is_reused && failure == Failure::Response }))
}

/// Waits for a response. The timeout starts again for as long as the request's body makes progress.
async fn within_timeout(
    mut sent: impl Future<Output = Result<Response<Incoming>, SendError>> + Unpin,
    limit: Duration,
    upload: Option<&Rc<Cell<Upload>>>,
) -> Option<Result<Response<Incoming>, SendError>> {
    loop {
        match timeout(limit, &mut sent).await {
            Ok(result) => return Some(result),
            Err(_) if upload.is_some_and(|it| it.replace(Upload::Quiet) == Upload::Active) => {}
            Err(_) => return None,
        }
    }
}

fn copy_head(request: &Request<RequestBody>) -> Outgoing {
    let mut copy = Box::new(Request::new(RequestBody::empty()));
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    copy
}

async fn connect(
    exchange: &Exchange,
    backend: &Backend,
    config: &config::Backend,
    target: &Target,
) -> Result<Upstream, Failure> {
    let session = &exchange.session;
    let client = SocketAddr::new(exchange.client(), session.connection.client.get().port());
    let preamble = proxy_protocol::header(config.proxy_protocol, client, session.local);
    let connected = timeout(Duration::from_secs(config.connect_timeout), async {
        let stream = target.connect(None, &preamble, backend.tls().as_deref()).await?;
        if config.protocol == BackendProtocol::Http2 {
            let sender = upstream::http2_handshake(stream).await?;
            target.pool.http2.replace(Some(sender.clone()));
            return io::Result::Ok(Upstream::Http2(sender));
        }
        let mut connection = Http1::handshake(stream).await?;
        connection.is_private = !preamble.is_empty();
        Ok(Upstream::Http1(connection))
    });
    match connected.await {
        Ok(Ok(upstream)) => Ok(upstream),
        Ok(Err(error)) if is_local_error(&error) => {
            Err(Failure::Unavailable(Unavailable::Overloaded))
        }
        _ => Err(Failure::Connect),
    }
}
