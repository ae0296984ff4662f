//! `Subscription`: object changes for every kind, events, and task progress.

use async_graphql::dynamic::{
    FieldValue, InputValue, Object, ResolverContext, Subscription, SubscriptionField,
    SubscriptionFieldFuture, TypeRef,
};
use futures::{Stream, StreamExt};
use novacron_model::{Kind, Scope, Task};
use serde_json::{Value, json};

use super::inputs::{argument, number, project_argument, project_of, text, texts};
use super::types::{LONG, Shape, Types, camel, plain};
use super::{api, caller, failed};
use crate::monitoring::events;
use crate::openapi::schemas::object_name;
use crate::resource::list;
use crate::route_table::{self, Row};
use crate::watch::feed::{Feed, FeedSpec};
use crate::watch::{FeedItem, Notice};

/// The root, to be registered together with [`change_types`].
pub(super) fn root(_types: &Types) -> Subscription {
    let mut root = Subscription::new("Subscription");
    for row in route_table::rows() {
        root = root.field(changes(row));
    }
    root.field(events()).field(progress())
}

/// One type of change for each kind, and the progress of a task.
pub(super) fn change_types() -> Vec<Object> {
    let kinds = route_table::rows();
    let mut all: Vec<Object> = kinds.iter().map(change_type).collect();
    let live = Object::new("TaskProgress")
        .field(plain("task", Shape::Scalar(TypeRef::STRING), true))
        .field(plain("live", Shape::Object("Live".to_owned()), true));
    all.push(live);
    all
}

fn change_type(row: &Row) -> Object {
    let object = object_name(row.kind);
    Object::new(format!("{object}Change"))
        .description("`type`: object, gone, synced (the listing is complete) or reset")
        .field(plain("type", Shape::Scalar(TypeRef::STRING), true))
        .field(plain("object", Shape::Object(object), false))
        .field(plain("name", Shape::Scalar(TypeRef::STRING), false))
        .field(plain("uid", Shape::Scalar(TypeRef::STRING), false))
        .field(plain("revision", Shape::Scalar(LONG), false))
}

fn changes(row: Row) -> SubscriptionField {
    let change = format!("{}Change", object_name(row.kind));
    let field = SubscriptionField::new(camel(row.plural), TypeRef::named_nn(change), move |ctx| {
        SubscriptionFieldFuture::new(async move {
            let labels = texts(&ctx, "label")?;
            let labels = labels.iter().map(|label| list::parse_label(label));
            let spec = FeedSpec {
                rows: vec![row],
                project: project_of(&ctx, &row)?,
                labels: labels.collect::<Result<_, _>>().map_err(failed)?,
                from: number(&ctx, "from")?,
                ..FeedSpec::default()
            };

            Ok(open_feed(&ctx, spec)
                .await?
                .filter_map(|item| async { change_value(item).map(field_value) }))
        })
    });

    let labels = InputValue::new("label", TypeRef::named_nn_list(TypeRef::STRING));
    let field = field.argument(labels).argument(argument("from", LONG));
    project_argument(row.scope).into_iter().fold(field, SubscriptionField::argument)
}

fn events() -> SubscriptionField {
    SubscriptionField::new("events", TypeRef::named_nn("Event"), |ctx| {
        SubscriptionFieldFuture::new(async move {
            let now = api(&ctx)?.store.snapshot().revision();
            let from = Some(number(&ctx, "from")?.unwrap_or(now));
            let events = Some(event_filter(&ctx)?);
            let spec = FeedSpec { from, events, ..FeedSpec::default() };

            Ok(open_feed(&ctx, spec).await?.filter_map(|item| async {
                match item.notice {
                    Notice::Event(event) => Some(field_value(event)),
                    Notice::Reset => Some(Err(async_graphql::Error::new(
                        "events since `from` are no longer available: read the list again",
                    ))),
                    _ => None,
                }
            }))
        })
    })
    .argument(argument("project", TypeRef::STRING))
    .argument(argument("object", TypeRef::STRING))
    .argument(argument("level", "Level"))
    .argument(argument("from", LONG))
}

/// Builds a filter from the arguments `project`, `object` and `level`.
fn event_filter(ctx: &ResolverContext<'_>) -> async_graphql::Result<events::Filter> {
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

fn progress() -> SubscriptionField {
    let row = route_table::row_of(Task::KIND);
    let field = SubscriptionField::new("progress", TypeRef::named_nn("TaskProgress"), move |ctx| {
        SubscriptionFieldFuture::new(async move {
            let project = project_of(&ctx, &row)?;
            let spec = FeedSpec { rows: vec![row], project, live: true, ..FeedSpec::default() };

            Ok(open_feed(&ctx, spec).await?.filter_map(|item| async {
                match item.notice {
                    Notice::Live { task, live } => {
                        Some(field_value(json!({ "task": task, "live": live })))
                    }
                    _ => None,
                }
            }))
        })
    });

    project_argument(Scope::Project).into_iter().fold(field, SubscriptionField::argument)
}

async fn open_feed(
    ctx: &ResolverContext<'_>,
    spec: FeedSpec,
) -> async_graphql::Result<impl Stream<Item = FeedItem> + use<>> {
    let feed = Feed::open(api(ctx)?, caller(ctx)?, spec).await.map_err(failed)?;
    Ok(futures::stream::unfold(feed, |mut feed| async {
        let item = feed.next().await?;
        Some((item, feed))
    }))
}

fn change_value(item: FeedItem) -> Option<Value> {
    let revision = item.id;
    match item.notice {
        Notice::Object { object, .. } => {
            let name = &object.meta.name;
            let uid = object.meta.uid;
            let object = object.value().ok()?;
            Some(json!({
                "type": "object", "object": object, "name": name, "uid": uid, "revision": revision,
            }))
        }
        Notice::Gone { name, uid, .. } => {
            Some(json!({ "type": "gone", "name": name, "uid": uid, "revision": revision }))
        }
        Notice::Synced { revision } => Some(json!({ "type": "synced", "revision": revision })),
        Notice::Reset => Some(json!({ "type": "reset" })),
        Notice::Event(_) | Notice::Live { .. } => None,
    }
}

#[expect(clippy::unnecessary_wraps, reason = "the items of a subscription are results")]
fn field_value(value: Value) -> async_graphql::Result<FieldValue<'static>> {
    Ok(FieldValue::owned_any(value))
}
