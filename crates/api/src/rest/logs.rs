//! VM and node logs through the gateway: tail and follow.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use novacron_model::Node;
use novacron_model::request::LogSource;
use novacron_store::object;

use super::context::RequestContext;
use super::guests::vm;
use super::params::Params;
use super::streams::response_body;
use crate::gateway::ByteStream;
use crate::problem::ApiResult;
use crate::resource::Typed;

const TAIL: u64 = 64 << 10;
const TAIL_MAX: u64 = 64 << 20;

pub async fn of_vm(call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["source", "tail", "follow"])?;
    let source: LogSource = params.variant("source")?.unwrap_or_default();
    let (tail, follow) = extent(&params)?;
    let vm = vm(&call.api, call.target())?;
    let log = call.api.gateway.log(&vm, source, tail, follow).await?;
    Ok(plain(&call, log))
}

pub async fn of_node(call: RequestContext) -> ApiResult<Response> {
    let params = call.params(&["tail", "follow"])?;
    let (tail, follow) = extent(&params)?;
    Typed::<Node>::OPERATIONS.check_name(&call.name)?;
    let node = object::expect::<Node>(&call.api.store.snapshot(), None, &call.name)?;
    let log = call.api.gateway.node_log(&node, tail, follow).await?;
    Ok(plain(&call, log))
}

/// The number of trailing bytes, and whether to follow.
fn extent(params: &Params) -> ApiResult<(u64, bool)> {
    Ok((params.number("tail", 0..=TAIL_MAX)?.unwrap_or(TAIL), params.flag("follow")?))
}

fn plain(call: &RequestContext, log: ByteStream) -> Response {
    let media = [(header::CONTENT_TYPE, "text/plain; charset=utf-8")];
    (media, response_body(call, log)).into_response()
}
