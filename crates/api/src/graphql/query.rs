//! `Query`: get, list and delete preview for each kind, and the queries that operations declare.

use async_graphql::dynamic::{Field, FieldFuture, FieldValue, Object, ResolverContext, TypeRef};

use super::inputs::{
    argument, number, project_of, required_argument, text, texts, with_project_argument,
};
use super::types::{Types, camel};
use super::{api, caller, failed, operations};
use crate::openapi::schemas::object_name;
use crate::operation::Root;
use crate::resource::{self, Target, list};
use crate::route_table::{self, Row};

pub(super) fn root(types: &Types) -> Object {
    let mut root = Object::new("Query");
    for row in route_table::rows() {
        root = root.field(get_field(row)).field(list_field(row));
        if row.allows.delete {
            root = root.field(delete_preview(row));
        }
    }
    operations::add_fields(root, Root::Query, &types.components)
}

fn get_field(row: Row) -> Field {
    let field = Field::new(camel(row.kind), TypeRef::named_nn(object_name(row.kind)), move |ctx| {
        FieldFuture::new(async move {
            let api = api(&ctx)?;
            let caller = caller(&ctx)?;
            let project = project_of(&ctx, &row)?;
            let name = text(&ctx, "name")?.unwrap_or_default();
            let target = Target { project: project.as_deref(), name: &name };
            super::object_value(&resource::read(api, caller, &row, target).map_err(failed)?)
        })
    });

    let field = field.argument(required_argument("name", TypeRef::STRING));
    with_project_argument(field, row.scope)
}

/// The objects that a deletion would remove and keep.
fn delete_preview(row: Row) -> Field {
    let name = format!("previewDelete{}", object_name(row.kind));
    let field = Field::new(name, TypeRef::named_nn("DeletePreview"), move |ctx| {
        FieldFuture::new(async move {
            let api = api(&ctx)?;
            let caller = caller(&ctx)?;
            let project = project_of(&ctx, &row)?;
            let name = text(&ctx, "name")?.unwrap_or_default();
            let target = Target { project: project.as_deref(), name: &name };

            let options = novacron_control::DeleteOptions::default();
            let preview = row.preview_delete(api, caller, target, options).map_err(failed)?;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(preview)?)))
        })
    });

    let field = field.argument(required_argument("name", TypeRef::STRING));
    with_project_argument(field, row.scope)
}

/// The query that lists one page of a kind, such as `vms`.
fn list_field(row: Row) -> Field {
    let page = format!("{}Page", object_name(row.kind));
    let field = Field::new(camel(row.plural), TypeRef::named_nn(page), move |ctx| {
        FieldFuture::new(async move {
            let api = api(&ctx)?;
            let caller = caller(&ctx)?;
            let project = project_of(&ctx, &row)?;
            let query = list_query(&ctx)?;
            let page = list::page(api, caller, &row, project.as_deref(), &query).map_err(failed)?;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(&page)?)))
        })
    });

    let field = field
        .argument(async_graphql::dynamic::InputValue::new(
            "label",
            TypeRef::named_nn_list(TypeRef::STRING),
        ))
        .argument(argument("limit", TypeRef::INT))
        .argument(argument("pageToken", TypeRef::STRING))
        .argument(argument("sort", TypeRef::STRING));
    with_project_argument(field, row.scope)
}

fn list_query(ctx: &ResolverContext<'_>) -> async_graphql::Result<list::Query> {
    let selectors = texts(ctx, "label")?;
    let sort = text(ctx, "sort")?;
    let limit = limit(ctx)?;
    let page_token = text(ctx, "pageToken")?;

    let mut labels = Vec::new();
    for selector in &selectors {
        labels.push(list::parse_label(selector).map_err(failed)?);
    }
    let sort = match sort {
        Some(order) => list::Sort::parse(&order).map_err(failed)?,
        None => list::Sort::default(),
    };

    Ok(list::Query { limit, page_token, labels, sort })
}

fn limit(ctx: &ResolverContext<'_>) -> async_graphql::Result<usize> {
    let limit = number(ctx, "limit")?.unwrap_or(list::LIMIT as u64);
    if !(1..=list::LIMIT_MAX as u64).contains(&limit) {
        let message = format!("limit: not a number from 1 to {}", list::LIMIT_MAX);
        return Err(async_graphql::Error::new(message));
    }
    Ok(usize::try_from(limit).unwrap_or(list::LIMIT_MAX))
}
