//! The live traffic of a load balancer.

use novacron_model::network::balancer::traffic::LOG_ENTRIES_MAX;
use serde_json::{Map, Value, json};

use super::operation::Operation;

pub(super) fn add(paths: &mut Map<String, Value>) {
    let summary = "Gets a load balancer's counters, blocked sources and access log.";
    let after = json!({ "type": "integer", "minimum": 0, "maximum": u64::MAX });
    let limit = json!({ "type": "integer", "minimum": 0, "maximum": LOG_ENTRIES_MAX });
    Operation::new("metrics", "get_load_balancer_traffic", summary)
        .describe("The proxy keeps these in memory, so they are reset when it restarts.")
        .query("log_after", &after, "Only log entries with a higher sequence number.")
        .query("log_limit", &limit, "How many of the most recent log entries; none by default.")
        .json_response(200, "The traffic.", "LoadBalancerTraffic")
        .problems(&[404, 406, 409, 422])
        .at(paths, "get", "/v1/projects/{project}/load-balancers/{name}/traffic");
}
