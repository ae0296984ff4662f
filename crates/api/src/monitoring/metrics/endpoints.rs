//! PromQL queries, and the metrics of VMs and nodes.

use novacron_model::Time;
use novacron_model::monitoring::metrics::{MetricSeries, MetricSummaryList};
use novacron_model::monitoring::query::QueryResult;

use crate::authz::requirements::Access::{self, Authenticated, InProject, System};
use crate::forward::Owner;
use crate::monitoring::metrics_query::{self, QueryParams};
use crate::monitoring::resource_metrics::{self, parse_since};
use crate::openapi::LABEL;
use crate::operation::{Operation, Param};
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;

const SOURCE: &str = "The values come from the metrics store. Unknown values, such as the traffic \
    of `user` networks, are absent.";

pub(crate) fn operations() -> Vec<Operation> {
    let names =
        Param::comma_separated("names", "Comma-separated VM names; unknown names are ignored.")
            .pattern(format!("^{LABEL}(,{LABEL}){{0,199}}$"));

    let of_vm = series("/v1/projects/{project}/vms/{name}/metrics", InProject("vm:read"))
        .doc("metrics", "get_vm_metrics", "Gets a VM's metrics for the last hour.")
        .forwarded_to(Owner::Vm)
        .returns(200, "The metrics.", vm);
    let of_node = series("/v1/nodes/{name}/metrics", System("node:read"))
        .doc("metrics", "get_node_metrics", "Gets a node's metrics for the last hour.")
        .forwarded_to(Owner::Node)
        .returns(200, "The metrics.", node);

    let of_vms = Operation::get("/v1/projects/{project}/vm-metrics", InProject("vm:read"))
        .doc(
            "metrics",
            "get_vms_metrics",
            "Gets the current metrics of VMs, with a 15-minute trend.",
        )
        .param(names)
        .problems(&[404, 406, 422])
        .returns(200, "The metrics.", vms);
    let summary = "Gets the current metrics of nodes, with a 15-minute trend.";
    let of_nodes = Operation::get("/v1/node-metrics", System("node:read"))
        .doc("metrics", "get_nodes_metrics", summary)
        .problems(&[406])
        .returns(200, "The metrics.", nodes);

    let mut all = vec![query_operation()];
    // Each of these was first released under the name "figures", which remains as an alias.
    for (operation, subject, old_path) in [
        (of_vm, "vm", "/v1/projects/{project}/vms/{name}/figures"),
        (of_node, "node", "/v1/nodes/{name}/figures"),
        (of_vms, "vms", "/v1/projects/{project}/figures"),
        (of_nodes, "nodes", "/v1/figures"),
    ] {
        let operation = operation.describe(SOURCE).graphql_query(format!("{subject}Metrics"));
        let old_id = format!("get_{subject}_figures");
        all.extend(operation.with_alias(
            old_path,
            "figures",
            &old_id,
            &format!("{subject}Figures"),
        ));
    }
    all
}

fn series(path: &str, access: Access) -> Operation {
    let since = "Only points from this time on, including the step that contains it.";
    Operation::get(path, access).param(Param::time("since", since)).problems(&[404, 406, 422])
}

fn query_operation() -> Operation {
    let step = "The interval between points: seconds, or a duration such as `5m`.";
    Operation::get("/v1/metrics/query", Authenticated)
        .doc("metrics", "get_metrics_query", "Evaluates a PromQL query.")
        .describe(
            "The result holds only series that the caller may read. A time is Unix seconds, RFC \
             3339, or a duration before now. The Prometheus HTTP API is served at `/api/v1`.",
        )
        .param(Param::text("query", "The PromQL expression.").required())
        .param(Param::project("Only the series of this project."))
        .param(Param::text("time", "The time of an instant query; now by default."))
        .param(Param::text("start", "The start of a range query."))
        .param(Param::text("end", "The end of a range query; now by default."))
        .param(Param::text("step", step))
        .param(Param::text("timeout", "Shortens the server's time limit."))
        .problems(&[404, 406, 422, 504])
        .returns(200, "The result.", query)
        .graphql_query("metricsQuery")
}

async fn vm(call: RequestContext) -> ApiResult<MetricSeries> {
    resource_metrics::of_vm(&call.api, call.target(), since(&call)?).await
}

async fn node(call: RequestContext) -> ApiResult<MetricSeries> {
    resource_metrics::of_node(&call.api, &call.name, since(&call)?).await
}

async fn vms(call: RequestContext) -> ApiResult<MetricSummaryList> {
    resource_metrics::of_vms(&call.api, call.project(), call.params.list("names")).await
}

async fn nodes(call: RequestContext) -> ApiResult<MetricSummaryList> {
    resource_metrics::of_nodes(&call.api).await
}

async fn query(call: RequestContext) -> ApiResult<QueryResult> {
    let given = &call.params;
    let params = QueryParams {
        query: given.text("query"),
        project: given.text("project"),
        time: given.text("time"),
        start: given.text("start"),
        end: given.text("end"),
        step: given.text("step"),
        timeout: given.text("timeout"),
        lookback_delta: None,
    };
    metrics_query::run(&call.api, &call.caller, &params).await
}

fn since(call: &RequestContext) -> ApiResult<Option<Time>> {
    call.params.text("since").map(parse_since).transpose()
}
