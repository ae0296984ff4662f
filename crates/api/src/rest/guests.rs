//! Runs commands in a guest and transfers its files, through the gateway.

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use novacron_model::compute::file_mode::FILE_MODE_HEADER;
use novacron_model::request::{ExecRequest, ExecResult, is_guest_path};
use novacron_model::{FileMode, Object, Vm};
use novacron_store::object;
use serde_json::Value;

use super::context::RequestContext;
use super::params::{Params, bad};
use super::payload::Payload;
use super::streams::{request_stream, response_body};
use crate::problem::ApiResult;
use crate::resource::{Target, Typed, body, scope_uid};
use crate::state::Api;

const PATH_BYTES_MAX: usize = 4096;

pub async fn exec(call: RequestContext, payload: Payload) -> ApiResult<Response> {
    call.params(&[])?;
    Ok(Json(run(&call.api, call.target(), payload.required()?).await?).into_response())
}

/// Runs a program; `body` is an [`ExecRequest`].
pub async fn run(api: &Api, target: Target<'_>, body: Value) -> ApiResult<ExecResult> {
    let request: ExecRequest = body::strict(body)?;
    if request.argv.is_empty() {
        return Err(bad("argv", "a program is needed"));
    }
    let vm = vm(api, target)?;
    Ok(api.gateway.exec(&vm, request).await?)
}

pub async fn pull(call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["path"])?;
    let path = guest_path(&params)?;
    let vm = vm(&call.api, call.target())?;
    let mode = call.api.gateway.file_mode(&vm, path).await?;
    let content = call.api.gateway.pull(&vm, path).await?;
    let media = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((media, mode_header(mode), response_body(&call, content)).into_response())
}

pub async fn push(call: RequestContext, headers: HeaderMap, body: Body) -> ApiResult<Response> {
    let params = call.params(&["path"])?;
    let path = guest_path(&params)?;
    let requested = requested_mode(&headers)?;
    let vm = vm(&call.api, call.target())?;
    let mode = call.api.gateway.push(&vm, path, requested, request_stream(body)).await?;
    Ok((StatusCode::NO_CONTENT, mode_header(mode), ()).into_response())
}

pub async fn list_directory(call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["path", "entries"])?;
    let (path, with_entries) = (guest_path(&params)?, params.flag("entries")?);
    let vm = vm(&call.api, call.target())?;
    Ok(Json(call.api.gateway.list_directory(&vm, path, with_entries).await?).into_response())
}

pub async fn make_directory(call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["path"])?;
    let path = guest_path(&params)?;
    let mode = requested_mode(&call.headers)?.unwrap_or(FileMode::from_bits(0o755));
    let vm = vm(&call.api, call.target())?;
    call.api.gateway.make_directory(&vm, path, mode).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn requested_mode(headers: &HeaderMap) -> ApiResult<Option<FileMode>> {
    let requested = headers.get(FILE_MODE_HEADER).map(|value| value.to_str().unwrap_or_default());
    requested.map(str::parse).transpose().map_err(|message| bad(FILE_MODE_HEADER, message))
}

fn mode_header(mode: Option<FileMode>) -> Option<[(&'static str, String); 1]> {
    mode.map(|mode| [(FILE_MODE_HEADER, mode.to_string())])
}

/// The VM that a request names.
pub fn vm(api: &Api, target: Target<'_>) -> ApiResult<Object<Vm>> {
    Typed::<Vm>::OPERATIONS.check_name(target.name)?;
    let state = api.store.snapshot();
    let scope = scope_uid(&state, target.project)?;
    Ok(object::expect::<Vm>(&state, scope, target.name)?)
}

fn guest_path(params: &Params) -> ApiResult<&str> {
    let path = params.text("path").ok_or_else(|| bad("path", "it is needed"))?;
    if !is_guest_path(path) || path.contains('\0') || path.len() > PATH_BYTES_MAX {
        return Err(bad("path", "not an absolute path"));
    }
    Ok(path)
}
