//! System endpoints: status, probes and the OpenAPI document.

use std::sync::{Arc, OnceLock};

use axum::Json;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use novacron_model::request::System;
use novacron_model::{Code, Error};

use super::context::RequestContext;
use super::streams::response_body;
use crate::entropy;
use crate::keys;
use crate::problem::ApiResult;
use crate::state::Api;

pub async fn system(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    call.accepts("application/json")?;
    Ok(Json(describe(&call.api)).into_response())
}

pub async fn catalogue(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    call.accepts("application/json")?;
    Ok(Json(call.api.gateway.catalogue().await?).into_response())
}

pub async fn cluster(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    call.accepts("application/json")?;
    Ok(Json(call.api.config.cluster.view().await).into_response())
}

/// The response of `GET /v1/system`.
pub fn describe(api: &Api) -> System {
    let (store_free, store_full) = (api.config.store_space)();
    System {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        node: api.config.node.clone(),
        simulated: api.config.simulated,
        revision: api.store.snapshot().revision(),
        time: entropy::now(),
        store_free,
        store_full,
    }
}

/// A backup of the whole state, for `novacron state restore`. Access to it amounts to full access.
pub async fn backup(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    let content = (call.api.config.backup)()?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"novacron-state.backup\""),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, response_body(&call, content)).into_response())
}

pub async fn openapi() -> Response {
    static DOCUMENT: OnceLock<String> = OnceLock::new();
    let document = DOCUMENT.get_or_init(crate::openapi::openapi);
    ([(header::CONTENT_TYPE, "application/json")], document.as_str()).into_response()
}

pub async fn healthz() -> &'static str {
    "ok\n"
}

pub async fn readyz(State(api): State<Arc<Api>>) -> ApiResult<&'static str> {
    if api.config.readiness.is_ready() {
        return Ok("ready\n");
    }
    Err(Error::unavailable("the store is not ready yet").hint("try again").into())
}

/// The certificate of the server's own CA, if it has one.
pub async fn ca(State(api): State<Arc<Api>>) -> ApiResult<Response> {
    let none = || Error::new(Code::NotFound, "this server has no certificate authority of its own");
    let authority = api.authority.as_ref().ok_or_else(none)?;
    let media = [(header::CONTENT_TYPE, "application/x-pem-file")];
    Ok((media, authority.ca_pem.clone()).into_response())
}

pub async fn data_key(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    call.accepts("application/json")?;
    Ok(Json(keys::status(&call.api)?).into_response())
}

pub async fn rotate_data_key(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    Ok(Json(keys::rotate(&call.api, &call.caller).await?).into_response())
}
