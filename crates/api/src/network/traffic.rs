//! The live traffic of a load balancer.

use axum::Json;
use novacron_model::network::balancer::traffic::{LOG_ENTRIES_MAX, Traffic, TrafficQuery};
use novacron_model::{Error, LoadBalancer};

use crate::authz::requirements::Access::InProject;
use crate::forward::Owner;
use crate::operation::{JSON, Operation, Param};
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;

pub(crate) fn operations() -> Vec<Operation> {
    let path = "/v1/projects/{project}/load-balancers/{name}/traffic";
    let summary = "Gets a load balancer's counters, blocked sources and access log.";
    let after = "Only log entries with a higher sequence number.";
    let limit = "How many of the most recent log entries; none by default.";

    vec![
        Operation::get(path, InProject("load-balancer:read"))
            .doc("metrics", "get_load_balancer_traffic", summary)
            .describe("The proxy keeps these in memory, so they are reset when it restarts.")
            .param(Param::integer("log_after", 0..=u64::MAX, after))
            .param(Param::integer("log_limit", 0..=LOG_ENTRIES_MAX, limit).rest_only())
            .param(Param::integer("log_limit", 0..=u64::MAX, limit).graphql_only())
            .forwarded_to(Owner::LoadBalancer)
            .problems(&[404, 406, 409, 422])
            .returns(200, "The traffic.", fetch)
            .served_by(show_local)
            .graphql_query("loadBalancerTraffic"),
    ]
}

fn query(call: &RequestContext) -> TrafficQuery {
    TrafficQuery {
        log_after: call.params.number("log_after").unwrap_or(0),
        log_limit: call.params.number("log_limit").unwrap_or(0).min(LOG_ENTRIES_MAX),
    }
}

/// A REST request has already been forwarded to the proxy's node.
async fn show_local(call: RequestContext) -> ApiResult<Json<Traffic>> {
    call.accepts(JSON)?;
    let balancer = call.find::<LoadBalancer>()?;
    Ok(Json(call.api.agents.traffic(&balancer, query(&call)).await?))
}

/// Reads the traffic from whichever node has the proxy.
async fn fetch(call: RequestContext) -> ApiResult<Traffic> {
    let balancer = call.find::<LoadBalancer>()?;
    let query = query(&call);
    let nodes = &*call.api.config.nodes;
    let Some(node) = balancer.status.node().filter(|node| !nodes.serves(node.as_str())) else {
        return Ok(call.api.agents.traffic(&balancer, query).await?);
    };

    let path = format!(
        "/v1/projects/{}/load-balancers/{}/traffic?log_after={}&log_limit={}",
        call.project().unwrap_or_default(),
        call.name,
        query.log_after,
        query.log_limit
    );
    let body = crate::nodes::get_from_node(nodes, node.as_str(), node.as_str(), &path).await?;
    Ok(novacron_model::json::from_bytes(&body)
        .map_err(|error| Error::internal(error.to_string()))?)
}
