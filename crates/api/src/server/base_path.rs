//! Serves the console and the API below the path of `[api] public_url`, for a reverse proxy.
//!
//! Requests are accepted with and without that path, so the proxy may remove it or pass it on.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Uri, header};
use axum::middleware::{self, Next};
use axum::response::Response;

use crate::auth::Peer;

/// `path` starts with a slash and does not end with one, or is empty.
pub(super) fn nest(router: Router, path: &str) -> Router {
    if path.is_empty() {
        return router;
    }
    // A layer of `router` itself would run after its routes are matched.
    let rewrite = middleware::from_fn_with_state(Arc::<str>::from(path), rewrite);
    Router::new().fallback_service(router).layer(rewrite)
}

/// Removes the base path from the request, and adds it to the response's cookies and location.
async fn rewrite(State(base): State<Arc<str>>, mut request: Request, next: Next) -> Response {
    // The node that the client is connected to rewrites a request that it passes on.
    if !matches!(request.extensions().get::<Peer>(), Some(Peer::Tcp { .. })) {
        return next.run(request).await;
    }

    if let Some(uri) = strip(&base, request.uri()) {
        *request.uri_mut() = uri;
    }
    let mut response = next.run(request).await;

    for (name, value) in response.headers_mut() {
        let Ok(text) = value.to_str() else { continue };
        let rewritten = match *name {
            header::SET_COOKIE => text.replacen("; Path=/", &format!("; Path={base}/"), 1),
            header::LOCATION if text.starts_with('/') => format!("{base}{text}"),
            _ => continue,
        };
        if let Ok(rewritten) = HeaderValue::try_from(rewritten) {
            *value = rewritten;
        }
    }
    response
}

fn strip(base: &str, uri: &Uri) -> Option<Uri> {
    let rest = uri.path_and_query()?.as_str().strip_prefix(base)?;
    match rest.as_bytes().first() {
        Some(b'/') => rest.parse().ok(),
        None | Some(b'?') => format!("/{rest}").parse().ok(),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_segments_are_removed() {
        let stripped = |uri: &str| strip("/nova", &uri.parse().unwrap()).map(|uri| uri.to_string());
        assert_eq!(stripped("/nova/v1/nodes?limit=1").as_deref(), Some("/v1/nodes?limit=1"));
        assert_eq!(stripped("/nova").as_deref(), Some("/"));
        assert_eq!(stripped("/nova?a=b").as_deref(), Some("/?a=b"));
        assert_eq!((stripped("/novacron"), stripped("/v1/nova")), (None, None));
    }
}
