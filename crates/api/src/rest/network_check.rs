//! The connectivity check.

use axum::Json;
use axum::response::{IntoResponse, Response};
use novacron_model::Error;
use novacron_model::network::check::{NetworkCheck, NetworkCheckRequest};

use super::context::RequestContext;
use crate::problem::ApiResult;
use crate::resource::scope_uid;
use crate::state::Api;

pub async fn get(call: RequestContext) -> ApiResult<Response> {
    let params =
        call.params(&["from", "to", "protocol", "port", "protocol_number", "icmp_type"])?;
    call.accepts("application/json")?;
    let text = |name: &str| params.text(name).unwrap_or_default().to_owned();
    let byte = |name: &str| -> ApiResult<Option<u8>> {
        Ok(params.number(name, 0..=255)?.and_then(|number| u8::try_from(number).ok()))
    };
    let request = NetworkCheckRequest {
        from: text("from"),
        to: text("to"),
        protocol: params.variant("protocol")?,
        port: params.number("port", 1..=65_535)?.and_then(|port| u16::try_from(port).ok()),
        protocol_number: byte("protocol_number")?,
        icmp_type: byte("icmp_type")?,
    };
    Ok(Json(check(&call.api, call.target().project, &request)?).into_response())
}

pub fn check(
    api: &Api,
    project: Option<&str>,
    request: &NetworkCheckRequest,
) -> ApiResult<NetworkCheck> {
    let state = api.store.snapshot();
    let project = scope_uid(&state, project)?;
    let project = project.ok_or_else(|| Error::invalid("project", "a check needs a project"))?;
    Ok(novacron_control::network::check::check(&state, project, request)?)
}
