//! Starts the span of each request, as a child of the W3C `traceparent` header if there is one. The
//! trace id is returned as `Novacron-Trace` and follows the request to other nodes.

use std::sync::Arc;

use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use novacron_trace::{Context, Span};

use crate::state::Api;

const PARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACE_HEADER: HeaderName = HeaderName::from_static("novacron-trace");

tokio::task_local! {
    static REQUEST: (String, Arc<Api>);
}

/// The id of the current request; `None` outside a request.
pub fn current() -> Option<String> {
    REQUEST.try_with(|(id, _)| id.clone()).ok()
}

/// The API that the request came to.
pub fn api() -> Option<Arc<Api>> {
    REQUEST.try_with(|(_, api)| api.clone()).ok()
}

/// Runs work in the context of a request whose response was already sent, such as a WebSocket.
pub fn resume<F: Future>(id: String, api: Arc<Api>, work: F) -> impl Future<Output = F::Output> {
    REQUEST.scope((id, api), work)
}

/// Runs a request in its span, which is recorded if the request commits something or its
/// caller samples it.
pub async fn propagate(State(api): State<Arc<Api>>, mut request: Request, next: Next) -> Response {
    let caller_context =
        request.headers().get(PARENT).and_then(|value| Context::parse(value.to_str().ok()?));
    let route = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
    let mut span =
        Span::start(format_args!("{} {route}", request.method()), caller_context).optional();
    span.set("http.request.method", request.method());
    span.set("http.route", route);

    let own = span.context().unwrap_or_else(Context::root);
    // A node that the request is forwarded to would record every read if it were sampled.
    let is_read = request.method().is_safe();
    let sampled = caller_context.map_or(!is_read, |caller_context| caller_context.sampled);
    if let Ok(parent) = HeaderValue::from_str(&Context { sampled, ..own }.to_string()) {
        request.headers_mut().insert(PARENT, parent);
    }

    let id = own.trace_id();
    let header = HeaderValue::from_str(&id);
    let mut response = span.scope(REQUEST.scope((id, api), next.run(request))).await;

    let status = response.status();
    span.set("http.response.status_code", status.as_u16());
    if status.is_server_error() {
        span.fail(status);
    }

    let is_relayed_task =
        status == StatusCode::ACCEPTED || response.headers().contains_key("novacron-task");
    // A caller that failed authentication does not decide what is recorded.
    let is_sampled_by_caller =
        caller_context.is_some() && sampled && status != StatusCode::UNAUTHORIZED;
    if is_relayed_task || is_sampled_by_caller {
        span.keep();
    }

    if let Ok(header) = header {
        response.headers_mut().insert(TRACE_HEADER, header);
    }
    response
}
