//! System endpoints: status, probes and the OpenAPI document.

use std::sync::{Arc, OnceLock};

use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use novacron_model::request::System;
use novacron_model::storage::catalogue::Catalogue;
use novacron_model::tenancy::project;
use novacron_model::{Code, Error};

use crate::authz::requirements::Access;
use crate::entropy;
use crate::operation::{BYTES, Operation, Schema, TEXT};
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;
use crate::rest::streams::response_body;
use crate::state::Api;

const PEM: &str = "application/x-pem-file";

pub(crate) fn operations() -> Vec<Operation> {
    let backup_summary = "Downloads a backup of the cluster state, including the data key.";

    let mut all = vec![
        Operation::get("/v1/system", Access::Authenticated)
            .doc("system", "get_system", "Shows the server's status.")
            .problems(&[406])
            .returns(200, "The system.", system)
            .graphql_query("system"),
        Operation::get("/v1/system/backup", Access::System("system:backup"))
            .doc("system", "back_up_state", backup_summary)
            .describe(
                "One checksummed, versioned file for `novacron state restore FILE`. Keep it safe.",
            )
            .audited("system.backup")
            .problems(&[501])
            .response(200, "The backup.")
            .with_content(BYTES, Schema::Binary)
            .served_by(backup)
            .graphql_url_on(&Schema::of::<System>()),
        Operation::get("/v1/catalogue", Access::Authenticated)
            .doc("images", "get_catalogue", "Lists the images that can be imported by name.")
            .describe(
                "An image is imported from an entry by `POST …/images` with \
                 `{\"source\": {\"catalogue\": \"debian/12\"}}` in its spec.",
            )
            .problems(&[406])
            .returns(200, "The catalogue.", catalogue)
            .graphql_query("catalogue"),
        Operation::get("/metrics", Access::System("system:metrics"))
            .doc("system", "metrics", "Metrics in Prometheus's text format.")
            .response(200, "The metrics.")
            .with_content(TEXT, Schema::Text)
            .served_by(crate::monitoring::metrics::show),
    ];
    all.extend(public_operations());
    all
}

fn public_operations() -> [Operation; 4] {
    [
        Operation::get("/healthz", Access::Public)
            .doc("system", "healthz", "Liveness probe.")
            .response(200, "Alive.")
            .with_content(TEXT, Schema::Text)
            .served_by(healthz),
        Operation::get("/readyz", Access::Public)
            .doc("system", "readyz", "Readiness probe: reports whether the store is ready.")
            .response(200, "Ready.")
            .with_content(TEXT, Schema::Text)
            .served_by(readyz),
        Operation::get("/ca.pem", Access::Public)
            .doc(
                "system",
                "ca",
                "The certificate of the server's own CA, if it serves TLS with it.",
            )
            .problems(&[404])
            .response(200, "The certificate.")
            .with_content(PEM, Schema::Text)
            // Client generators skip responses whose media types they do not know.
            .with_content(TEXT, Schema::Text)
            .served_by(ca),
        Operation::get("/v1/openapi.json", Access::Public)
            .doc("system", "openapi", "This document.")
            .json_response(200, "The document.", Schema::AnyObject)
            .served_by(openapi),
    ]
}

async fn catalogue(call: RequestContext) -> ApiResult<Catalogue> {
    Ok(call.api.agents.catalogue().await?)
}

async fn system(call: RequestContext) -> ApiResult<System> {
    let api = &call.api;
    let (store_free, store_full) = (api.config.store_space)();
    Ok(System {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        node: api.config.node.clone(),
        simulated: api.config.simulated,
        revision: api.store.snapshot().revision(),
        time: entropy::now(),
        store_free,
        store_full,
        cluster_version: Some(novacron_store::version::active(api.store.snapshot().state())),
        // The default project is created with the cluster, and is never deleted.
        installation_id: crate::resource::project_uid(&api.store.snapshot(), project::DEFAULT).ok(),
    })
}

/// A backup of the whole state, for `novacron state restore`. Access to it amounts to full access.
async fn backup(call: RequestContext) -> ApiResult<Response> {
    let content = (call.api.config.backup)()?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"novacron-state.backup\""),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, response_body(&call, content)).into_response())
}

async fn openapi() -> Response {
    static DOCUMENT: OnceLock<String> = OnceLock::new();
    let document = DOCUMENT.get_or_init(crate::openapi::openapi);
    ([(header::CONTENT_TYPE, "application/json")], document.as_str()).into_response()
}

pub async fn healthz() -> &'static str {
    "ok\n"
}

async fn readyz(State(api): State<Arc<Api>>) -> ApiResult<&'static str> {
    if api.config.readiness.is_ready() {
        return Ok("ready\n");
    }
    Err(Error::unavailable("the store is not ready yet").hint("try again").into())
}

/// The certificate of the server's own CA, if it has one.
async fn ca(State(api): State<Arc<Api>>, headers: HeaderMap) -> ApiResult<Response> {
    let none = || Error::new(Code::NotFound, "this server has no certificate authority of its own");
    let authority = api.authority.as_ref().ok_or_else(none)?;

    let wants_text = headers.get(header::ACCEPT).is_some_and(|accepted| accepted == TEXT);
    let media = [(header::CONTENT_TYPE, if wants_text { TEXT } else { PEM })];
    Ok((media, authority.borrow().pem().to_owned()).into_response())
}
