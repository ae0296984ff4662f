//! Volume and VM exports, streamed through the gateway as file downloads.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use novacron_model::{Name, Object, Vm, Volume};
use novacron_store::object;

use super::context::RequestContext;
use super::params::{Params, bad};
use super::streams::{response_body, with_min_rate};
use crate::gateway::Content;
use crate::problem::ApiResult;
use crate::resource::{Typed, scope_uid};

pub async fn of_volume(call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["format", "snapshot"])?;
    let format = params.variant("format")?.unwrap_or_default();
    let snapshot = snapshot(&params)?;
    let volume = find::<Volume>(&call)?;
    let content = call.api.gateway.export_volume(&volume, snapshot, format).await?;
    Ok(file(&call, content, &named(&call.name, snapshot, format.as_str())))
}

pub async fn of_vm(call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["snapshot"])?;
    let snapshot = snapshot(&params)?;
    let vm = find::<Vm>(&call)?;
    let content = call.api.gateway.export_vm(&vm, snapshot).await?;
    Ok(file(&call, content, &named(&call.name, snapshot, "tar")))
}

pub(super) fn find<K: novacron_control::Resource>(call: &RequestContext) -> ApiResult<Object<K>> {
    Typed::<K>::OPERATIONS.check_name(&call.name)?;
    let state = call.api.store.snapshot();
    let scope = scope_uid(&state, call.project())?;
    Ok(object::expect::<K>(&state, scope, &call.name)?)
}

/// `SNAPSHOT` or `VM.SNAPSHOT`.
fn snapshot(params: &Params) -> ApiResult<Option<&str>> {
    let Some(name) = params.text("snapshot") else { return Ok(None) };
    if name.split('.').count() > 2 || name.split('.').any(|part| Name::new(part).is_err()) {
        return Err(bad("snapshot", "not the name of a snapshot"));
    }
    Ok(Some(name))
}

/// The download file name: `data.qcow2`, `data-before.qcow2`.
fn named(name: &str, snapshot: Option<&str>, end: &str) -> String {
    match snapshot.and_then(|snapshot| snapshot.rsplit('.').next()) {
        Some(snapshot) => format!("{name}-{snapshot}.{end}"),
        None => format!("{name}.{end}"),
    }
}

pub(super) fn file(call: &RequestContext, content: Content, name: &str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, content.size.to_string()),
        // Names are DNS labels and need no escaping.
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    (headers, response_body(call, with_min_rate(content.bytes))).into_response()
}
