//! History and usage queries.

use async_graphql::dynamic::{Field, FieldFuture, FieldValue, ResolverContext, TypeRef};
use novacron_model::Time;
use novacron_model::monitoring::chain::Head;
use novacron_model::monitoring::history::{Filter, Stream};

use super::inputs::{argument, text};
use super::{api, caller, failed, json_value, query};
use crate::history;
use crate::openapi::history::page;
use crate::problem::ApiError;
use crate::rest::history::{self as pages, Query};
use crate::rest::usage;

pub(super) fn fields() -> impl Iterator<Item = Field> {
    Stream::ALL.into_iter().flat_map(|stream| [list(stream), verify(stream)]).chain([usage()])
}

/// `auditHistory`
fn list(stream: Stream) -> Field {
    let name = format!("{}History", stream.name());
    let field = Field::new(name, TypeRef::named_nn(page(stream)), move |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let query = Query {
                filter: filter(&ctx)?,
                limit: query::limit(&ctx)?,
                page_token: text(&ctx, "pageToken")?,
            };
            let page = pages::page(api(&ctx)?, stream, &query).await.map_err(failed)?;
            Ok(Some(FieldValue::owned_any(page)))
        })
    });
    let texts = ["project", "object", "actor", "action", "since", "until", "pageToken"];
    let texts = texts.into_iter().map(|name| argument(name, TypeRef::STRING));
    texts
        .chain([argument("level", "Level"), argument("limit", TypeRef::INT)])
        .fold(field, Field::argument)
}

fn filter(ctx: &ResolverContext<'_>) -> async_graphql::Result<Filter> {
    let of_events = query::event_filter(ctx)?;
    Ok(Filter {
        project: of_events.project,
        object: of_events.object,
        level: of_events.level,
        actor: text(ctx, "actor")?,
        action: text(ctx, "action")?,
        since: time(ctx, "since")?,
        until: time(ctx, "until")?,
    })
}

fn time(ctx: &ResolverContext<'_>, name: &str) -> async_graphql::Result<Option<Time>> {
    let time =
        text(ctx, name)?.map(|text| Time::parse_past(&text, crate::entropy::now())).transpose();
    time.map_err(|error| failed(ApiError::malformed(error.at(name))))
}

/// `auditVerification`
fn verify(stream: Stream) -> Field {
    let name = format!("{}Verification", stream.name());
    Field::new(name, TypeRef::named_nn("Verification"), move |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let head = text(&ctx, "head")?.map(|head| head.parse::<Head>()).transpose();
            let head = head.map_err(|error| failed(ApiError::malformed(error.at("head"))))?;
            let verification = history::verify(api(&ctx)?, stream, head).await;
            let verification = verification.map_err(|error| failed(error.into()))?;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(verification)?)))
        })
    })
    .argument(argument("head", TypeRef::STRING))
}

fn usage() -> Field {
    let field = Field::new("usage", TypeRef::named_nn("UsageReport"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let by = ctx.args.get("by").filter(|by| !by.is_null());
            let query = usage::Query {
                project: text(&ctx, "project")?,
                since: time(&ctx, "since")?,
                until: time(&ctx, "until")?,
                by: by.map(|by| by.deserialize()).transpose()?.unwrap_or_default(),
            };
            json_value(usage::report(api(&ctx)?, &query).await)
        })
    });
    let texts = ["project", "since", "until"].map(|name| argument(name, TypeRef::STRING));
    texts.into_iter().fold(field, Field::argument).argument(argument("by", "UsagePeriod"))
}
