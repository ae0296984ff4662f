//! Queries for anomalies, forecasts, capacity planning and recommendations.

use async_graphql::dynamic::{Field, FieldFuture, FieldValue, TypeRef};
use novacron_model::monitoring::anomaly::DetectionRequest;
use novacron_model::monitoring::forecast::ForecastRequest;
use novacron_model::{Kind, Scope, Vm};
use serde::Serialize;

use super::inputs::{argument, body, project_argument, project_of, required_argument, text};
use super::mutation::Components;
use super::types::input_name;
use super::{api, caller, failed};
use crate::problem::{ApiError, ApiResult};
use crate::resource::body::strict;
use crate::rest::predictions;
use crate::route_table;

pub(super) fn fields(components: &Components) -> [Field; 5] {
    let (detect, forecast) = (detect(components.clone()), forecast(components.clone()));
    [anomalies(), detect, forecast, capacity(), recommendations()]
}

fn value<'a>(result: ApiResult<impl Serialize>) -> async_graphql::Result<Option<FieldValue<'a>>> {
    Ok(Some(FieldValue::owned_any(serde_json::to_value(result.map_err(failed)?)?)))
}

fn anomalies() -> Field {
    Field::new("anomalies", TypeRef::named_nn("AnomalyList"), |ctx| {
        FieldFuture::new(async move {
            let project = text(&ctx, "project")?;
            value(predictions::anomalies(api(&ctx)?, caller(&ctx)?, project.as_deref()))
        })
    })
    .argument(argument("project", TypeRef::STRING))
}

fn detect(components: Components) -> Field {
    Field::new("detectAnomalies", TypeRef::named_nn("Detection"), move |ctx| {
        let components = components.clone();
        FieldFuture::new(async move {
            caller(&ctx)?;
            let input = body(&ctx, &components, "input", "DetectionRequest")?;
            let request: DetectionRequest = strict(input).map_err(failed)?;
            value(novacron_analytics::supplied::detect(&request).await.map_err(ApiError::from))
        })
    })
    .argument(required_argument("input", &input_name("DetectionRequest")))
}

fn forecast(components: Components) -> Field {
    Field::new("forecast", TypeRef::named_nn("Forecast"), move |ctx| {
        let components = components.clone();
        FieldFuture::new(async move {
            let caller = caller(&ctx)?;
            let input = body(&ctx, &components, "input", "ForecastRequest")?;
            let request: ForecastRequest = strict(input).map_err(failed)?;
            value(predictions::forecast(api(&ctx)?, caller, &request).await)
        })
    })
    .argument(required_argument("input", &input_name("ForecastRequest")))
}

fn capacity() -> Field {
    Field::new("capacityPlan", TypeRef::named_nn("CapacityPlan"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let window = text(&ctx, "window")?;
            value(predictions::capacity(api(&ctx)?, window.as_deref()).await)
        })
    })
    .argument(argument("window", TypeRef::STRING))
}

fn recommendations() -> Field {
    let field = Field::new("recommendations", TypeRef::named_nn("RecommendationList"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let project = project_of(&ctx, &route_table::row_of(Vm::KIND))?;
            let window = text(&ctx, "window")?;
            value(
                predictions::recommendations(api(&ctx)?, project.as_deref(), window.as_deref())
                    .await,
            )
        })
    });
    let field = field.argument(argument("window", TypeRef::STRING));
    project_argument(Scope::Project).into_iter().fold(field, Field::argument)
}
