//! Stream history: pages (newest first), export as JSON Lines, and hash chain verification.

use axum::Json;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::StreamExt;
use novacron_model::monitoring::chain::{ChainEntry, Head};
use novacron_model::monitoring::history::{Filter, Stream};
use novacron_model::{Error, Project, Result};
use novacron_store::object;
use serde_json::{Value, json};

use super::context::RequestContext;
use super::events::parse_object;
use super::params::{Params, bad};
use super::streams::response_body;
use crate::history::{self, BATCH};
use crate::problem::ApiResult;
use crate::resource::{self, list};
use crate::state::Api;

/// A page of a history.
#[derive(Debug, Clone, Default)]
pub struct Query {
    pub filter: Filter,
    /// Zero: [`list::LIMIT`].
    pub limit: usize,
    pub page_token: Option<String>,
}

pub async fn list(stream: Stream, call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&[
        "limit",
        "page_token",
        "object",
        "actor",
        "action",
        "level",
        "since",
        "until",
        "consistent",
    ])?;
    params.flag("consistent")?;
    call.accepts("application/json")?;
    let limit = params.number("limit", 1..=list::LIMIT_MAX as u64)?.unwrap_or(0);
    let query = Query {
        filter: filter(&call, &params)?,
        limit: usize::try_from(limit).unwrap_or(list::LIMIT_MAX),
        page_token: params.text("page_token").map(str::to_owned),
    };
    Ok(Json(page(&call.api, stream, &query).await?).into_response())
}

fn filter(call: &RequestContext, params: &Params) -> ApiResult<Filter> {
    Ok(Filter {
        project: call.project.clone(),
        object: params.text("object").map(parse_object).transpose()?,
        actor: params.text("actor").map(str::to_owned),
        action: params.text("action").map(str::to_owned),
        level: params.variant("level")?,
        since: params.time("since")?,
        until: params.time("until")?,
    })
}

/// One page. The token is the sequence number that the page ended at.
pub async fn page(api: &Api, stream: Stream, query: &Query) -> ApiResult<Value> {
    let state = api.store.snapshot();
    let mut filter = query.filter.clone();
    if let Some(name) = &filter.project {
        resource::project_uid(&state, name)?;
        // Exclude entries of an earlier project with the same name.
        let created = object::expect::<Project>(&state, None, name)?.meta.created;
        filter.since = filter.since.max(Some(created));
    }
    let before = match &query.page_token {
        None => u64::MAX,
        Some(token) => token.parse().map_err(|_| {
            Error::invalid("page_token", "that is not a page token of this list")
                .hint("start again without page_token")
        })?,
    };
    let limit = if query.limit == 0 { list::LIMIT } else { query.limit };
    let mut entries = api.history.newest(stream, &filter, before, limit + 1).await?;
    let more = entries.len() > limit;
    entries.truncate(limit);
    let items: Vec<Value> =
        entries.iter().filter_map(|chained| render_entry(stream, chained)).collect();
    let mut page = json!({ "items": items, "revision": state.revision() });
    if let (Some(last), true) = (entries.last(), more) {
        page["next_page_token"] = last.sequence.to_string().into();
    }
    Ok(page)
}

/// Tasks keep their usual form; other entries get their sequence number.
fn render_entry(stream: Stream, chained: &ChainEntry) -> Option<Value> {
    let mut entry: Value = serde_json::from_str(chained.entry.get()).ok()?;
    if stream != Stream::Tasks {
        entry["sequence"] = chained.sequence.into();
    }
    Some(entry)
}

pub async fn verify(stream: Stream, call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["head", "consistent"])?;
    params.flag("consistent")?;
    call.accepts("application/json")?;
    let head = params.text("head").map(str::parse::<Head>).transpose();
    let head = head.map_err(|error| bad("head", &error.message))?;
    Ok(Json(history::verify(&call.api, stream, head).await?).into_response())
}

pub fn export(stream: Stream, call: &RequestContext) -> ApiResult<Response> {
    let params = call.params(&["after", "limit"])?;
    let after = params.number("after", 0..=i64::MAX as u64)?.unwrap_or(0);
    let limit = params.number("limit", 1..=i64::MAX as u64)?.unwrap_or(u64::MAX);
    let api = call.api.clone();
    let chunks = futures::stream::unfold((after, limit), move |(after, left)| {
        let api = api.clone();
        async move {
            let count = usize::try_from(left).unwrap_or(BATCH).min(BATCH);
            if count == 0 {
                return None;
            }
            match api.history.after(stream, after, count).await {
                Ok(entries) => {
                    let last = entries.last()?.sequence;
                    Some((text(&entries), (last, left - entries.len() as u64)))
                }
                Err(error) => Some((Err(error), (after, 0))),
            }
        }
    });
    let headers = [
        (header::CONTENT_TYPE, "application/x-ndjson".to_owned()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"novacron-{}.jsonl\"", stream.name()),
        ),
    ];
    Ok((headers, response_body(call, chunks.boxed())).into_response())
}

fn text(entries: &[ChainEntry]) -> Result<Bytes> {
    let mut text = Vec::new();
    for chained in entries {
        serde_json::to_writer(&mut text, chained)
            .map_err(|error| Error::internal(error.to_string()))?;
        text.push(b'\n');
    }
    Ok(text.into())
}
