//! The handlers of every resource.

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use novacron_control::DeleteOptions;
use novacron_model::{Kind, Scope, Task};

use super::context::RequestContext;
use super::params::{Params, bad};
use super::payload::Payload;
use crate::problem::ApiResult;
use crate::resource::{self, Deleted, RenderedObject, Target, Written, list as lists};
use crate::route_table::{self, Row, Verb, VerbResponse as VerbAnswer};
use crate::state::Api;
use crate::verbs;
use crate::watch::feed::{Feed, FeedSpec};
use crate::watch::sse::{self, Form};

pub async fn list(row: Row, call: RequestContext) -> ApiResult<Response> {
    let known = ["limit", "page_token", "label", "sort", "watch", "from", "consistent"];
    let params = call.params(&known)?;
    let query = list_query(&params)?;
    // `RequestContext` has already waited for a consistent read.
    params.flag("consistent")?;
    params.number("from", FROM)?;
    if params.flag("watch")? {
        return watch(row, call, &params, query.labels).await;
    }
    call.accepts("application/json")?;
    let page = lists::page(&call.api, &call.caller, &row, call.project(), &query)?;
    Ok(Json(page).into_response())
}

fn list_query(params: &Params) -> ApiResult<lists::Query> {
    let limit = params.number("limit", 1..=lists::LIMIT_MAX as u64)?.unwrap_or(0);
    Ok(lists::Query {
        limit: usize::try_from(limit).unwrap_or(lists::LIMIT_MAX),
        page_token: params.text("page_token").map(str::to_owned),
        labels: params.all("label").map(lists::parse_label).collect::<ApiResult<_>>()?,
        sort: params.text("sort").map(lists::Sort::parse).transpose()?.unwrap_or_default(),
    })
}

async fn watch(
    row: Row,
    call: RequestContext,
    params: &Params,
    labels: Vec<(String, String)>,
) -> ApiResult<Response> {
    call.accepts("text/event-stream")?;
    let from = resume(&call, params)?;
    let project = call.project.clone();
    let live = row.kind == Task::KIND;
    let wanted = FeedSpec { rows: vec![row], project, labels, from, live, ..FeedSpec::default() };
    let feed = Feed::open(&call.api, &call.caller, wanted).await?;
    Ok(sse::respond(call.api, call.caller, feed, Form::Plain, call.project))
}

const FROM: std::ops::RangeInclusive<u64> = 0..=i64::MAX as u64;

/// The revision to resume a stream from; `Last-Event-ID` takes precedence over `from`.
pub fn resume(call: &RequestContext, params: &Params) -> ApiResult<Option<u64>> {
    let last = call.headers.get("last-event-id").and_then(|id| id.to_str().ok());
    match last.filter(|id| !id.is_empty()) {
        None => params.number("from", FROM),
        Some(id) => id.parse().map(Some).map_err(|_| bad("Last-Event-ID", "not a revision")),
    }
}

pub fn get(row: Row, call: &RequestContext) -> ApiResult<Response> {
    call.params(&["consistent"])?.flag("consistent")?;
    call.accepts("application/json")?;
    let rendered = resource::read(&call.api, &call.caller, &row, call.target())?;
    Ok(object(StatusCode::OK, &rendered))
}

pub async fn create(row: Row, call: RequestContext, body: Payload) -> ApiResult<Response> {
    let known: &[&str] = if row.can_preview_create() { &["dry_run"] } else { &[] };
    let dry_run = call.params(known)?.flag("dry_run")?;
    let body = body.required()?;
    if dry_run {
        let preview = row.preview_create(&call.api, &call.caller, call.project(), body).await?;
        return Ok(Json(&preview.json).into_response());
    }
    let claim = call.claim(&body)?;
    let (api, caller) = (&call.api, &call.caller);
    let created = row.create(api, caller, call.project(), body, claim).await?;
    let location = format!("{}/{}", call.path, created.rendered.meta.name);
    let mut response = written(StatusCode::CREATED, &created);
    if let Ok(location) = HeaderValue::from_str(&location) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

pub async fn patch(row: Row, call: RequestContext, body: Payload) -> ApiResult<Response> {
    let dry_run = call.params(&["dry_run"])?.flag("dry_run")?;
    let (patch, if_match) = (body.required()?, call.if_match());
    let (api, caller) = (&call.api, &call.caller);
    if dry_run {
        let preview = row.preview_patch(api, caller, call.target(), &patch, &if_match)?;
        return Ok(object(StatusCode::OK, &preview));
    }
    let patched = row.patch(api, caller, call.target(), &patch, &if_match).await?;
    Ok(written(StatusCode::OK, &patched))
}

pub async fn delete(row: Row, call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["force", "unprotect", "dry_run"])?;
    let options =
        DeleteOptions { force: params.flag("force")?, unprotect: params.flag("unprotect")? };
    let if_match = call.if_match();
    if params.flag("dry_run")? {
        let preview = row.preview_delete(&call.api, &call.caller, call.target(), options)?;
        return Ok(Json(preview).into_response());
    }
    let (api, caller) = (&call.api, &call.caller);
    match row.delete(api, caller, call.target(), options, &if_match).await? {
        Deleted::Gone => Ok(StatusCode::NO_CONTENT.into_response()),
        Deleted::Task(uid) => {
            let rendered = task(api, call.project(), &uid.to_string())?;
            Ok(object(StatusCode::ACCEPTED, &rendered))
        }
    }
}

pub async fn verb(
    row: Row,
    verb: &'static Verb,
    call: RequestContext,
    body: Payload,
) -> ApiResult<Response> {
    call.params(&[])?;
    let body = match verb.body {
        Some(wanted) if wanted.required => body.required()?,
        _ => body.or_empty(),
    };
    let (api, caller) = (&call.api, &call.caller);
    let rendered = verbs::perform(api, caller, &row, verb, call.target(), body).await?;
    let status = match verb.response {
        VerbAnswer::Task => StatusCode::ACCEPTED,
        VerbAnswer::Object | VerbAnswer::BackupKey | VerbAnswer::PrunePreview => StatusCode::OK,
        VerbAnswer::Link => StatusCode::CREATED,
    };
    let mut response = object(status, &rendered);
    if matches!(verb.response, VerbAnswer::Link | VerbAnswer::BackupKey) {
        let private = HeaderValue::from_static("no-store");
        response.headers_mut().insert(header::CACHE_CONTROL, private);
    }
    Ok(response)
}

/// A task by its name.
pub fn task(api: &Api, project: Option<&str>, name: &str) -> ApiResult<RenderedObject> {
    let row = route_table::row_of(Task::KIND);
    debug_assert_eq!(row.scope, Scope::Project);
    resource::get(api, &api.store.snapshot(), &row, Target { project, name })
}

/// Responds with an object and its task, if there is one.
fn written(status: StatusCode, written: &Written) -> Response {
    let mut response = object(status, &written.rendered);
    if let Some(task) = written.task.and_then(|task| task.to_string().parse().ok()) {
        response.headers_mut().insert("novacron-task", task);
    }
    response
}

/// An object with its `ETag`.
pub fn object(status: StatusCode, rendered: &RenderedObject) -> Response {
    let mut response = (status, Json(&rendered.json)).into_response();
    if let Ok(tag) = HeaderValue::from_str(&format!("\"{}\"", rendered.meta.revision)) {
        response.headers_mut().insert(header::ETAG, tag);
    }
    response
}
