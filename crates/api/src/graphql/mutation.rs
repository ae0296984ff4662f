//! `Mutation`: create, patch, delete and the verbs of every kind, and the mutations that operations
//! declare.

use async_graphql::dynamic::{Field, FieldFuture, FieldValue, Object, ResolverContext, TypeRef};
use async_graphql::{Error, Result};
use novacron_control::DeleteOptions;
use novacron_model::{Kind, Task};
use serde_json::{Map, Value, json};

use super::inputs::{
    argument, body, flag, number, project_of, required_argument, text, with_project_argument,
};
use super::types::{Components, LONG, Shape, Types, camel, input_name, plain};
use super::{api, caller, failed, operations};
use crate::endpoints::objects::{self, verb_response};
use crate::openapi::schemas::{created_name, object_name, patch_name};
use crate::operation::Root;
use crate::resource::idempotency::Claim;
use crate::resource::{Deleted, IfMatch, Target};
use crate::route_table::{self, Row, Verb};
use crate::verbs;

pub(super) fn root(types: &Types) -> Object {
    let components = &types.components;
    let mut root = Object::new("Mutation");
    for row in route_table::rows() {
        if row.allows.create {
            root = root.field(create(row, components.clone()));
        }
        if row.allows.update {
            root = root.field(patch(row, components.clone()));
        }
        if row.allows.delete {
            root = root.field(delete(row));
        }
        for kind_verb in row.verbs {
            root = root.field(verb(row, kind_verb, components.clone()));
        }
    }
    operations::add_fields(root, Root::Mutation, components)
}

/// The result types of create mutations: the object and its creation task.
pub(super) fn created_types() -> Vec<Object> {
    let rows = route_table::rows().into_iter().filter(|row| row.allows.create);
    rows.map(|row| {
        let object = object_name(row.kind);
        let created_type = created_name(row.kind);
        Object::new(format!("Created{object}"))
            .description("`task` is the creation task, if creation is asynchronous")
            .field(plain("object", Shape::Object(created_type), true))
            .field(plain("task", Shape::Object(object_name(Task::KIND)), false))
    })
    .collect()
}

/// The mutation that creates an object of a kind, such as `createVm`.
fn create(row: Row, components: Components) -> Field {
    let object = object_name(row.kind);
    let result_type = format!("Created{object}");
    let draft = format!("{object}Draft");
    let input = input_name(&draft);

    let field = Field::new(format!("create{object}"), TypeRef::named_nn(result_type), move |ctx| {
        let components = components.clone();
        let draft = draft.clone();
        FieldFuture::new(async move {
            let api = api(&ctx)?;
            let caller = caller(&ctx)?;
            let project = project_of(&ctx, &row)?;
            let body = body(&ctx, &components, "input", &draft)?;

            let path = format!("graphql create {} {}", project.as_deref().unwrap_or("-"), row.kind);
            let key = text(&ctx, "idempotencyKey")?;
            let claim = key.map(|key| Claim::new(&caller.actor, &key, &path, &body));

            let project = project.as_deref();
            let created = row.create(api, caller, project, body, claim).await.map_err(failed)?;

            // A replayed response may refer to a task that has been pruned.
            let task =
                created.task.and_then(|uid| objects::task(api, project, &uid.to_string()).ok());
            let task = task.map(|task| task.value()).transpose().map_err(failed)?;
            let object = created.rendered.value().map_err(failed)?;
            Ok(Some(FieldValue::owned_any(json!({ "object": object, "task": task }))))
        })
    });

    let field = field
        .argument(required_argument("input", &input))
        .argument(argument("idempotencyKey", TypeRef::STRING));
    with_project_argument(field, row.scope)
}

