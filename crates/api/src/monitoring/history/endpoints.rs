//! Stream history: pages (newest first), export as JSON Lines, and hash chain verification.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::StreamExt;
use novacron_model::monitoring::chain::{ChainEntry, Head, Verification};
use novacron_model::monitoring::history::{Filter, Stream};
use novacron_model::{Error, Level, Project, Result};
use novacron_store::object;
use serde_json::{Value, json};

use super::BATCH;
use crate::authz::requirements::Access;
use crate::monitoring::events::{OBJECT, parse_object};
use crate::operation::params::bad;
use crate::operation::{BYTES, Operation, Param, Schema};
use crate::problem::ApiResult;
use crate::resource::{self, list};
use crate::rest::context::RequestContext;
use crate::rest::streams::response_body;

const JSON_LINES: &str = "application/x-ndjson";
const READS: Access = Access::System("history:read");

pub(crate) fn operations() -> Vec<Operation> {
    let mut all = Vec::new();
    for stream in Stream::ALL {
        all.extend(list_operations(stream));
        all.extend([verify_operation(stream), export_operation(stream)]);
    }
    all
}

fn list_operations(stream: Stream) -> [Operation; 2] {
    let name = stream.name();
    let (schema, summary) = match stream {
        Stream::Audit => ("AuditEntryPage", "Lists audit log entries, newest first."),
        Stream::Events => {
            ("EventPage", "Lists events, newest first, including those too old for `/v1/events`.")
        }
        Stream::Tasks => ("TaskPage", "Lists finished tasks, newest first, including pruned ones."),
        Stream::Metering => {
            ("MeterEntryPage", "Lists the usage of projects for each completed hour, newest first.")
        }
    };
    let level = "Only this level or above; denied requests and cancelled tasks are warnings.";

    Operation::get(format!("/v1/history/{name}"), READS)
        .doc("history", format!("list_{name}_history"), summary)
        .params(Param::paging())
        .param(Param::text("object", "Only entries about this object (`vm/web`).").pattern(OBJECT))
        .param(Param::text("actor", "Only entries by this actor (`ana`, `token ci`)."))
        .param(Param::text("action", "Only this action (`vm.delete`; for events, `vm.deleted`)."))
        .param(Param::typed::<Level>("level", level))
        .param(Param::time("since", "Only entries at or after this time."))
        .param(Param::time("until", "Only entries before this time."))
        .param(Param::consistent())
        .problems(&[404, 406, 422])
        .returns_as(200, "One page.", Schema::derived(schema), move |call| page(stream, call))
        .graphql_query(format!("{name}History"))
        .with_project_route(format!("list_project_{name}_history"))
}

fn verify_operation(stream: Stream) -> Operation {
    let name = stream.name();
    let summary = "Verifies the hash chain from the oldest to the newest entry.";
    let head = "A recorded checkpoint, `SEQUENCE:HASH`, that must be in the chain.";

    Operation::get(format!("/v1/history/{name}/verification"), READS)
        .doc("history", format!("verify_{name}_history"), summary)
        .describe(
            "Reports missing, altered or moved entries. Compares the newest with the cluster state.",
        )
        .param(Param::text("head", head).pattern("^[0-9]{1,18}:[0-9a-f]{64}$"))
        .param(Param::consistent())
        .problems(&[406])
        .returns(200, "The verification result.", move |call| verify(stream, call))
        .graphql_query(format!("{name}Verification"))
}

fn export_operation(stream: Stream) -> Operation {
    let name = stream.name();
    let summary = "Exports all entries as JSON Lines, oldest first.";
    let max = i64::MAX as u64;

    Operation::get(format!("/v1/history/{name}/export"), READS)
        .doc("history", format!("export_{name}_history"), summary)
        .describe(
            "Each line has `sequence`, `entry`, `hash` and `former` (the previous hash). `hash` is \
             the SHA-256 of the 32 bytes of `former` followed by the exact text of `entry`.",
        )
        .param(Param::integer("after", 0..=max, "Only entries after this sequence number."))
        .param(Param::integer("limit", 1..=max, "Maximum number of entries. Unlimited by default."))
        .response(200, "The lines.")
        .with_content(JSON_LINES, Schema::Text)
        // Client generators skip operations whose media types they do not know.
        .with_content(BYTES, Schema::Binary)
        .served_by(async move |call| export(stream, &call))
}

fn filter(call: &RequestContext) -> ApiResult<Filter> {
    let params = &call.params;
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
async fn page(stream: Stream, call: RequestContext) -> ApiResult<Value> {
    let api = &call.api;
    let state = api.store.snapshot();
    let mut filter = filter(&call)?;
    if let Some(name) = &filter.project {
        resource::project_uid(&state, name)?;
        // Exclude entries of an earlier project with the same name.
        let created = object::expect::<Project>(&state, None, name)?.meta.created;
        filter.since = filter.since.max(Some(created));
    }

    let before = match call.params.text("page_token") {
        None => u64::MAX,
        Some(token) => token.parse().map_err(|_| {
            Error::invalid("page_token", "that is not a page token of this list")
                .hint("start again without page_token")
        })?,
    };
    let limit = call.params.number("limit").unwrap_or(list::LIMIT);

    // One extra entry shows whether another page follows.
    let mut entries = api.history.newest(stream, &filter, before, limit + 1).await?;
    let has_more = entries.len() > limit;
    entries.truncate(limit);

    let items: Vec<Value> =
        entries.iter().filter_map(|chained| render_entry(stream, chained)).collect();
    let mut page = json!({ "items": items, "revision": state.revision() });
    if has_more && let Some(last) = entries.last() {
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

async fn verify(stream: Stream, call: RequestContext) -> ApiResult<Verification> {
    let head = call.params.text("head").map(str::parse::<Head>).transpose();
    let head = head.map_err(|error| bad("head", &error.message))?;
    Ok(super::verify(&call.api, stream, head).await?)
}

/// Streams the entries as JSON Lines, reading one batch at a time.
fn export(stream: Stream, call: &RequestContext) -> Response {
    let after = call.params.number("after").unwrap_or(0);
    let limit = call.params.number("limit").unwrap_or(u64::MAX);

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
                    let remaining = left - entries.len() as u64;
                    Some((to_json_lines(&entries), (last, remaining)))
                }
                // With nothing left, the stream ends after the error.
                Err(error) => Some((Err(error), (after, 0))),
            }
        }
    });

    let wants_bytes = call.accepts(JSON_LINES).is_err() && call.accepts(BYTES).is_ok();
    let headers = [
        (header::CONTENT_TYPE, if wants_bytes { BYTES } else { JSON_LINES }.to_owned()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"novacron-{}.jsonl\"", stream.name()),
        ),
    ];
    (headers, response_body(call, chunks.boxed())).into_response()
}

fn to_json_lines(entries: &[ChainEntry]) -> Result<Bytes> {
    let mut text = Vec::new();
    for chained in entries {
        serde_json::to_writer(&mut text, chained)
            .map_err(|error| Error::internal(error.to_string()))?;
        text.push(b'\n');
    }
    Ok(text.into())
}
