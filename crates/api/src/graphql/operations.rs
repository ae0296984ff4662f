//! Generates the GraphQL fields of operations from their paths, parameters and resolvers.

use std::sync::Arc;

use async_graphql::dynamic::{
    Field, FieldFuture, FieldValue, InputValue, Object, ResolverContext, TypeRef,
};
use axum::http::HeaderMap;
use novacron_model::tenancy::project;
use novacron_model::{Error, Scope};
use serde_json::Value;

use super::inputs::{argument, body, project_argument, required_argument, text};
use super::types::{Components, camel, input_name};
use super::{api, caller, failed};
use crate::audit;
use crate::operation::handler::Resolver;
use crate::operation::param::ParamKind;
use crate::operation::params::Params;
use crate::operation::{Operation, Param, Root, Schema, registry};
use crate::problem::ApiError;
use crate::rest::context::RequestContext;

/// Adds the fields that operations declare for `root`.
pub(super) fn add_fields(object: Object, root: Root, components: &Components) -> Object {
    let of_root = registry::all().iter().filter(|operation| operation.graphql.root == Some(root));
    of_root.filter_map(|operation| field(operation, components.clone())).fold(object, Object::field)
}

fn field(operation: &'static Operation, components: Components) -> Option<Field> {
    let resolver = operation.resolver.as_ref()?;
    let output = resolver.output.as_ref().and_then(Schema::name).unwrap_or(TypeRef::BOOLEAN);
    let name = operation.graphql.fields.first()?;

    let mut field = Field::new(name, TypeRef::named_nn(output), move |ctx| {
        let components = Arc::clone(&components);
        FieldFuture::new(async move { resolve(&ctx, operation, resolver, &components).await })
    });
    if let Some(reason) = &operation.graphql.deprecation {
        field = field.deprecation(Some(reason));
    }
    Some(arguments(operation, resolver).into_iter().fold(field, Field::argument))
}

fn arguments(operation: &Operation, resolver: &Resolver) -> Vec<InputValue> {
    let mut all = Vec::new();
    all.extend(name_argument(operation).map(|name| required_argument(name, TypeRef::STRING)));
    if operation.graphql.spans_projects {
        all.push(argument("project", TypeRef::STRING));
    } else if is_in_project(operation) {
        all.extend(project_argument(Scope::Project));
    }

    all.extend(operation.params.iter().filter(|param| param.is_argument()).map(declare));
    let input = resolver.input.as_ref().and_then(Schema::name);
    all.extend(input.map(|schema| required_argument("input", &input_name(schema))));
    all
}

fn is_in_project(operation: &Operation) -> bool {
    operation.path.contains("{project}")
}

/// The argument that stands for `{name}` in the path.
fn name_argument(operation: &Operation) -> Option<&'static str> {
    let name = operation.identifier.map_or("name", |(argument, _)| argument);
    operation.path.contains("{name}").then_some(name)
}

fn declare(param: &Param) -> InputValue {
    let name = camel(param.name);
    let kind = match &param.kind {
        ParamKind::Text | ParamKind::Duration | ParamKind::Time | ParamKind::Choice(_) => {
            TypeRef::STRING
        }
        ParamKind::Flag => TypeRef::BOOLEAN,
        ParamKind::Integer(_) => TypeRef::INT,
        ParamKind::Typed(schema) => schema.name().unwrap_or(TypeRef::STRING),
        ParamKind::Repeated | ParamKind::CommaSeparated => {
            return InputValue::new(name, TypeRef::named_nn_list(TypeRef::STRING));
        }
    };
    if param.is_required { required_argument(&name, kind) } else { argument(&name, kind) }
}

async fn resolve(
    ctx: &ResolverContext<'_>,
    operation: &'static Operation,
    resolver: &Resolver,
    components: &Components,
) -> async_graphql::Result<Option<FieldValue<'static>>> {
    let call = context(ctx, operation)?;
    let input = match resolver.input.as_ref().and_then(Schema::name) {
        Some(schema) => body(ctx, components, "input", schema)?,
        None => Value::Null,
    };

    if let Some(action) = operation.audit_action {
        audit::record_access(&call.caller, action, call.target());
    }

    let output = resolver.run(call, input).await.map_err(failed)?;
    Ok(Some(match resolver.output {
        Some(_) => FieldValue::owned_any(output.to_value().map_err(failed)?),
        None => FieldValue::value(true),
    }))
}

/// Authorizes the field, and presents its arguments as a REST request would.
fn context(
    ctx: &ResolverContext<'_>,
    operation: &'static Operation,
) -> async_graphql::Result<RequestContext> {
    let caller = caller(ctx)?.clone();

    let project = match text(ctx, "project")? {
        _ if !is_in_project(operation) => None,
        None if !operation.graphql.spans_projects => Some(project::DEFAULT.to_owned()),
        given => given,
    };
    let name = name_argument(operation).map(|argument| text(ctx, argument)).transpose()?;

    let mut params = Params::empty(&operation.params);
    for param in operation.params.iter().filter(|param| param.is_argument()) {
        let Some(given) = ctx.args.get(&camel(param.name)) else { continue };
        let values = match given.as_value().clone().into_json()? {
            Value::Null => continue,
            Value::Array(items) => items.into_iter().map(as_text).collect(),
            value => vec![as_text(value)],
        };
        // The document is well-formed, so this is not the 400 of a query string.
        let invalid = |refusal: ApiError| Error::invalid(camel(param.name), refusal.error.message);
        params.add(param, values).map_err(|refusal| failed(invalid(refusal).into()))?;
    }

    Ok(RequestContext {
        api: api(ctx)?.clone(),
        caller,
        project,
        name: name.flatten().unwrap_or_default(),
        params,
        path: String::new(),
        headers: HeaderMap::new(),
    })
}

fn as_text(value: Value) -> String {
    match value {
        Value::String(text) => text,
        other => other.to_string(),
    }
}

/// Adds the URLs of an object's byte streams to its type.
pub(super) fn add_urls(name: &str, object: Object) -> Object {
    let is_listed = |operation: &&Operation| operation.graphql.url_on.as_deref() == Some(name);
    registry::all().iter().filter(is_listed).map(url_field).fold(object, Object::field)
}

fn url_field(operation: &'static Operation) -> Field {
    let stream = super::types::camel(operation.path.rsplit('/').next().unwrap_or_default());
    Field::new(format!("{stream}Url"), TypeRef::named_nn(TypeRef::STRING), move |ctx| {
        FieldFuture::new(async move {
            let meta = &ctx.parent_value.try_downcast_ref::<Value>()?["meta"];
            let part = |name: &str| meta[name].as_str().unwrap_or_default();
            let url = operation.path.replace("{project}", part("project"));
            Ok(Some(FieldValue::value(url.replace("{name}", part("name")))))
        })
    })
}
