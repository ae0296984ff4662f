//! The connectivity check.

use serde_json::{Map, Value, json};

use super::operation::Operation;

pub(super) fn add(paths: &mut Map<String, Value>) {
    let side = |name: &str| {
        json!({
            "name": name, "in": "query", "required": true, "schema": { "type": "string" },
            "description": "A VM's name or an IP address.",
        })
    };
    let protocol = json!({ "type": "string", "enum": ["tcp", "udp", "icmp"] });
    let port = json!({ "type": "integer", "minimum": 1, "maximum": 65_535 });
    let summary = "Shows whether a new connection passes, and which rule decides.";
    Operation::new("networks", "get_network_check", summary)
        .describe("Evaluates the stored configuration; no packet is sent.")
        .parameter(side("from"))
        .parameter(side("to"))
        .query("protocol", &protocol, "Defaults to tcp with a port, and to icmp without one.")
        .query("port", &port, "The destination port.")
        .json_response(200, "The verdict.", "NetworkCheck")
        .problems(&[404, 406, 422])
        .at(paths, "get", "/v1/projects/{project}/network-check");
}