fn patch(row: Row, components: Components) -> Field {
    let object = object_name(row.kind);
    let schema = patch_name(&object);
    let input = input_name(&schema);
    let name = format!("patch{object}");

    let field = Field::new(name, TypeRef::named_nn(object), move |ctx| {
        let components = components.clone();
        let schema = schema.clone();
        FieldFuture::new(async move {
            let arguments = TargetArguments::read(&ctx, &row)?;
            let patch = body(&ctx, &components, "patch", &schema)?;
            let if_match = if_match(&ctx)?;

            let api = api(&ctx)?;
            let caller = caller(&ctx)?;
            let patched = row.patch(api, caller, arguments.target(), &patch, &if_match).await;
            let rendered = patched.map(|patched| patched.rendered);
            super::object_value(&rendered.map_err(failed)?)
        })
    });

    with_target_arguments(row, field)
        .argument(required_argument("patch", &input))
        .argument(argument("ifMatch", LONG))
}

/// The mutation that deletes an object. It returns the task, or null if the object is gone at once.
fn delete(row: Row) -> Field {
    let name = format!("delete{}", object_name(row.kind));
    let field = Field::new(name, TypeRef::named(object_name(Task::KIND)), move |ctx| {
        FieldFuture::new(async move {
            let arguments = TargetArguments::read(&ctx, &row)?;
            let options =
                DeleteOptions { force: flag(&ctx, "force")?, unprotect: flag(&ctx, "unprotect")? };
            let if_match = if_match(&ctx)?;

            let api = api(&ctx)?;
            let caller = caller(&ctx)?;
            let deleted = row.delete(api, caller, arguments.target(), options, &if_match).await;
            match deleted.map_err(failed)? {
                Deleted::Gone => Ok(None),
                Deleted::Task(task) => {
                    let project = arguments.project.as_deref();
                    let rendered =
                        objects::task(api, project, &task.to_string()).map_err(failed)?;
                    super::object_value(&rendered)
                }
            }
        })
    });

    with_target_arguments(row, field)
        .argument(argument("force", TypeRef::BOOLEAN))
        .argument(argument("unprotect", TypeRef::BOOLEAN))
        .argument(argument("ifMatch", LONG))
}

/// The mutation for a verb of a kind, such as `startVm`.
fn verb(row: Row, verb: &'static Verb, components: Components) -> Field {
    let object = object_name(row.kind);
    let (.., result) = verb_response(&row, verb);
    let result_type = result.name().unwrap_or_default();
    let name = camel(&format!("{}{object}", verb.name));

    let field = Field::new(name, TypeRef::named_nn(result_type), move |ctx| {
        let components = components.clone();
        FieldFuture::new(async move {
            let arguments = TargetArguments::read(&ctx, &row)?;
            let body = match verb.body {
                Some(wanted) => body(&ctx, &components, "input", &(wanted.name)())?,
                None => Value::Object(Map::new()),
            };

            let api = api(&ctx)?;
            let caller = caller(&ctx)?;
            let rendered = verbs::perform(api, caller, &row, verb, arguments.target(), body).await;
            super::object_value(&rendered.map_err(failed)?)
        })
    });

    let field = with_target_arguments(row, field);
    match verb.body {
        None => field,
        Some(body) if body.required => {
            field.argument(required_argument("input", &input_name(&(body.name)())))
        }
        Some(body) => field.argument(argument("input", &input_name(&(body.name)()))),
    }
}

/// The project and name arguments of a field.
struct TargetArguments {
    project: Option<String>,
    name: String,
}

impl TargetArguments {
    fn read(ctx: &ResolverContext<'_>, row: &Row) -> Result<Self> {
        let name = text(ctx, "name")?.ok_or_else(|| Error::new("name is required"))?;
        Ok(Self { project: project_of(ctx, row)?, name })
    }

    fn target(&self) -> Target<'_> {
        Target { project: self.project.as_deref(), name: &self.name }
    }
}

fn with_target_arguments(row: Row, field: Field) -> Field {
    let field = field.argument(required_argument("name", TypeRef::STRING));
    with_project_argument(field, row.scope)
}

fn if_match(ctx: &ResolverContext<'_>) -> Result<IfMatch> {
    let revision = number(ctx, "ifMatch")?;
    Ok(revision.map_or(IfMatch::Any, |revision| IfMatch::Revision(vec![revision])))
}
