//! VM and node metrics.

use axum::Json;
use axum::response::{IntoResponse, Response};

use super::context::RequestContext;
use super::params::Params;
use crate::metrics_query::{self, QueryParams};
use crate::problem::ApiResult;
use crate::resource_metrics::{self, parse_since};

pub async fn vm(call: RequestContext) -> ApiResult<Response> {
    let since = since(&call)?;
    Ok(Json(resource_metrics::of_vm(&call.api, call.target(), since).await?).into_response())
}

pub async fn node(call: RequestContext) -> ApiResult<Response> {
    let since = since(&call)?;
    Ok(Json(resource_metrics::of_node(&call.api, &call.name, since).await?).into_response())
}

pub async fn vms(call: RequestContext) -> ApiResult<Response> {
    let params = json(&call, &["names"])?;
    let names = params.text("names");
    let names = names.map(|names| names.split(',').map(str::to_owned).collect::<Vec<_>>());
    let list = resource_metrics::of_vms(&call.api, call.project(), names.as_deref()).await?;
    Ok(Json(list).into_response())
}

pub async fn nodes(call: RequestContext) -> ApiResult<Response> {
    json(&call, &[])?;
    Ok(Json(resource_metrics::of_nodes(&call.api).await?).into_response())
}

pub async fn query(call: RequestContext) -> ApiResult<Response> {
    let given = json(&call, &["query", "project", "time", "start", "end", "step", "timeout"])?;
    let params = QueryParams {
        query: given.text("query"),
        project: given.text("project"),
        time: given.text("time"),
        start: given.text("start"),
        end: given.text("end"),
        step: given.text("step"),
        timeout: given.text("timeout"),
        lookback_delta: None,
    };
    Ok(Json(metrics_query::run(&call.api, &call.caller, &params).await?).into_response())
}

fn since(call: &RequestContext) -> ApiResult<Option<novacron_model::Time>> {
    json(call, &["since"])?.text("since").map(parse_since).transpose()
}

fn json(call: &RequestContext, known: &[&str]) -> ApiResult<Params> {
    let params = call.params(known)?;
    call.accepts("application/json")?;
    Ok(params)
}
