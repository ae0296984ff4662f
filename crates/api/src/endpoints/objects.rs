//! The handlers of every resource.

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use novacron_control::DeleteOptions;
use novacron_model::backup::key::ExportedBackupKey;
use novacron_model::backup::policy::PrunePreview;
use novacron_model::identity::session::SignInLink;
use novacron_model::{Kind, Scope, Task};

use crate::openapi::schemas::object_name;
use crate::operation::params::{Params, bad};
use crate::operation::{Param, Schema};
use crate::problem::ApiResult;
use crate::resource::{self, Deleted, RenderedObject, Target, Written, list as lists};
use crate::rest::context::RequestContext;
use crate::rest::payload::Payload;
use crate::rest::uncacheable;
use crate::route_table::{self, Row, Verb, VerbResponse};
use crate::state::Api;
use crate::verbs;
use crate::watch::feed::{Feed, FeedSpec};
use crate::watch::sse::{self, Form};

pub async fn list(row: Row, call: RequestContext) -> ApiResult<Response> {
    let query = list_query(&call.params)?;
    if call.params.flag("watch") {
        return watch(row, call, query.labels).await;
    }

    call.accepts("application/json")?;
    let page = lists::page(&call.api, &call.caller, &row, call.project(), &query)?;
    Ok(Json(page).into_response())
}

fn list_query(params: &Params) -> ApiResult<lists::Query> {
    let labels = params.list("label").unwrap_or_default().iter();
    Ok(lists::Query {
        limit: params.number("limit").unwrap_or(0),
        page_token: params.text("page_token").map(str::to_owned),
        labels: labels.map(|label| lists::parse_label(label)).collect::<ApiResult<_>>()?,
        sort: params.text("sort").map(lists::Sort::parse).transpose()?.unwrap_or_default(),
    })
}

async fn watch(
    row: Row,
    call: RequestContext,
    labels: Vec<(String, String)>,
) -> ApiResult<Response> {
    call.accepts("text/event-stream")?;

    let from = resume(&call)?;
    let project = call.project.clone();
    let live = row.kind == Task::KIND;
    let wanted = FeedSpec { rows: vec![row], project, labels, from, live, ..FeedSpec::default() };

    let feed = Feed::open(&call.api, &call.caller, wanted).await?;
    Ok(sse::respond(call.api, call.caller, feed, Form::Plain, call.project))
}

/// The parameter that [`resume`] reads.
pub fn from(description: &'static str) -> Param {
    Param::integer("from", 0..=i64::MAX as u64, description).rest_only()
}

/// The revision to resume a stream from; `Last-Event-ID` takes precedence over `from`.
pub fn resume(call: &RequestContext) -> ApiResult<Option<u64>> {
    let last = call.headers.get("last-event-id").and_then(|id| id.to_str().ok());
    match last.filter(|id| !id.is_empty()) {
        None => Ok(call.params.number("from")),
        Some(id) => id.parse().map(Some).map_err(|_| bad("Last-Event-ID", "not a revision")),
    }
}

pub fn get(row: Row, call: &RequestContext) -> ApiResult<Response> {
    call.accepts("application/json")?;
    let rendered = resource::read(&call.api, &call.caller, &row, call.target())?;
    Ok(object(StatusCode::OK, &rendered))
}

pub async fn create(row: Row, call: RequestContext, body: Payload) -> ApiResult<Response> {
    let dry_run = row.can_preview_create() && call.params.flag("dry_run");
    let body = body.required()?;
    if dry_run {
        let preview = row.preview_create(&call.api, &call.caller, call.project(), body).await?;
        return Ok(Json(&preview.json).into_response());
    }

    let claim = call.claim(&body)?;
    let RequestContext { api, caller, .. } = &call;
    let created = row.create(api, caller, call.project(), body, claim).await?;

    let location = format!("{}/{}", call.path, created.rendered.meta.name);
    let mut response = written(StatusCode::CREATED, &created);
    if let Ok(location) = HeaderValue::from_str(&location) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

pub async fn patch(row: Row, call: RequestContext, body: Payload) -> ApiResult<Response> {
    let dry_run = call.params.flag("dry_run");
    let patch = body.required()?;
    let if_match = call.if_match();
    let RequestContext { api, caller, .. } = &call;

    if dry_run {
        let preview = row.preview_patch(api, caller, call.target(), &patch, &if_match)?;
        return Ok(object(StatusCode::OK, &preview));
    }

    let patched = row.patch(api, caller, call.target(), &patch, &if_match).await?;
    Ok(written(StatusCode::OK, &patched))
}

pub async fn delete(row: Row, call: RequestContext) -> ApiResult<Response> {
    let params = &call.params;
    let options =
        DeleteOptions { force: params.flag("force"), unprotect: params.flag("unprotect") };
    let if_match = call.if_match();

    if params.flag("dry_run") {
        let preview = row.preview_delete(&call.api, &call.caller, call.target(), options)?;
        return Ok(Json(preview).into_response());
    }

    let RequestContext { api, caller, .. } = &call;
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
    let body = match verb.body {
        Some(wanted) if wanted.required => body.required()?,
        _ => body.or_empty(),
    };

    let RequestContext { api, caller, .. } = &call;
    let rendered = verbs::perform(api, caller, &row, verb, call.target(), body).await?;

    let (status, ..) = verb_response(&row, verb);
    let response = object(status, &rendered);
    let is_secret = matches!(verb.response, VerbResponse::Link | VerbResponse::BackupKey);
    Ok(if is_secret { uncacheable(response) } else { response })
}

/// The status, description and schema of a verb's response.
pub fn verb_response(row: &Row, verb: &Verb) -> (StatusCode, &'static str, Schema) {
    match verb.response {
        VerbResponse::Task => {
            (StatusCode::ACCEPTED, "The task that runs the operation.", Schema::object::<Task>())
        }
        VerbResponse::Object => {
            (StatusCode::OK, "The updated object.", Schema::derived(object_name(row.kind)))
        }
        VerbResponse::Link => {
            (StatusCode::CREATED, "The single-use link.", Schema::of::<SignInLink>())
        }
        VerbResponse::BackupKey => (StatusCode::OK, "The key.", Schema::of::<ExportedBackupKey>()),
        VerbResponse::PrunePreview => {
            (StatusCode::OK, "The backups.", Schema::of::<PrunePreview>())
        }
    }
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
