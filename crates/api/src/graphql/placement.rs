//! Placement and balancing queries.

use async_graphql::dynamic::{Field, FieldFuture, FieldValue, ResolverContext, TypeRef};
use novacron_model::compute::placement::PlacementDryRun;
use novacron_model::request::BalanceRequest;
use novacron_model::{Kind, Scope, Vm};

use super::inputs::{
    argument, body, number, project_argument, project_of, required_argument, text,
};
use super::mutation::Components;
use super::types::input_name;
use super::{api, caller, failed};
use crate::problem::ApiResult;
use crate::resource::Target;
use crate::resource::body::strict;
use crate::rest::placement;
use crate::route_table;
use crate::state::Api;

pub(super) fn fields() -> [Field; 5] {
    [
        balance(),
        rebalancer(),
        explain(),
        what_if("whatIfNodeDown", placement::dry_run),
        what_if("whatIfNodeDrained", placement::drain),
    ]
}

fn with_balance_arguments(field: Field) -> Field {
    field
        .argument(argument("gain", TypeRef::INT))
        .argument(argument("load", "BalanceLoad"))
        .argument(argument("maxMoves", TypeRef::INT))
}

fn balance_request(ctx: &ResolverContext<'_>) -> async_graphql::Result<BalanceRequest> {
    let load =
        ctx.args.get("load").map(|value| value.as_value().clone().into_json()).transpose()?;
    Ok(BalanceRequest {
        gain: number(ctx, "gain")?.map(placement::saturated),
        load: serde_json::from_value(load.unwrap_or_default())?,
        max_moves: number(ctx, "maxMoves")?.map(placement::saturated),
    })
}

fn balance() -> Field {
    with_balance_arguments(Field::new("balance", TypeRef::named_nn("Balance"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let request = balance_request(&ctx)?;
            let balance = placement::proposal(api(&ctx)?, &request).await.map_err(failed)?;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(balance)?)))
        })
    }))
}

pub(super) fn apply_balance() -> Field {
    with_balance_arguments(Field::new("applyBalance", TypeRef::named_nn("Task"), |ctx| {
        FieldFuture::new(async move {
            let request = balance_request(&ctx)?;
            let task = placement::rebalance(api(&ctx)?, caller(&ctx)?, &request).await;
            super::object_value(&task.map_err(failed)?)
        })
    }))
}

fn rebalancer() -> Field {
    Field::new("rebalancer", TypeRef::named_nn("Rebalancer"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let status = placement::rebalancer_status(api(&ctx)?).map_err(failed)?;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(status)?)))
        })
    })
}

pub(super) fn set_rebalancer(components: Components) -> Field {
    Field::new("setRebalancer", TypeRef::named_nn("Rebalancer"), move |ctx| {
        let components = components.clone();
        FieldFuture::new(async move {
            let input = body(&ctx, &components, "input", "RebalancerSettings")?;
            let settings = strict(input).map_err(failed)?;
            let status = placement::configure_rebalancer(api(&ctx)?, caller(&ctx)?, settings).await;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(status.map_err(failed)?)?)))
        })
    })
    .argument(required_argument("input", &input_name("RebalancerSettings")))
}

fn explain() -> Field {
    let field = Field::new("explainVm", TypeRef::named_nn("Explanation"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let project = project_of(&ctx, &route_table::row_of(Vm::KIND))?;
            let name = text(&ctx, "name")?.unwrap_or_default();
            let target = Target { project: project.as_deref(), name: &name };
            let explanation = placement::explanation(api(&ctx)?, target).map_err(failed)?;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(explanation)?)))
        })
    });
    let field = field.argument(required_argument("name", TypeRef::STRING));
    project_argument(Scope::Project).into_iter().fold(field, Field::argument)
}

fn what_if(name: &str, dry_run: fn(&Api, &str) -> ApiResult<PlacementDryRun>) -> Field {
    Field::new(name, TypeRef::named_nn("Rehearsal"), move |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let name = text(&ctx, "name")?.unwrap_or_default();
            let result = dry_run(api(&ctx)?, &name).map_err(failed)?;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(result)?)))
        })
    })
    .argument(required_argument("name", TypeRef::STRING))
}
