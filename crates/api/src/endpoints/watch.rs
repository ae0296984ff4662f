//! `GET /v1/watch`: one stream for everything a browser tab shows.

use axum::response::Response;
use novacron_model::tenancy::project;
use novacron_model::{Kind, ProjectName, Task};

use super::objects;
use crate::authz::requirements::Access::Authenticated;
use crate::monitoring::events::Filter;
use crate::operation::params::bad;
use crate::operation::{EVENT_STREAM, Operation, Param, Schema};
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;
use crate::route_table::{self, Row};
use crate::watch::feed::{Feed, FeedSpec};
use crate::watch::sse::{self, Form};
use crate::{authz, resource};

const EVENTS: &str = "events";

pub(super) fn operations() -> Vec<Operation> {
    let kinds = "Comma-separated plural names of kinds, and `events`. Default: all.";
    vec![
        Operation::get("/v1/watch", Authenticated)
            .doc("events", "watch", "Streams changes of several kinds at once.")
            .describe(
                "Server-sent events: `object` with `{kind, object}`, `gone` with `{kind, project, \
                 name, uid}`, `synced` after the first listing, `reset` when the listing starts \
                 over, `live` with `{task, live}` for progress, `event` for events.",
            )
            .param(Param::typed::<ProjectName>("project", "Defaults to `default`."))
            .param(Param::comma_separated("kinds", kinds).pattern("^[a-z-]+(,[a-z-]+)*$"))
            .param(objects::from("Resume after this revision instead of listing first."))
            .problems(&[404])
            .response(200, "The stream.")
            .with_content(EVENT_STREAM, Schema::Text)
            .served_by(watch),
    ]
}

async fn watch(call: RequestContext) -> ApiResult<Response> {
    let params = &call.params;
    let project = params.text("project").unwrap_or(project::DEFAULT).to_owned();
    let state = call.api.store.snapshot();
    authz::require_project_visible(&state, &call.caller, &project)?;
    resource::project_uid(&state, &project)?;

    let (rows, events) = kinds(params.list("kinds"))?;
    let from = objects::resume(&call)?;
    let wanted = FeedSpec {
        live: rows.iter().any(|row| row.kind == Task::KIND),
        rows,
        project: Some(project.clone()),
        from,
        events: events.then(|| Filter {
            project: Some(project.clone()),
            cluster: true,
            ..Filter::default()
        }),
        ..FeedSpec::default()
    };

    let feed = Feed::open(&call.api, &call.caller, wanted).await?;
    Ok(sse::respond(call.api, call.caller, feed, Form::Named, Some(project)))
}

/// The kinds that `kinds` names, and whether events are among them.
fn kinds(names: Option<&[String]>) -> ApiResult<(Vec<Row>, bool)> {
    let all = route_table::rows();
    let Some(names) = names else { return Ok((all.to_vec(), true)) };

    let mut rows = Vec::<Row>::new();
    let mut has_events = false;
    for name in names {
        if name == EVENTS {
            has_events = true;
            continue;
        }
        let row = all.iter().find(|row| row.plural == name);
        let row = row.ok_or_else(|| bad("kinds", "there is no such kind"))?;
        if !rows.iter().any(|known| known.kind == row.kind) {
            rows.push(*row);
        }
    }
    Ok((rows, has_events))
}
