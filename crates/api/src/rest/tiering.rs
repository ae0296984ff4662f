//! The heat of volumes and the tiering plan.

use axum::Json;
use axum::response::{IntoResponse, Response};
use novacron_analytics::tiering::{self, Context};
use novacron_control::storage::tiering::{check, check_step};
use novacron_model::meta::check_name;
use novacron_model::storage::tiering::report::{TieringReport, VolumeHeat};
use novacron_model::{Seconds, Volume};
use novacron_store::object;

use super::context::RequestContext;
use super::params::bad;
use crate::entropy;
use crate::problem::ApiResult;
use crate::resource::scope_uid;
use crate::state::Api;

pub async fn get_plan(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    call.accepts("application/json")?;
    Ok(Json(plan(&call.api).await?).into_response())
}

pub async fn get_heat(call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["step"])?;
    call.accepts("application/json")?;
    Ok(Json(heat(&call.api, call.project(), call.target().name, params.text("step")).await?)
        .into_response())
}

pub async fn plan(api: &Api) -> ApiResult<TieringReport> {
    let (metrics, cache, state) = (&*api.config.metrics, &api.io_history, &api.store.snapshot());
    Ok(tiering::report(Context { metrics, cache, state, check, now: entropy::now() }).await?)
}

pub async fn heat(
    api: &Api,
    project: Option<&str>,
    name: &str,
    step: Option<&str>,
) -> ApiResult<VolumeHeat> {
    let step = step.map(str::parse::<Seconds>).transpose();
    let step = step.map_err(|error| bad("step", &error.with_hint()))?;
    step.map_or(Ok(()), |step| check_step(step, "step"))?;
    check_name::<Volume>(name)?;
    let state = api.store.snapshot();
    let volume = object::expect::<Volume>(&state, scope_uid(&state, project)?, name)?;
    Ok(tiering::heat(&*api.config.metrics, &state, volume, step, entropy::now()).await?)
}
