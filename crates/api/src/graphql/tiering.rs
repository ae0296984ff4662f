//! Queries for the heat of volumes and the tiering plan.

use async_graphql::dynamic::{Field, FieldFuture, FieldValue, TypeRef};
use novacron_model::{Kind, Scope, Volume};

use super::inputs::{argument, project_argument, project_of, required_argument, text};
use super::{api, caller, failed};
use crate::rest::tiering;
use crate::route_table;

pub(super) fn fields() -> [Field; 2] {
    [plan(), heat()]
}

fn plan() -> Field {
    Field::new("tieringPlan", TypeRef::named_nn("TieringReport"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let report = tiering::plan(api(&ctx)?).await.map_err(failed)?;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(report)?)))
        })
    })
}

fn heat() -> Field {
    let field = Field::new("volumeHeat", TypeRef::named_nn("VolumeHeat"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let project = project_of(&ctx, &route_table::row_of(Volume::KIND))?;
            let (name, step) = (text(&ctx, "name")?.unwrap_or_default(), text(&ctx, "step")?);
            let heat = tiering::heat(api(&ctx)?, project.as_deref(), &name, step.as_deref()).await;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(heat.map_err(failed)?)?)))
        })
    });
    let field = field.argument(required_argument("name", TypeRef::STRING));
    let field = field.argument(argument("step", TypeRef::STRING));
    project_argument(Scope::Project).into_iter().fold(field, Field::argument)
}
