//! The planning of a VM import.

use std::sync::Arc;

use async_graphql::dynamic::{Field, FieldFuture, FieldValue, TypeRef};
use novacron_model::{Kind, Scope, Vm};

use super::inputs::{body, project_argument, project_of, required_argument};
use super::types::Types;
use super::{api, caller, failed};
use crate::{import, route_table};

pub(super) fn plan(types: &Types) -> Field {
    let components = Arc::new(types.components.clone());
    let field = Field::new("planVmImport", TypeRef::named_nn("ImportPlan"), move |ctx| {
        let components = components.clone();
        FieldFuture::new(async move {
            let project = project_of(&ctx, &route_table::row_of(Vm::KIND))?.unwrap_or_default();
            let input = body(&ctx, &components, "input", "ImportRequest")?;
            let plan = import::plan(api(&ctx)?, caller(&ctx)?, &project, input).await;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(plan.map_err(failed)?)?)))
        })
    });
    let field = field.argument(required_argument("input", "ImportRequestInput"));
    project_argument(Scope::Project).into_iter().fold(field, Field::argument)
}
