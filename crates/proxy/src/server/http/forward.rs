//! Handles a request: applies the limits, sends it to a target, and retries where that is safe.

use std::convert::Infallible;
use std::pin::Pin;
use std::rc::Rc;

use http::header::{CONNECTION, CONTENT_TYPE, LOCATION, RETRY_AFTER};
use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode, Version};
use hyper::body::Incoming;

use super::attempt::{Attempt, Failed, Failure};
use super::body::{Content, RequestBody, ResponseBody};
use super::exchange::Exchange;
use super::forwarded::Forwarded;
use super::headers;
use super::routing::{self, Action};
use crate::config::{self, BackendProtocol};
use crate::server::backend::{Backend, Choice, Unavailable};
use crate::server::limits::Violation;
use crate::server::target::Lease;

/// How often a request is sent again because a reused connection had been closed.
const STALE_RETRIES: u32 = 4;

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
    let status = response.status();
    let session = &exchange.session;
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
            response.headers_mut().extend(location.try_into().ok().map(|value| (LOCATION, value)));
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
            .is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));

    let cookie = config.sticky_cookie.as_deref();
    let sticky = cookie.and_then(|cookie| headers::sticky_target(&head.headers, cookie));

    let is_upgrade = headers::prepare_request(&mut head, exchange, &config);
    let body = RequestBody::new(body, &exchange.session, is_grpc);
    let request = Box::new(Request::from_parts(head, body));
    Prepared { request, backend, config, sticky, is_upgrade }
}

/// Gets a target's response, and prepares it for the client. After a switch of protocols, it leaves
/// the target's connection in the session.
async fn forward(
    exchange: &mut Exchange,
    prepared: Prepared,
) -> Result<Response<Content>, Failure> {
    let Prepared { request, backend, config, sticky, is_upgrade } = prepared;
    let mut response = send_with_retries(exchange, &backend, &config, request, sticky).await?;
    let session = &exchange.session;
    let cookie = config.sticky_cookie.as_deref();
    let Some(Lease(target)) = &exchange.lease else { return Err(Failure::Response) };

    if matches!(response.status().as_u16(), 502..=504) {
        backend.record_failure(target, session.connection.server.now());
    } else {
        target.state.record_success();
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
    let (Content::Http1(connection), true) = (content, is_upgrade) else {
        return Err(Failure::Response);
    };
    let socket = Box::pin(connection.into_upgraded()).await.ok_or(Failure::Response)?;

    // The rest of a body would reach the target as bytes of the new protocol.
    if session.is_mid_body.get() || session.open_bodies.get() > 0 {
        return Err(Failure::Response);
    }
    session.upgraded.replace(Lease::acquire(target, 0).map(|lease| (socket, lease)));
    Ok(response)
}

/// Tries targets until one responds, a retry is unsafe, or the retries are used up.
///
/// Leaves the lease of the last target in `exchange`.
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
    let sticky = session.connection.bound.target_in(backend, client).or(sticky);

    let mut tried = Vec::new();
    let mut stale_retries = 0;
    let mut now = server.millis_at(exchange.started);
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

        let attempt = Attempt { exchange, backend, config, target: &target, now };
        let Failed { failure, can_retry, is_stale } = match attempt.send(&mut request).await {
            Ok(response) => return Ok(response),
            Err(failed) => failed,
        };

        now = server.now();
        // A target may close an idle connection at any time, which is not a failure.
        if is_stale && stale_retries < STALE_RETRIES {
            stale_retries += 1;
            target.pool().sweep(now);
        } else {
            if !matches!(failure, Failure::Client | Failure::Unavailable(_)) {
                backend.record_failure(&target, now);
            }
            tried.push(target.hash);
        }

        if !can_retry || tried.len() > config.retries as usize {
            return Err(failure);
        }
        server.statistics.update(|counters| counters.retries += 1);
    }
}
