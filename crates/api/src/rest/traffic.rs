//! The live traffic of a load balancer.

use axum::Json;
use axum::response::{IntoResponse, Response};
use novacron_model::network::balancer::traffic::{LOG_ENTRIES_MAX, Traffic, TrafficQuery};
use novacron_model::{Error, LoadBalancer, Object};
use novacron_store::object;

use super::context::RequestContext;
use crate::problem::ApiResult;
use crate::resource::{Target, Typed, scope_uid};
use crate::state::Api;

/// The request has already been forwarded to the proxy's node.
pub async fn show(call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["log_after", "log_limit"])?;
    call.accepts("application/json")?;
    let log_after = params.number("log_after", 0..=u64::MAX)?.unwrap_or(0);
    let log_limit = params.number("log_limit", 0..=LOG_ENTRIES_MAX)?.unwrap_or(0);
    let balancer = find(&call.api, call.target())?;
    let traffic =
        call.api.gateway.traffic(&balancer, TrafficQuery { log_after, log_limit }).await?;
    Ok(Json(traffic).into_response())
}

/// Reads the traffic from whichever node has the proxy. The caller must have been authorized.
pub(crate) async fn fetch(
    api: &Api,
    target: Target<'_>,
    query: TrafficQuery,
) -> ApiResult<Traffic> {
    let balancer = find(api, target)?;
    let nodes = &*api.config.nodes;
    let Some(node) = balancer.status.node().filter(|node| !nodes.serves(node.as_str())) else {
        return Ok(api.gateway.traffic(&balancer, query).await?);
    };
    let path = format!(
        "/v1/projects/{}/load-balancers/{}/traffic?log_after={}&log_limit={}",
        target.project.unwrap_or_default(),
        target.name,
        query.log_after,
        query.log_limit
    );
    let body = crate::nodes::get_from_node(nodes, node.as_str(), node.as_str(), &path).await?;
    Ok(serde_json::from_slice(&body).map_err(|error| Error::internal(error.to_string()))?)
}

fn find(api: &Api, target: Target<'_>) -> ApiResult<Object<LoadBalancer>> {
    Typed::<LoadBalancer>::OPERATIONS.check_name(target.name)?;
    let state = api.store.snapshot();
    Ok(object::expect::<LoadBalancer>(&state, scope_uid(&state, target.project)?, target.name)?)
}
