//! The live traffic of a load balancer.

use async_graphql::dynamic::{Field, FieldFuture, TypeRef};
use novacron_model::network::balancer::traffic::{LOG_ENTRIES_MAX, TrafficQuery};
use novacron_model::{Kind, LoadBalancer, Scope};

use super::inputs::{argument, project_argument, project_of, required_argument, text};
use super::{api, caller, json_value};
use crate::resource::Target;
use crate::rest::traffic;
use crate::route_table;

pub(super) fn field() -> Field {
    let field =
        Field::new("loadBalancerTraffic", TypeRef::named_nn("LoadBalancerTraffic"), |ctx| {
            FieldFuture::new(async move {
                caller(&ctx)?;
                let project = project_of(&ctx, &route_table::row_of(LoadBalancer::KIND))?;
                let name = text(&ctx, "name")?.unwrap_or_default();
                let number = |name: &str| match ctx.args.get(name) {
                    Some(value) if !value.is_null() => value.u64(),
                    _ => Ok(0),
                };
                let log_limit = number("logLimit")?.min(LOG_ENTRIES_MAX);
                let query = TrafficQuery { log_after: number("logAfter")?, log_limit };
                let target = Target { project: project.as_deref(), name: &name };
                json_value(traffic::fetch(api(&ctx)?, target, query).await)
            })
        });
    let field = field
        .argument(required_argument("name", TypeRef::STRING))
        .argument(argument("logAfter", TypeRef::INT))
        .argument(argument("logLimit", TypeRef::INT));
    project_argument(Scope::Project).into_iter().fold(field, Field::argument)
}
