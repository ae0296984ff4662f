//! Placement explanations, dry runs and balancing.

use serde_json::{Map, Value, json};

use super::operation::Operation;

pub(super) fn add(paths: &mut Map<String, Value>) {
    Operation::new("vms", "explain_vm", "Explains a VM's placement, or why it has no node.")
        .describe(
            "Lists every node with its scores or the reasons why it is ineligible. A VM that is \
             already placed is evaluated as if it were scheduled now.",
        )
        .json_response(200, "The explanation.", "Explanation")
        .problems(&[404, 406])
        .at(paths, "get", "/v1/projects/{project}/vms/{name}/explain");
    Operation::new("nodes", "what_if_node_down", "Shows where a node's VMs would go if it failed.")
        .describe("A dry run: nothing is changed.")
        .json_response(200, "The dry run's result.", "Rehearsal")
        .problems(&[404, 406])
        .at(paths, "get", "/v1/nodes/{name}/what-if-down");
    let summary = "Shows where a node's VMs would go if it were drained, and which cannot move.";
    Operation::new("nodes", "what_if_node_drained", summary)
        .describe("A dry run: nothing is changed. For a node in maintenance, lists the VMs left.")
        .json_response(200, "The dry run's result.", "Rehearsal")
        .problems(&[404, 406])
        .at(paths, "get", "/v1/nodes/{name}/what-if-drained");
    let gain = json!({ "type": "integer", "minimum": 1, "maximum": 100 });
    let load = json!({ "type": "string", "enum": ["allocated", "measured", "forecast"] });
    let moves = json!({ "type": "integer", "minimum": 1, "maximum": 1000 });
    let what = "Percentage points by which to reduce the imbalance.";
    Operation::new("nodes", "propose_balance", "Proposes migrations that even out node load.")
        .describe("The fewest migrations that achieve the requested gain. Nothing is changed.")
        .query("gain", &gain, what)
        .query("load", &load, "The measure of a node's load; `allocated` by default.")
        .query("max_moves", &moves, "The most migrations; never more than 32.")
        .json_response(200, "The proposal.", "Balance")
        .problems(&[406, 422])
        .at(paths, "get", "/v1/cluster/balance");
    Operation::new("nodes", "apply_balance", "Migrates VMs to even out node load.")
        .json_body(false, "BalanceRequest")
        .json_response(202, "The task that runs the migrations.", "Task")
        .problems(&[409, 422])
        .at(paths, "post", "/v1/cluster/balance");
    Operation::new("nodes", "get_rebalancer", "Shows automatic rebalancing and its budget.")
        .json_response(200, "The settings and the moves left.", "Rebalancer")
        .problems(&[406])
        .at(paths, "get", "/v1/cluster/rebalancer");
    Operation::new("nodes", "set_rebalancer", "Replaces the settings of automatic rebalancing.")
        .json_body(true, "RebalancerSettings")
        .json_response(200, "The settings and the moves left.", "Rebalancer")
        .problems(&[409, 422])
        .at(paths, "put", "/v1/cluster/rebalancer");
}
