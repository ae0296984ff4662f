//! The simulation of scaling policies.

use std::sync::Arc;

use async_graphql::dynamic::{Field, FieldFuture, FieldValue, TypeRef};
use novacron_model::{Kind, ScalingGroup, Scope};

use super::inputs::{body, project_argument, project_of, required_argument};
use super::types::Types;
use super::{api, caller, failed};
use crate::{autoscaling, route_table};

pub(super) fn simulate(types: &Types) -> Field {
    let components = Arc::new(types.components.clone());
    let field = Field::new("simulateScaling", TypeRef::named_nn("ScalingSimulation"), move |ctx| {
        let components = components.clone();
        FieldFuture::new(async move {
            caller(&ctx)?;
            let project = project_of(&ctx, &route_table::row_of(ScalingGroup::KIND))?;
            let input = body(&ctx, &components, "input", "ScalingSimulationRequest")?;
            let result = autoscaling::simulate(api(&ctx)?, project.as_deref(), input).await;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(result.map_err(failed)?)?)))
        })
    });
    let field = field.argument(required_argument("input", "ScalingSimulationRequestInput"));
    project_argument(Scope::Project).into_iter().fold(field, Field::argument)
}
