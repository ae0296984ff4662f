//! Metrics queries.

use async_graphql::dynamic::{
    Field, FieldFuture, FieldValue, InputValue, ResolverContext, TypeRef,
};
use novacron_model::{Kind, Scope, Time, Vm};
use serde::Serialize;

use super::inputs::{argument, project_argument, project_of, required_argument, text, texts};
use super::{api, caller, failed};
use crate::metrics_query::{self, QueryParams};
use crate::problem::ApiResult;
use crate::resource::Target;
use crate::resource_metrics;
use crate::route_table;

pub(super) fn fields() -> [Field; 9] {
    [
        query(),
        vm("vmMetrics"),
        node("nodeMetrics"),
        vms("vmsMetrics"),
        nodes("nodesMetrics"),
        vm("vmFigures").deprecation(Some("Use `vmMetrics`.")),
        node("nodeFigures").deprecation(Some("Use `nodeMetrics`.")),
        vms("vmsFigures").deprecation(Some("Use `vmsMetrics`.")),
        nodes("nodesFigures").deprecation(Some("Use `nodesMetrics`.")),
    ]
}

fn query() -> Field {
    let field = Field::new("metricsQuery", TypeRef::named_nn("MetricQueryResult"), |ctx| {
        FieldFuture::new(async move {
            let caller = caller(&ctx)?;
            let (query, project) = (text(&ctx, "query")?, text(&ctx, "project")?);
            let (time, step) = (text(&ctx, "time")?, text(&ctx, "step")?);
            let (start, end) = (text(&ctx, "start")?, text(&ctx, "end")?);
            let params = QueryParams {
                query: query.as_deref(),
                project: project.as_deref(),
                time: time.as_deref(),
                start: start.as_deref(),
                end: end.as_deref(),
                step: step.as_deref(),
                timeout: None,
                lookback_delta: None,
            };
            value(metrics_query::run(api(&ctx)?, caller, &params).await)
        })
    });
    let field = field.argument(required_argument("query", TypeRef::STRING));
    let optional = ["project", "time", "start", "end", "step"];
    optional.into_iter().fold(field, |field, name| field.argument(argument(name, TypeRef::STRING)))
}

fn vm(field_name: &str) -> Field {
    let field = Field::new(field_name, TypeRef::named_nn("Figures"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let project = project_of(&ctx, &route_table::row_of(Vm::KIND))?;
            let name = text(&ctx, "name")?.unwrap_or_default();
            let target = Target { project: project.as_deref(), name: &name };
            value(resource_metrics::of_vm(api(&ctx)?, target, since(&ctx)?).await)
        })
    });
    in_project(field)
        .argument(required_argument("name", TypeRef::STRING))
        .argument(argument("since", TypeRef::STRING))
}

fn node(field_name: &str) -> Field {
    Field::new(field_name, TypeRef::named_nn("Figures"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let name = text(&ctx, "name")?.unwrap_or_default();
            value(resource_metrics::of_node(api(&ctx)?, &name, since(&ctx)?).await)
        })
    })
    .argument(required_argument("name", TypeRef::STRING))
    .argument(argument("since", TypeRef::STRING))
}

fn vms(field_name: &str) -> Field {
    let field = Field::new(field_name, TypeRef::named_nn("FigureList"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let project = project_of(&ctx, &route_table::row_of(Vm::KIND))?;
            let given = ctx.args.get("names").is_some_and(|names| !names.is_null());
            let names = texts(&ctx, "names")?;
            let names = given.then_some(names.as_slice());
            value(resource_metrics::of_vms(api(&ctx)?, project.as_deref(), names).await)
        })
    });
    in_project(field).argument(InputValue::new("names", TypeRef::named_nn_list(TypeRef::STRING)))
}

fn nodes(field_name: &str) -> Field {
    Field::new(field_name, TypeRef::named_nn("FigureList"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            value(resource_metrics::of_nodes(api(&ctx)?).await)
        })
    })
}

fn in_project(field: Field) -> Field {
    project_argument(Scope::Project).into_iter().fold(field, Field::argument)
}

fn since(ctx: &ResolverContext<'_>) -> async_graphql::Result<Option<Time>> {
    let since = text(ctx, "since")?;
    since.as_deref().map(resource_metrics::parse_since).transpose().map_err(failed)
}

fn value<T: Serialize>(result: ApiResult<T>) -> async_graphql::Result<Option<FieldValue<'static>>> {
    Ok(Some(FieldValue::owned_any(serde_json::to_value(result.map_err(failed)?)?)))
}
