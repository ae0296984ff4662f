//! Traces, collected from the memory of every node.

use std::time::Duration;

use futures::future::join_all;
use novacron_model::monitoring::trace::{Trace, TraceSpan, arrange};
use novacron_model::{Code, Error, Kind, Member, Task};
use novacron_store::object;
use novacron_trace::{Context, recorder};

use crate::authz::requirements::Access::{InProject, System};
use crate::authz::visibility;
use crate::nodes::get_from_node;
use crate::operation::params::bad;
use crate::operation::{Operation, Param};
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;
use crate::route_table;
use crate::state::Api;

const NODE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/v1/projects/{project}/tasks/{name}/trace", InProject("task:read"))
            .doc("tasks", "get_task_trace", "Shows the trace of the request that started a task.")
            .describe("Each node keeps its recent spans in memory, so an old trace is empty.")
            .problems(&[404, 406])
            .returns(200, "The trace.", task_trace)
            .graphql_query("taskTrace"),
        Operation::get("/v1/traces/{name}", System("task:read"))
            .doc("system", "get_trace", "Shows a trace by its id.")
            .describe("Every response has the id of its trace in the header `Novacron-Trace`.")
            .identified_by("id", "^[0-9a-f]{32}$")
            .param(Param::flag("local", "Only the spans of the responding node.").rest_only())
            .problems(&[406])
            .returns(200, "The trace.", whole_trace)
            .graphql_query("trace"),
    ]
}

/// The spans of the request that created a task. A client may use one trace for requests in several
/// projects, so the other spans of the trace are left out.
async fn task_trace(call: RequestContext) -> ApiResult<Trace> {
    let RequestContext { api, caller, .. } = &call;
    let target = call.target();
    let row = route_table::row_of(Task::KIND);
    row.ops.check_name(target.name)?;
    visibility::authorize_object(api, caller, &row, "read", target)?;

    let task = call.find::<Task>()?;
    let Some(context) = task.status.traceparent.as_deref().and_then(Context::parse) else {
        let error = Error::new(Code::NotFound, format!("task \"{}\" has no trace", target.name));
        return Err(error.hint("only tasks that an API request started are traced").into());
    };

    let trace = collect(api, context.trace).await;
    Ok(Trace { spans: arrange(trace.spans, Some(&context.span_id())), ..trace })
}

/// All spans of a trace, or with `local` only those of this node.
async fn whole_trace(call: RequestContext) -> ApiResult<Trace> {
    let id = Context::parse_trace_id(&call.name).ok_or_else(|| bad("name", "not 32 hex digits"))?;
    let trace =
        if call.params.flag("local") { local_trace(id) } else { collect(&call.api, id).await };
    Ok(Trace { spans: arrange(trace.spans, None), ..trace })
}

fn local_trace(id: u128) -> Trace {
    Trace { id: format!("{id:032x}"), spans: recorder::spans(id), missing_nodes: Vec::new() }
}

/// Gathers the spans of all members, and names those that do not respond.
async fn collect(api: &Api, id: u128) -> Trace {
    let mut trace = local_trace(id);

    let mut members = object::list::<Member>(&api.store.snapshot(), None);
    members.retain(|member| member.name() != recorder::node());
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
    let spans = novacron_model::json::from_bytes::<Trace>(&body).ok()?.spans.into_iter();

    // A worker is not trusted to name itself.
    let named = spans.map(|span| TraceSpan { node: node.to_owned(), ..span });
    Some(named.take(recorder::SPANS_MAX).collect())
}
