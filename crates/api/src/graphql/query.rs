//! `Query`: get, list and delete preview for each kind, plus system information.

use std::sync::Arc;

use async_graphql::dynamic::{Field, FieldFuture, FieldValue, Object, ResolverContext, TypeRef};
use novacron_model::{BackupKey, DiscoveredVm, Image, Kind, Node, Vm, Volume};
use serde_json::Value;

use super::inputs::{
    argument, number, project_argument, project_of, required_argument, text, texts,
};
use super::types::{Types, camel};
use super::{account, api, caller, failed, history, metrics, placement};
use crate::auth::sessions;
use crate::openapi::schemas::object_name;
use crate::resource::{self, Target, list};
use crate::rest::{events, system};
use crate::route_table::{self, Row};

pub(super) fn root(types: &Types) -> Object {
    let mut root = Object::new("Query");
    for row in route_table::rows() {
        root = root.field(get_field(row)).field(list_field(row));
        if row.allows.delete {
            root = root.field(delete_preview(row));
        }
    }
    let extra = metrics::fields()
        .into_iter()
        .chain(placement::fields())
        .chain([super::network_check::field()])
        .chain(history::fields());
    let extra = extra.chain(super::tiering::fields());
    let extra = extra.chain(super::predictions::fields(&Arc::new(types.components.clone())));
    let root = extra.fold(root, Object::field);
    root.field(event_list())
        .field(cluster_field())
        .field(super::keys::status())
        .field(super::traces::of_task())
        .field(super::traces::by_id())
        .field(super::traffic::field())
        .field(catalogue_field())
        .field(super::autoscaling::simulate(types))
        .field(super::import::plan(types))
        .field(system_field())
        .field(session_field())
        .field(account::offer())
}

fn get_field(row: Row) -> Field {
    let field = Field::new(camel(row.kind), TypeRef::named_nn(object_name(row.kind)), move |ctx| {
        FieldFuture::new(async move {
            let (api, caller) = (api(&ctx)?, caller(&ctx)?);
            let project = project_of(&ctx, &row)?;
            let name = text(&ctx, "name")?.unwrap_or_default();
            let target = Target { project: project.as_deref(), name: &name };
            super::object_value(&resource::read(api, caller, &row, target).map_err(failed)?)
        })
    });
    let field = field.argument(required_argument("name", TypeRef::STRING));
    project_argument(row.scope).into_iter().fold(field, Field::argument)
}

/// The objects that a deletion would remove and keep.
fn delete_preview(row: Row) -> Field {
    let name = format!("previewDelete{}", object_name(row.kind));
    let field = Field::new(name, TypeRef::named_nn("DeletePreview"), move |ctx| {
        FieldFuture::new(async move {
            let (api, caller) = (api(&ctx)?, caller(&ctx)?);
            let project = project_of(&ctx, &row)?;
            let name = text(&ctx, "name")?.unwrap_or_default();
            let target = Target { project: project.as_deref(), name: &name };
            let options = novacron_control::DeleteOptions::default();
            let preview = row.preview_delete(api, caller, target, options).map_err(failed)?;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(preview)?)))
        })
    });
    let field = field.argument(required_argument("name", TypeRef::STRING));
    project_argument(row.scope).into_iter().fold(field, Field::argument)
}

fn list_field(row: Row) -> Field {
    let page = format!("{}Page", object_name(row.kind));
    let field = Field::new(camel(row.plural), TypeRef::named_nn(page), move |ctx| {
        FieldFuture::new(async move {
            let (api, caller) = (api(&ctx)?, caller(&ctx)?);
            let project = project_of(&ctx, &row)?;
            let labels = texts(&ctx, "label")?;
            let sort = text(&ctx, "sort")?;
            let query = list::Query {
                limit: limit(&ctx)?,
                page_token: text(&ctx, "pageToken")?,
                labels: labels
                    .iter()
                    .map(|label| list::parse_label(label))
                    .collect::<Result<_, _>>()
                    .map_err(failed)?,
                sort: sort
                    .as_deref()
                    .map(list::Sort::parse)
                    .transpose()
                    .map_err(failed)?
                    .unwrap_or_default(),
            };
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
    project_argument(row.scope).into_iter().fold(field, Field::argument)
}

pub(super) fn limit(ctx: &ResolverContext<'_>) -> async_graphql::Result<usize> {
    let limit = number(ctx, "limit")?.unwrap_or(list::LIMIT as u64);
    if !(1..=list::LIMIT_MAX as u64).contains(&limit) {
        let message = format!("limit: not a number from 1 to {}", list::LIMIT_MAX);
        return Err(async_graphql::Error::new(message));
    }
    Ok(usize::try_from(limit).unwrap_or(list::LIMIT_MAX))
}

fn event_list() -> Field {
    Field::new("events", TypeRef::named_nn("EventPage"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let query = events::Query {
                filter: event_filter(&ctx)?,
                limit: limit(&ctx)?,
                page_token: text(&ctx, "pageToken")?,
            };
            let page = events::page(api(&ctx)?, &query).map_err(failed)?;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(&page)?)))
        })
    })
    .argument(argument("project", TypeRef::STRING))
    .argument(argument("object", TypeRef::STRING))
    .argument(argument("level", "Level"))
    .argument(argument("limit", TypeRef::INT))
    .argument(argument("pageToken", TypeRef::STRING))
}

