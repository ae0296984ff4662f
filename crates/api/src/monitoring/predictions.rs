//! Anomalies, forecasts, capacity planning and recommendations.

use novacron_analytics as analytics;
use novacron_model::monitoring::anomaly::{AnomalyList, Detection, DetectionRequest};
use novacron_model::monitoring::forecast::{CapacityPlan, Forecast, ForecastRequest};
use novacron_model::monitoring::query::Projects;
use novacron_model::monitoring::recommendation::RecommendationList;
use novacron_model::tenancy::project;
use novacron_model::{Code, Error, Node, Vm};
use novacron_store::object;

use super::metrics_query::visible_projects;
use crate::authz::requirements::Access::{Authenticated, InProject, System};
use crate::entropy;
use crate::operation::{Operation, Param};
use crate::problem::ApiResult;
use crate::resource::scope_uid;
use crate::rest::context::RequestContext;

pub(crate) fn operations() -> Vec<Operation> {
    let growth = "The history whose growth is extrapolated; `14d` by default.";

    vec![
        Operation::get("/v1/anomalies", Authenticated)
            .doc("metrics", "get_anomalies", "Lists the anomalies of the last 30 days.")
            .describe("The result holds only the subjects and causes that the caller may read.")
            .param(Param::project("Only the anomalies of this project."))
            .problems(&[404, 406])
            .returns(200, "The anomalies.", anomalies)
            .graphql_query("anomalies"),
        Operation::post("/v1/anomalies/detect", Authenticated)
            .doc("metrics", "detect_anomalies", "Scores the samples of a supplied series.")
            .problems(&[422])
            .returns(200, "The scores and the anomalies.", detect)
            .graphql_query("detectAnomalies"),
        Operation::post("/v1/forecasts", Authenticated)
            .doc("metrics", "get_forecast", "Forecasts a stored or supplied series.")
            .describe("Nothing is stored. A stored series must be one that the caller may read.")
            .problems(&[404, 422, 504])
            .returns(200, "The forecast.", forecast)
            .graphql_query("forecast"),
        Operation::get("/v1/cluster/capacity-plan", System("node:read"))
            .doc("metrics", "get_capacity_plan", "Shows when pools, CPU and memory run out.")
            .param(Param::duration("window", growth))
            .problems(&[406, 422, 504])
            .returns(200, "The outlook of each resource.", capacity)
            .graphql_query("capacityPlan"),
        Operation::get("/v1/projects/{project}/recommendations", InProject("vm:read"))
            .doc("vms", "get_recommendations", "Classifies and sizes the VMs of a project.")
            .describe("To apply a recommendation, patch the VM's `cpus` and `memory`.")
            .param(Param::duration("window", "The history to size for; `7d` by default."))
            .problems(&[404, 406, 422, 504])
            .returns(200, "The recommendations.", recommendations)
            .graphql_query("recommendations"),
    ]
}

async fn anomalies(call: RequestContext) -> ApiResult<AnomalyList> {
    let RequestContext { api, caller, .. } = &call;
    let project = call.params.text("project");
    let shown = visible_projects(api, caller, project)?;
    let readable = visible_projects(api, caller, None)?;
    Ok(AnomalyList { items: analytics::anomalies::list(&api.store.snapshot(), &shown, &readable) })
}

async fn detect(_call: RequestContext, request: DetectionRequest) -> ApiResult<Detection> {
    Ok(analytics::supplied::detect(&request).await?)
}

async fn forecast(call: RequestContext, request: ForecastRequest) -> ApiResult<Forecast> {
    let RequestContext { api, caller, .. } = &call;
    let project = match request.project.as_deref() {
        _ if request.node.is_some() => None,
        None if request.vm.is_some() => Some(project::DEFAULT),
        named => named,
    };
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
    Ok(analytics::forecast::forecast(metrics, projects, &request, entropy::now()).await?)
}

async fn capacity(call: RequestContext) -> ApiResult<CapacityPlan> {
    let window = call.params.duration("window")?.unwrap_or(analytics::capacity::DEFAULT_WINDOW);
    let state = call.api.store.snapshot();
    let metrics = &*call.api.config.metrics;
    Ok(analytics::capacity::plan(metrics, &state, window, entropy::now()).await?)
}

async fn recommendations(call: RequestContext) -> ApiResult<RecommendationList> {
    let window = call.params.duration("window")?.unwrap_or(analytics::recommend::DEFAULT_WINDOW);
    let state = call.api.store.snapshot();
    let mut vms = object::list::<Vm>(&state, scope_uid(&state, call.project())?);
    vms.retain(|vm| vm.meta.deleting.is_none());
    let metrics = &*call.api.config.metrics;
    Ok(analytics::recommend::recommend(metrics, &vms, window, entropy::now()).await?)
}
