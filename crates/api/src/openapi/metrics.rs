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
    for (build, subject, path, deprecated_path) in OPERATIONS {
        build("metrics", &format!("get_{subject}_metrics")).at(paths, "get", path);
        let alias = build("figures", &format!("get_{subject}_figures"));
        alias.deprecated(path).at(paths, "get", deprecated_path);
    }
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
