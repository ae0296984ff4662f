//! Request relay on workers. A worker has no replica and no user database, so it passes requests,
//! with the client's own credentials, to a member that has one.
//!
//! ```text
//! client ─▶ relay ─┬─ with a credential ─▶ a member with a replica: its guard and handlers
//!                  ├─ about this node, authorized by that member ─▶ local
//!                  └─ unix socket, no credential ─▶ local: the node's view and own commands
//! ```

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use novacron_model::{Code, Error};

use crate::auth::{ADDRESS, Peer, address_of, guard, origin};
use crate::forward::exchange;
use crate::nodes::Upstream;
use crate::problem::{ApiError, ApiResult};
use crate::state::Api;

/// Marks a request whose caller was authorized by a member with a replica.
#[derive(Debug, Clone, Copy)]
pub struct RelayedCaller;

enum Destination {
    Local,
    Upstream,
    /// Handle locally, if a member with a replica authorizes the caller.
    LocalIfAuthorized,
}

/// On a worker, passes a request upstream unless this node can serve it.
pub async fn relay(State(api): State<Arc<Api>>, mut request: Request, next: Next) -> Response {
    let Some(upstream) = api.config.upstream.clone() else { return next.run(request).await };

    match destination(&api, &request) {
        Err(api_error) => return api_error.into_response(),
        Ok(Destination::Local) => {}
        Ok(Destination::Upstream) => return relay_upstream(&api, &*upstream, request).await,
        Ok(Destination::LocalIfAuthorized) => {
            let check = authorization_request(&request);
            let response = relay_upstream(&api, &*upstream, check).await;
            if !response.status().is_success() {
                return response;
            }
            request.extensions_mut().insert(RelayedCaller);
        }
    }

    next.run(request).await
}

/// A request with the same credentials, which succeeds upstream only if the caller may make
/// `request`.
fn authorization_request(request: &Request) -> Request {
    // This node's metrics cover all tenants, so they need the permission to read nodes.
    let is_metrics = request.uri().path() == "/metrics";
    let path = if is_metrics { "/v1/nodes?limit=1" } else { "/v1/session" };

    let mut check = Request::new(Body::empty());
    *check.uri_mut() = axum::http::Uri::from_static(path);
    for name in [header::HOST, header::AUTHORIZATION, header::COOKIE] {
        if let Some(value) = request.headers().get(&name) {
            check.headers_mut().insert(name, value.clone());
        }
    }
    check
}

/// Decides where a worker's request is served. Without a token, a local caller may only read, or
/// stop and start this node's guests.
fn destination(api: &Api, request: &Request) -> ApiResult<Destination> {
    let path = request.uri().path();
    let about_this_node = matches!(path, "/v1/system" | "/metrics");
    let has_token = request.headers().contains_key(header::AUTHORIZATION);

    match request.extensions().get::<Peer>() {
        _ if !guard::is_api_path(path) => Ok(Destination::Local),
        Some(Peer::Tcp { local, .. }) => {
            origin::check(api, *local, request)?;
            Ok(if about_this_node { Destination::LocalIfAuthorized } else { Destination::Upstream })
        }
        Some(Peer::Unix { .. }) if has_token && !about_this_node => Ok(Destination::Upstream),
        Some(Peer::Unix { .. }) => {
            // A streamed exec is a WebSocket, and so a GET request.
            let is_exec =
                path.ends_with("/exec") && request.headers().contains_key(header::UPGRADE);
            let reading = [Method::GET, Method::HEAD].contains(request.method()) && !is_exec;
            if reading || is_own_node_command(&api.config.node, path) {
                return Ok(Destination::Local);
            }

            let message =
                format!("node \"{}\" is a worker and has no user database", api.config.node);
            let error = Error::new(Code::Denied, message);
            Err(error
                .hint("set NOVACRON_TOKEN to a token from `novacron token create NAME` on a voter")
                .into())
        }
        _ => Ok(Destination::Local),
    }
}

/// Whether the path is a command that a host may send to its own node around shutdown.
fn is_own_node_command(node: &str, path: &str) -> bool {
    let command = path.strip_prefix("/v1/nodes/").and_then(|rest| rest.strip_prefix(node));
    matches!(command, Some("/stop-guests" | "/start-guests"))
}

async fn relay_upstream(api: &Arc<Api>, upstream: &dyn Upstream, mut request: Request) -> Response {
    // Rate limits and lockouts use this header, so a client must not choose its value.
    let address =
        address_of(&request).and_then(|address| HeaderValue::from_str(&address.to_string()).ok());
    request.headers_mut().remove(ADDRESS);
    if let Some(address) = address {
        request.headers_mut().insert(ADDRESS, address);
    }

    let relayed = async {
        let stream = upstream.connect().await?;
        exchange(api, stream, request, None).await
    };
    relayed.await.unwrap_or_else(|error| {
        ApiError::from(
            error.hint("`novacron cluster status` on a voter shows which nodes are reachable"),
        )
        .into_response()
    })
}
