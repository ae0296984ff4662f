//! Traces of tasks and requests.

use async_graphql::dynamic::{Field, FieldFuture, TypeRef};
use novacron_model::{Kind, Scope, Task};

use super::inputs::{project_argument, project_of, required_argument, text};
use super::{api, caller, json_value};
use crate::resource::Target;
use crate::rest::traces;
use crate::route_table;

pub(super) fn of_task() -> Field {
    let field = Field::new("taskTrace", TypeRef::named_nn("Trace"), |ctx| {
        FieldFuture::new(async move {
            let (api, caller) = (api(&ctx)?, caller(&ctx)?);
            let project = project_of(&ctx, &route_table::row_of(Task::KIND))?;
            let name = text(&ctx, "name")?.unwrap_or_default();
            let target = Target { project: project.as_deref(), name: &name };
            json_value(traces::task_trace(api, caller, target).await)
        })
    });
    let field = field.argument(required_argument("name", TypeRef::STRING));
    project_argument(Scope::Project).into_iter().fold(field, Field::argument)
}

pub(super) fn by_id() -> Field {
    Field::new("trace", TypeRef::named_nn("Trace"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let (api, id) = (api(&ctx)?, text(&ctx, "id")?.unwrap_or_default());
            json_value(traces::whole_trace(api, &id, false).await)
        })
    })
    .argument(required_argument("id", TypeRef::STRING))
}
