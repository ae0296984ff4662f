//! VM and node metrics.

use serde_json::{Map, Value, json};

use super::operation::{LABEL, Operation};

/// Builds an operation from its tag and id.
type Builder = fn(&str, &str) -> Operation;

/// Each operation's builder, the subject in its id, its path and its deprecated path.
const OPERATIONS: [(Builder, &str, &str, &str); 4] = [
    (
        vm,
        "vm",
        "/v1/projects/{project}/vms/{name}/metrics",
        "/v1/projects/{project}/vms/{name}/figures",
    ),
    (node, "node", "/v1/nodes/{name}/metrics", "/v1/nodes/{name}/figures"),
    (vms, "vms", "/v1/projects/{project}/vm-metrics", "/v1/projects/{project}/figures"),
    (nodes, "nodes", "/v1/node-metrics", "/v1/figures"),
];

pub(super) fn add(paths: &mut Map<String, Value>) {
    query().at(paths, "get", "/v1/metrics/query");
    for (build, subject, path, deprecated_path) in OPERATIONS {
        build("metrics", &format!("get_{subject}_metrics")).at(paths, "get", path);
        let alias = build("figures", &format!("get_{subject}_figures"));
        alias.deprecated(path).at(paths, "get", deprecated_path);
    }
}

fn query() -> Operation {
    let text = json!({ "type": "string" });
    Operation::new("metrics", "get_metrics_query", "Evaluates a PromQL query.")
        .describe(
            "The result holds only series that the caller may read. A time is Unix seconds, RFC \
             3339, or a duration before now. The Prometheus HTTP API is served at `/api/v1`.",
        )
        .parameter(json!({
            "name": "query", "in": "query", "required": true, "schema": text,
            "description": "The PromQL expression.",
        }))
        .query("project", &text, "Only the series of this project.")
        .query("time", &text, "The time of an instant query; now by default.")
        .query("start", &text, "The start of a range query.")
        .query("end", &text, "The end of a range query; now by default.")
        .query("step", &text, "The interval between points: seconds, or a duration such as `5m`.")
        .query("timeout", &text, "Shortens the server's time limit.")
        .json_response(200, "The result.", "MetricQueryResult")
        .problems(&[404, 406, 422, 504])
}

fn vm(tag: &str, id: &str) -> Operation {
    series(tag, id, "Gets a VM's metrics for the last hour.")
}

fn node(tag: &str, id: &str) -> Operation {
    series(tag, id, "Gets a node's metrics for the last hour.")
}

fn vms(tag: &str, id: &str) -> Operation {
    let names = json!({ "type": "string", "pattern": format!("^{LABEL}(,{LABEL}){{0,199}}$") });
    list(tag, id, "Gets the current metrics of VMs, with a 15-minute trend.")
        .query("names", &names, "Comma-separated VM names; unknown names are ignored.")
        .problems(&[404, 422])
}

fn nodes(tag: &str, id: &str) -> Operation {
    list(tag, id, "Gets the current metrics of nodes, with a 15-minute trend.")
}

fn series(tag: &str, id: &str, summary: &str) -> Operation {
    Operation::new(tag, id, summary)
        .describe(MEASURED)
        .query(
            "since",
            &json!({ "type": "string", "format": "date-time" }),
            "Only points from this time on, including the step that contains it.",
        )
        .json_response(200, "The metrics.", "Figures")
        .problems(&[404, 406, 422])
}

fn list(tag: &str, id: &str, summary: &str) -> Operation {
    Operation::new(tag, id, summary)
        .describe(MEASURED)
        .json_response(200, "The metrics.", "FigureList")
        .problems(&[406])
}

const MEASURED: &str = "The node keeps metrics in memory, so they are reset when its daemon \
    restarts. Unknown values, such as the traffic of `user` networks, are absent.";
