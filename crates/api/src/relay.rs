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

enum Way {
    Here,
    Up,
    /// Handle locally, if a member with a replica authorizes the caller.
    Asked,
}

pub async fn relay(State(api): State<Arc<Api>>, mut request: Request, next: Next) -> Response {
    let Some(upwards) = api.config.upwards.clone() else { return next.run(request).await };
    match way(&api, &request) {
        Err(refusal) => return refusal.into_response(),
        Ok(Way::Here) => {}
        Ok(Way::Up) => return relay_upstream(&api, &*upwards, request).await,
        Ok(Way::Asked) => {
            let mut asked = Request::new(Body::empty());
            // This node's metrics cover all tenants, so they need the permission to read nodes.
            let metrics = request.uri().path() == "/metrics";
            let question = if metrics { "/v1/nodes?limit=1" } else { "/v1/session" };
            *asked.uri_mut() = axum::http::Uri::from_static(question);
            for name in [header::HOST, header::AUTHORIZATION, header::COOKIE] {
                if let Some(value) = request.headers().get(&name) {
                    asked.headers_mut().insert(name, value.clone());
                }
            }
            let answer = relay_upstream(&api, &*upwards, asked).await;
            if !answer.status().is_success() {
                return answer;
            }
            request.extensions_mut().insert(RelayedCaller);
        }
    }
    next.run(request).await
}

fn way(api: &Api, request: &Request) -> ApiResult<Way> {
    let path = request.uri().path();
    let own = matches!(path, "/v1/system" | "/metrics");
    let signed = request.headers().contains_key(header::AUTHORIZATION);
    match request.extensions().get::<Peer>() {
        _ if !guard::is_inside(path) => Ok(Way::Here),
        Some(Peer::Tcp { local, .. }) => {
            origin::check(api, *local, request)?;
            Ok(if own { Way::Asked } else { Way::Up })
        }
        Some(Peer::Unix { .. }) if signed && !own => Ok(Way::Up),
        Some(Peer::Unix { .. }) => {
            let reading = [Method::GET, Method::HEAD].contains(request.method());
            if reading || is_order_to(&api.config.node, path) {
                return Ok(Way::Here);
            }
            let message =
                format!("node \"{}\" is a worker and has no user database", api.config.node);
            let error = Error::new(Code::Denied, message);
            Err(error
                .hint("set NOVACRON_TOKEN to a token from `novacron token create` on a voter")
                .into())
        }
        _ => Ok(Way::Here),
    }
}

/// Whether the path is a command that a host may send to its own node around shutdown.
fn is_order_to(node: &str, path: &str) -> bool {
    let order = path.strip_prefix("/v1/nodes/").and_then(|rest| rest.strip_prefix(node));
    matches!(order, Some("/stop-guests" | "/start-guests"))
}

async fn relay_upstream(api: &Arc<Api>, upwards: &dyn Upstream, mut request: Request) -> Response {
    let address = address_of(&request).and_then(|it| HeaderValue::from_str(&it.to_string()).ok());
    request.headers_mut().remove(ADDRESS);
    if let Some(address) = address {
        request.headers_mut().insert(ADDRESS, address);
    }
    let passed = async {
        let stream = upwards.connect().await?;
        exchange(api, stream, request, None).await
    };
    passed.await.unwrap_or_else(|error| {
        ApiError::from(
            error.hint("`novacron cluster status` on a voter shows which nodes are reachable"),
        )
        .into_response()
    })
}