/// Builds a filter from the arguments `project`, `object` and `level`.
pub(super) fn event_filter(ctx: &ResolverContext<'_>) -> async_graphql::Result<events::Filter> {
    let level = ctx.args.get("level").filter(|level| !level.is_null());
    let object = text(ctx, "object")?;
    Ok(events::Filter {
        project: text(ctx, "project")?,
        cluster: false,
        object: object.as_deref().map(events::parse_object).transpose().map_err(failed)?,
        level: level.map(|level| level.deserialize()).transpose()?,
        since: None,
    })
}

fn system_field() -> Field {
    Field::new("system", TypeRef::named_nn("System"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let api: &Arc<crate::state::Api> = api(&ctx)?;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(system::describe(api))?)))
        })
    })
}

fn cluster_field() -> Field {
    Field::new("cluster", TypeRef::named_nn("ClusterView"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let view = api(&ctx)?.config.cluster.view().await;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(view)?)))
        })
    })
}

fn catalogue_field() -> Field {
    Field::new("catalogue", TypeRef::named_nn("Catalogue"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let api: &Arc<crate::state::Api> = api(&ctx)?;
            let catalogue = api.gateway.catalogue().await.map_err(|error| failed(error.into()))?;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(catalogue)?)))
        })
    })
}

fn session_field() -> Field {
    Field::new("session", TypeRef::named_nn("Session"), |ctx| {
        FieldFuture::new(async move {
            let session = sessions::describe(api(&ctx)?, caller(&ctx)?);
            let session = serde_json::to_value(session)?;
            Ok(Some(FieldValue::owned_any(session)))
        })
    })
}

fn backup_url() -> Field {
    Field::new("backupUrl", TypeRef::named_nn(TypeRef::STRING), |_| {
        FieldFuture::new(async { Ok(Some(FieldValue::value("/v1/system/backup"))) })
    })
}

/// Adds the URLs of an object's byte streams, which GraphQL does not carry itself.
pub(super) fn stream_urls(name: &str, object: Object) -> Object {
    if name == "System" {
        return object.field(backup_url());
    }
    let (plural, streams): (_, &[&str]) = if name == object_name(Vm::KIND) {
        (Vm::PLURAL, &["serial", "screen", "logs", "files", "export", "exec", "directory"])
    } else if name == object_name(Image::KIND) {
        (Image::PLURAL, &["content"])
    } else if name == object_name(Node::KIND) {
        (Node::PLURAL, &["logs"])
    } else if name == object_name(Volume::KIND) {
        (Volume::PLURAL, &["export"])
    } else if name == object_name(BackupKey::KIND) {
        (BackupKey::PLURAL, &["export"])
    } else if name == object_name(DiscoveredVm::KIND) {
        (DiscoveredVm::PLURAL, &["export"])
    } else {
        return object;
    };
    streams.iter().fold(object, |object, stream| {
        object.field(Field::new(format!("{stream}Url"), TypeRef::named_nn(TypeRef::STRING), {
            move |ctx| {
                FieldFuture::new(async move {
                    let meta = &ctx.parent_value.try_downcast_ref::<Value>()?["meta"];
                    let name = meta["name"].as_str().unwrap_or_default();
                    let within = meta["project"].as_str();
                    let within = within.map_or_else(String::new, |of| format!("projects/{of}/"));
                    let url = format!("/v1/{within}{plural}/{name}/{stream}");
                    Ok(Some(FieldValue::value(url)))
                })
            }
        }))
    })
}
