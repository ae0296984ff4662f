//! Placement and balancing queries.

use async_graphql::dynamic::{Field, FieldFuture, FieldValue, TypeRef};
use novacron_model::compute::placement::PlacementDryRun;
use novacron_model::request::BalanceRequest;
use novacron_model::{Kind, Scope, Vm};

use super::inputs::{argument, number, project_argument, project_of, required_argument, text};
use super::{api, caller, failed};
use crate::problem::ApiResult;
use crate::resource::Target;
use crate::rest::placement;
use crate::route_table;
use crate::state::Api;

pub(super) fn fields() -> [Field; 4] {
    [
        balance(),
        explain(),
        what_if("whatIfNodeDown", placement::dry_run),
        what_if("whatIfNodeDrained", placement::drain),
    ]
}

fn balance() -> Field {
    Field::new("balance", TypeRef::named_nn("Balance"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let balance = placement::proposal(api(&ctx)?, number(&ctx, "gain")?).map_err(failed)?;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(balance)?)))
        })
    })
    .argument(argument("gain", TypeRef::INT))
}

pub(super) fn apply_balance() -> Field {
    Field::new("applyBalance", TypeRef::named_nn("Task"), |ctx| {
        FieldFuture::new(async move {
            let gain = number(&ctx, "gain")?.map(|gain| u32::try_from(gain).unwrap_or(u32::MAX));
            let body = BalanceRequest { gain };
            let task = placement::rebalance(api(&ctx)?, caller(&ctx)?, &body).await;
            super::object_value(&task.map_err(failed)?)
        })
    })
    .argument(argument("gain", TypeRef::INT))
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
