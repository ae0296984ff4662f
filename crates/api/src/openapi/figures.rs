//! VM and node metrics.

use serde_json::{Map, Value, json};

use super::operation::{LABEL, Operation};

pub(super) fn add(paths: &mut Map<String, Value>) {
    hour("get_vm_figures", "Gets a VM's metrics for the last hour.").at(
        paths,
        "get",
        "/v1/projects/{project}/vms/{name}/figures",
    );
    hour("get_node_figures", "Gets a node's metrics for the last hour.").at(
        paths,
        "get",
        "/v1/nodes/{name}/figures",
    );
    let names = json!({ "type": "string", "pattern": format!("^{LABEL}(,{LABEL}){{0,199}}$") });
    list("get_vms_figures", "Gets the current metrics of VMs, with a 15-minute trend.")
        .query("names", &names, "Comma-separated VM names; unknown names are ignored.")
        .problems(&[404, 422])
        .at(paths, "get", "/v1/projects/{project}/figures");
    list("get_nodes_figures", "Gets the current metrics of nodes, with a 15-minute trend.").at(
        paths,
        "get",
        "/v1/figures",
    );
}

fn hour(id: &str, summary: &str) -> Operation {
    Operation::new("figures", id, summary)
        .describe(MEASURED)
        .query(
            "since",
            &json!({ "type": "string", "format": "date-time" }),
            "Only points from this time on, including the step that contains it.",
        )
        .json_answer(200, "The metrics.", "Figures")
        .problems(&[404, 406, 422])
}

fn list(id: &str, summary: &str) -> Operation {
    Operation::new("figures", id, summary)
        .describe(MEASURED)
        .json_answer(200, "The metrics.", "FigureList")
        .problems(&[406])
}

const MEASURED: &str = "The node keeps metrics in memory, so they are reset when its daemon \
    restarts. Unknown values, such as the traffic of `user` networks, are absent.";
