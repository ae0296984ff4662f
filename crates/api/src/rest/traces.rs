//! Traces, collected from the memory of every node.

use std::time::Duration;

use axum::Json;
use axum::response::{IntoResponse, Response};
use futures::future::join_all;
use novacron_model::monitoring::trace::{Trace, TraceSpan, arrange};
use novacron_model::{Code, Error, Kind, Member, Task};
use novacron_store::object;
use novacron_trace::{Context, recorder};

use super::context::RequestContext;
use super::params::bad;
use crate::auth::Caller;
use crate::authz::visibility;
use crate::nodes::get_from_node;
use crate::problem::ApiResult;
use crate::resource::{Target, scope_uid};
use crate::route_table;
use crate::state::Api;

const NODE_TIMEOUT: Duration = Duration::from_secs(3);

pub async fn of_task(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    call.accepts("application/json")?;
    Ok(Json(task_trace(&call.api, &call.caller, call.target()).await?).into_response())
}

pub async fn by_id(call: RequestContext) -> ApiResult<Response> {
    let local = call.params(&["local"])?.flag("local")?;
    call.accepts("application/json")?;
    Ok(Json(whole_trace(&call.api, &call.name, local).await?).into_response())
}

/// The spans of the request that created a task. A client may use one trace for requests in several
/// projects, so the other spans of the trace are left out.
pub async fn task_trace(api: &Api, caller: &Caller, target: Target<'_>) -> ApiResult<Trace> {
    let row = route_table::row_of(Task::KIND);
    row.ops.check_name(target.name)?;
    visibility::authorize_object(api, caller, &row, "read", target)?;
    let state = api.store.snapshot();
    let task = object::expect::<Task>(&state, scope_uid(&state, target.project)?, target.name)?;
    let Some(context) = task.status.traceparent.as_deref().and_then(Context::parse) else {
        let error = Error::new(Code::NotFound, format!("task \"{}\" has no trace", target.name));
        return Err(error.hint("only tasks that an API request started are traced").into());
    };
    let trace = collect(api, context.trace, false).await;
    Ok(Trace { spans: arrange(trace.spans, Some(&context.span_id())), ..trace })
}

/// All spans of a trace, or with `local` only those of this node.
pub async fn whole_trace(api: &Api, id: &str, local: bool) -> ApiResult<Trace> {
    let id = Context::parse_trace_id(id).ok_or_else(|| bad("name", "not 32 hex digits"))?;
    let trace = collect(api, id, local).await;
    Ok(Trace { spans: arrange(trace.spans, None), ..trace })
}

async fn collect(api: &Api, id: u128, local: bool) -> Trace {
    let mut trace =
        Trace { id: format!("{id:032x}"), spans: recorder::spans(id), missing_nodes: Vec::new() };
    let mut members = object::list::<Member>(&api.store.snapshot(), None);
    members.retain(|member| !local && member.name() != recorder::node());
    let path = format!("/v1/traces/{}?local=true", trace.id);
    let responses = join_all(members.iter().map(|member| fetch(api, member.name(), &path))).await;
    for (member, spans) in members.iter().zip(responses) {
        match spans {
            Some(spans) => trace.spans.extend(spans),
            None => trace.missing_nodes.push(member.name().to_owned()),
        }
    }
    trace
}

async fn fetch(api: &Api, node: &str, path: &str) -> Option<Vec<TraceSpan>> {
    let body = get_from_node(&*api.config.nodes, node, recorder::node(), path);
    let body = tokio::time::timeout(NODE_TIMEOUT, body).await.ok()?.ok()?;
    let spans = serde_json::from_slice::<Trace>(&body).ok()?.spans.into_iter();
    // A worker is not trusted to name itself.
    let named = spans.map(|span| TraceSpan { node: node.to_owned(), ..span });
    Some(named.take(recorder::SPANS_MAX).collect())
}
