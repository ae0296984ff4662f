//! Authorization middleware for all REST handlers. It runs before forwarding, so other nodes never
//! receive an unauthorized request.

use std::sync::Arc;

use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{MatchedPath, RawPathParams, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::requirements;
use crate::audit;
use crate::auth::{Caller, Peer};
use crate::resource::Target;
use crate::state::Api;

pub async fn gate(
    State(api): State<Arc<Api>>,
    params: Result<RawPathParams, RawPathParamsRejection>,
    request: Request,
    next: Next,
) -> Response {
    let extensions = request.extensions();
    // A request forwarded by another member was already authorized there.
    let forwarded = matches!(extensions.get::<Peer>(), Some(Peer::Member));
    // Requests without a route only reach the console's static files.
    let route = extensions.get::<MatchedPath>().filter(|_| !forwarded);
    if let (Some(caller), Some(route)) = (extensions.get::<Caller>(), route) {
        let requirement = requirements::of_route(request.method(), route.as_str());
        let param = |wanted| {
            let mut pairs = params.iter().flat_map(RawPathParams::iter);
            pairs.find(|(name, _)| *name == wanted).map(|(_, value)| value)
        };
        let project = param("project");
        if let Err(error) = super::authorize(&api, caller, requirement, project) {
            return error.into_response();
        }
        if let Some(action) = audit::action_of(request.method(), route.as_str()) {
            audit::record_access(
                caller,
                action,
                Target { project, name: param("name").unwrap_or_default() },
            );
        }
    }
    next.run(request).await
}
