//! Events: pages of the store's stream, newest first, and live streaming.

use axum::Json;
use axum::response::{IntoResponse, Response};
use novacron_model::monitoring::event;
use novacron_model::{Error, Event, Level, Project, Time};
use novacron_store::{Snapshot, StreamEntry, object};
use serde_json::{Value, json};

use crate::authz::requirements::Access::System;
use crate::endpoints::objects;
use crate::operation::params::bad;
use crate::operation::{EVENT_STREAM, JSON, Operation, Param, Schema};
use crate::problem::ApiResult;
use crate::resource::{self, list};
use crate::rest::context::RequestContext;
use crate::state::Api;
use crate::watch::feed::{Feed, FeedSpec};
use crate::watch::sse::{self, Form};

/// Selects events, for both lists and streams.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    /// About objects of this project; without one, about all.
    pub project: Option<String>,
    /// Also include events that belong to no project.
    pub cluster: bool,
    /// (kind, name)
    pub object: Option<(String, String)>,
    /// This level or above.
    pub level: Option<Level>,
    /// Earliest time; excludes the events of a deleted project with the same name.
    pub since: Option<Time>,
}

impl Filter {
    /// Restricts the filter to the project that currently has the name.
    pub fn for_current_project(self, state: &Snapshot) -> Self {
        let since = self.project.as_deref().map(|name| {
            let project = object::get::<Project>(state, None, name).ok().flatten();
            // A deleted project matches no events.
            project.map_or(Time(i64::MAX), |project| project.meta.created)
        });
        Self { since, ..self }
    }

    pub fn matches(&self, event: &Event) -> bool {
        let subject = event.object.as_ref();
        let project = subject.and_then(|object| object.project.as_ref());
        let in_project = match (&self.project, project) {
            (None, _) => true,
            (Some(_), None) => self.cluster,
            (Some(wanted), Some(actual)) => actual.as_str() == wanted,
        };

        let of_object = self.object.as_ref().is_none_or(|(kind, name)| {
            subject.is_some_and(|object| object.kind == *kind && object.name == *name)
        });
        let in_time = self.since.is_none_or(|since| event.time >= since);
        let has_level = self.level.is_none_or(|level| event.level >= level);

        in_time && in_project && of_object && has_level
    }
}

/// A page of events.
struct Query {
    filter: Filter,
    limit: usize,
    page_token: Option<String>,
}

/// The pattern of the parameter that [`parse_object`] reads.
pub(super) const OBJECT: &str = "^[a-z-]+/[a-z0-9.-]+$";

pub(crate) fn operations() -> Vec<Operation> {
    let response = "One page, newest first, or with `watch` a stream.";
    Operation::get("/v1/events", System("event:read"))
        .doc("events", "list_events", "Lists events, newest first.")
        .params(Param::paging())
        .param(Param::text("object", "Only events of this object (`vm/web`).").pattern(OBJECT))
        .param(Param::typed::<Level>("level", "Only events of this level or above."))
        .param(Param::flag("watch", "Respond with `text/event-stream` instead.").rest_only())
        .param(objects::from("With `watch`: resume after this revision."))
        .param(Param::consistent())
        .problems(&[404, 406, 422])
        .returns_as(200, response, Schema::derived("EventPage"), list)
        .served_by(list_or_watch)
        .graphql_query("events")
        .with_project_route("list_project_events")
        .into()
}

async fn list(call: RequestContext) -> ApiResult<Value> {
    page(&call.api, &query(&call)?)
}

async fn list_or_watch(call: RequestContext) -> ApiResult<Response> {
    let query = query(&call)?;
    if let Some(project) = call.project() {
        resource::project_uid(&call.api.store.snapshot(), project)?;
    }
    let from = objects::resume(&call)?;

    if call.params.flag("watch") {
        call.accepts(EVENT_STREAM)?;
        let revision = call.api.store.snapshot().revision();
        let from = from.or(Some(revision));
        let wanted = FeedSpec { from, events: Some(query.filter), ..FeedSpec::default() };
        let feed = Feed::open(&call.api, &call.caller, wanted).await?;
        return Ok(sse::respond(call.api, call.caller, feed, Form::Plain, call.project));
    }

    call.accepts(JSON)?;
    Ok(Json(page(&call.api, &query)?).into_response())
}

fn query(call: &RequestContext) -> ApiResult<Query> {
    let params = &call.params;
    let filter = Filter {
        project: call.project.clone(),
        cluster: false,
        object: params.text("object").map(parse_object).transpose()?,
        level: params.variant("level")?,
        since: None,
    };
    Ok(Query {
        filter,
        limit: params.number("limit").unwrap_or(list::LIMIT),
        page_token: params.text("page_token").map(str::to_owned),
    })
}

/// `vm/web`.
pub fn parse_object(text: &str) -> ApiResult<(String, String)> {
    let (kind, name) = text.split_once('/').ok_or_else(|| bad("object", "not KIND/NAME"))?;
    Ok((kind.to_owned(), name.to_owned()))
}

/// One page, newest first. The token is the sequence number that the page ended at.
fn page(api: &Api, query: &Query) -> ApiResult<Value> {
    let state = api.store.snapshot();
    let filter = query.filter.clone().for_current_project(&state);
    let before = match &query.page_token {
        None => u64::MAX,
        Some(token) => {
            let number = token.parse().ok();
            number.ok_or_else(|| {
                Error::invalid("page_token", "that is not a page token of this list")
                    .hint("start again without page_token")
            })?
        }
    };

    let entries = state.stream(event::STREAM, 0).rev().filter(|entry| entry.sequence < before);
    let mut events = entries.filter_map(read).filter(|event| filter.matches(event));
    let items: Vec<Event> = events.by_ref().take(query.limit).collect();
    let has_more = events.next().is_some();

    let mut page = json!({ "items": items, "revision": state.revision() });
    if has_more && let Some(last) = items.last() {
        page["next_page_token"] = last.sequence.to_string().into();
    }
    Ok(page)
}

/// An entry of the stream as an event.
pub fn read(entry: &StreamEntry) -> Option<Event> {
    let mut event: Event = serde_json::from_str(entry.value.get())
        .inspect_err(|error| tracing::warn!(sequence = entry.sequence, %error, "event skipped"))
        .ok()?;
    event.sequence = entry.sequence;
    Some(event)
}
