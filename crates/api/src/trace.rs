//! Request ids, taken from the W3C `traceparent` header or generated here. The id is returned as
//! `Novacron-Trace` and follows the request to other nodes.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue};
use axum::middleware::Next;
use axum::response::Response;

use crate::entropy;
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

/// Runs work in the context of a request that was already answered, such as a WebSocket.
pub fn resume<F: Future>(id: String, api: Arc<Api>, work: F) -> impl Future<Output = F::Output> {
    REQUEST.scope((id, api), work)
}

pub async fn propagate(State(api): State<Arc<Api>>, mut request: Request, next: Next) -> Response {
    let given = request.headers().get(PARENT).and_then(|parent| id(parent.to_str().ok()?));
    let id = given.unwrap_or_else(|| {
        let id = entropy::fresh_uid().simple().to_string();
        // The first half of the trace id serves as the parent id, which is unused.
        if let Ok(parent) = HeaderValue::from_str(&format!("00-{id}-{}-00", &id[..16])) {
            request.headers_mut().insert(PARENT, parent);
        }
        id
    });
    let header = HeaderValue::from_str(&id);
    let mut response = REQUEST.scope((id, api), next.run(request)).await;
    if let Ok(header) = header {
        response.headers_mut().insert(TRACE_HEADER, header);
    }
    response
}

/// `VERSION-TRACE-PARENT-FLAGS`, in lower-case hex.
fn id(parent: &str) -> Option<String> {
    let trace = parent.split('-').nth(1)?;
    let is_hex = trace.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    let is_some = trace.bytes().any(|byte| byte != b'0');
    (trace.len() == 32 && is_hex && is_some).then(|| trace.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_w3c_trace_ids_are_accepted() {
        let known = "4bf92f3577b34da6a3ce929d0e0e4736";
        assert_eq!(id(&format!("00-{known}-00f067aa0ba902b7-01")).as_deref(), Some(known));
        let zero = format!("00-{}-00f067aa0ba902b7-01", "0".repeat(32));
        for bad in ["", "00", "00-abc-def-01", &zero, &known.to_uppercase()] {
            assert_eq!(id(bad), None, "{bad}");
        }
    }
}
