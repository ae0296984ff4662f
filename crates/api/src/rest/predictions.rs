//! Anomalies, forecasts, capacity planning and recommendations.

use axum::Json;
use axum::response::{IntoResponse, Response};
use novacron_analytics as analytics;
use novacron_model::monitoring::anomaly::{AnomalyList, DetectionRequest};
use novacron_model::monitoring::forecast::{CapacityPlan, Forecast, ForecastRequest};
use novacron_model::monitoring::query::Projects;
use novacron_model::monitoring::recommendation::RecommendationList;
use novacron_model::tenancy::project;
use novacron_model::{Code, Error, Node, Seconds, Vm};
use novacron_store::object;

use super::context::RequestContext;
use super::params::bad;
use super::payload::Payload;
use crate::auth::Caller;
use crate::entropy;
use crate::metrics_query::visible_projects;
use crate::problem::ApiResult;
use crate::resource::scope_uid;
use crate::state::Api;

pub async fn get_anomalies(call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["project"])?;
    call.accepts("application/json")?;
    Ok(Json(anomalies(&call.api, &call.caller, params.text("project"))?).into_response())
}

pub async fn post_detection(call: RequestContext, body: Payload) -> ApiResult<Response> {
    call.params(&[])?;
    let request: DetectionRequest = body.into()?;
    Ok(Json(analytics::supplied::detect(&request).await?).into_response())
}

pub async fn post_forecast(call: RequestContext, body: Payload) -> ApiResult<Response> {
    call.params(&[])?;
    let request: ForecastRequest = body.into()?;
    Ok(Json(forecast(&call.api, &call.caller, &request).await?).into_response())
}

pub async fn get_capacity(call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["window"])?;
    call.accepts("application/json")?;
    Ok(Json(capacity(&call.api, params.text("window")).await?).into_response())
}

pub async fn get_recommendations(call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["window"])?;
    call.accepts("application/json")?;
    let list = recommendations(&call.api, call.project(), params.text("window")).await?;
    Ok(Json(list).into_response())
}

/// The anomalies that the caller may see, in `project` if one is named.
pub fn anomalies(api: &Api, caller: &Caller, project: Option<&str>) -> ApiResult<AnomalyList> {
    let shown = visible_projects(api, caller, project)?;
    let readable = visible_projects(api, caller, None)?;
    Ok(AnomalyList { items: analytics::anomalies::list(&api.store.snapshot(), &shown, &readable) })
}

pub async fn forecast(
    api: &Api,
    caller: &Caller,
    request: &ForecastRequest,
) -> ApiResult<Forecast> {
    let of_vm = request.vm.as_ref().map(|_| project::DEFAULT);
    let project = request.project.as_deref().or(of_vm).filter(|_| request.node.is_none());
    let projects = visible_projects(api, caller, project)?;
    let state = api.store.snapshot();
    if let Some(node) = &request.node {
        if projects != Projects::All {
            let message = "a forecast for a node requires the permission system:metrics";
            return Err(Error::new(Code::Denied, message).into());
        }
        object::expect::<Node>(&state, None, node.as_str())?;
    } else if let Some(vm) = &request.vm {
        object::expect::<Vm>(&state, scope_uid(&state, project)?, vm.as_str())?;
    }
    let metrics = &*api.config.metrics;
    Ok(analytics::forecast::forecast(metrics, projects, request, entropy::now()).await?)
}

pub async fn capacity(api: &Api, window: Option<&str>) -> ApiResult<CapacityPlan> {
    let window = parse_window(window)?.unwrap_or(analytics::capacity::DEFAULT_WINDOW);
    let state = api.store.snapshot();
    Ok(analytics::capacity::plan(&*api.config.metrics, &state, window, entropy::now()).await?)
}

pub async fn recommendations(
    api: &Api,
    project: Option<&str>,
    window: Option<&str>,
) -> ApiResult<RecommendationList> {
    let window = parse_window(window)?.unwrap_or(analytics::recommend::DEFAULT_WINDOW);
    let state = api.store.snapshot();
    let mut vms = object::list::<Vm>(&state, scope_uid(&state, project)?);
    vms.retain(|vm| vm.meta.deleting.is_none());
    Ok(analytics::recommend::recommend(&*api.config.metrics, &vms, window, entropy::now()).await?)
}

fn parse_window(text: Option<&str>) -> ApiResult<Option<Seconds>> {
    text.map(str::parse::<Seconds>).transpose().map_err(|error| bad("window", &error.with_hint()))
}
