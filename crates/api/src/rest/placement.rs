//! Placement explanations, dry runs and balancing.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use novacron_analytics::usage;
use novacron_control::cluster::maintenance;
use novacron_control::compute::balance::automatic;
use novacron_control::compute::{balance as balances, scheduler};
use novacron_model::compute::balance::{Balance, Rebalancer, RebalancerSettings};
use novacron_model::compute::placement::{Explanation, PlacementDryRun};
use novacron_model::request::BalanceRequest;
use novacron_model::tenancy::project;
use novacron_model::{Error, Node, Scope, Vm};
use novacron_store::object;

use super::context::RequestContext;
use super::objects;
use super::payload::Payload;
use crate::audit::AuditedAction;
use crate::auth::Caller;
use crate::entropy;
use crate::problem::ApiResult;
use crate::resource::{RenderedObject, Target, Typed, body, commit, scope_uid};
use crate::state::Api;

pub async fn explain(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    call.accepts("application/json")?;
    Ok(Json(explanation(&call.api, call.target())?).into_response())
}

pub async fn node_down(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    call.accepts("application/json")?;
    Ok(Json(dry_run(&call.api, &call.name)?).into_response())
}

pub async fn drained(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    call.accepts("application/json")?;
    Ok(Json(drain(&call.api, &call.name)?).into_response())
}

pub async fn balance(call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["gain", "load", "max_moves"])?;
    let body = BalanceRequest {
        gain: params.number("gain", 1..=100)?.map(saturated),
        load: params.variant("load")?,
        max_moves: params.number("max_moves", 1..=1000)?.map(saturated),
    };
    call.accepts("application/json")?;
    Ok(Json(proposal(&call.api, &body).await?).into_response())
}

pub fn saturated(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

pub async fn rebalancer(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    call.accepts("application/json")?;
    Ok(Json(rebalancer_status(&call.api)?).into_response())
}

pub async fn put_rebalancer(call: RequestContext, body: Payload) -> ApiResult<Response> {
    call.params(&[])?;
    let settings: RebalancerSettings = body.into()?;
    Ok(Json(configure_rebalancer(&call.api, &call.caller, settings).await?).into_response())
}

pub fn rebalancer_status(api: &Api) -> ApiResult<Rebalancer> {
    Ok(automatic::status(&api.store.snapshot(), entropy::now())?)
}

pub async fn configure_rebalancer(
    api: &Api,
    caller: &Caller,
    settings: RebalancerSettings,
) -> ApiResult<Rebalancer> {
    let admit = |request: &mut novacron_control::Request<'_>| {
        Ok((automatic::configure(request, settings)?, ()))
    };
    let audited =
        AuditedAction { kind: "cluster", scope: Scope::Cluster, verb: "set-rebalancer", name: "" };
    commit::admitted(api, caller, audited, None, admit).await?;
    rebalancer_status(api)
}

pub async fn apply_balance(call: RequestContext, body: Payload) -> ApiResult<Response> {
    call.params(&[])?;
    let body: BalanceRequest = body::strict(body.or_empty())?;
    let task = rebalance(&call.api, &call.caller, &body).await?;
    Ok(objects::object(StatusCode::ACCEPTED, &task))
}

/// Explains a VM's placement, or why it has no node.
pub fn explanation(api: &Api, target: Target<'_>) -> ApiResult<Explanation> {
    Typed::<Vm>::OPERATIONS.check_name(target.name)?;
    let state = api.store.snapshot();
    let vm = object::expect::<Vm>(&state, scope_uid(&state, target.project)?, target.name)?;
    Ok(scheduler::explain(&state, &vm)?)
}

/// Where the VMs of a node would go without it.
pub fn dry_run(api: &Api, node: &str) -> ApiResult<PlacementDryRun> {
    Typed::<Node>::OPERATIONS.check_name(node)?;
    let state = api.store.snapshot();
    Ok(scheduler::dry_run_node_failure(&state, &object::expect::<Node>(&state, None, node)?)?)
}

/// Where the VMs of a node would go if it were drained.
pub fn drain(api: &Api, node: &str) -> ApiResult<PlacementDryRun> {
    Typed::<Node>::OPERATIONS.check_name(node)?;
    let state = api.store.snapshot();
    let node = object::expect::<Node>(&state, None, node)?;
    Ok(maintenance::dry_run_drain(&state, &node, entropy::now())?)
}

/// Proposes migrations that even out node load.
pub async fn proposal(api: &Api, body: &BalanceRequest) -> ApiResult<Balance> {
    let (state, now) = (api.store.snapshot(), entropy::now());
    let usage = usage::of_vms(&*api.config.metrics, &state, body.load, now).await?;
    Ok(balances::propose_for(&state, body, usage.as_ref(), now)?)
}

/// Starts these migrations and returns the task.
pub async fn rebalance(
    api: &Api,
    caller: &Caller,
    body: &BalanceRequest,
) -> ApiResult<RenderedObject> {
    let task_project = Some(project::DEFAULT);
    let state = api.store.snapshot();
    let usage = usage::of_vms(&*api.config.metrics, &state, body.load, entropy::now()).await?;
    let admit = |request: &mut novacron_control::Request<'_>| {
        Ok((balances::apply_for(request, body, usage.as_ref())?, ()))
    };
    let audited =
        AuditedAction { kind: "cluster", scope: Scope::Cluster, verb: "balance", name: "" };
    let ((), task) = commit::admitted(api, caller, audited, task_project, admit).await?;
    let task = task.ok_or_else(|| Error::internal("a balance without a task"))?;
    objects::task(api, task_project, &task.to_string())
}
