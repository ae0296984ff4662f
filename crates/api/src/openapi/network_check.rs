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
    let protocol = json!({ "type": "string", "enum": ["tcp", "udp", "icmp", "ip"] });
    let byte = json!({ "type": "integer", "minimum": 0, "maximum": 255 });
    let port = json!({ "type": "integer", "minimum": 1, "maximum": 65_535 });
    let summary = "Shows whether a new connection passes, and which rule decides.";
    Operation::new("networks", "get_network_check", summary)
        .describe("Evaluates the stored configuration; no packet is sent.")
        .parameter(side("from"))
        .parameter(side("to"))
        .query(
            "protocol",
            &protocol,
            "Defaults to tcp with a port, ip with a number, or else icmp.",
        )
        .query("port", &port, "The destination port.")
        .query("protocol_number", &byte, "The IP protocol, for protocol ip.")
        .query("icmp_type", &byte, "The type of ICMP or ICMPv6. Defaults to an echo request.")
        .json_response(200, "The verdict.", "NetworkCheck")
        .problems(&[404, 406, 422])
        .at(paths, "get", "/v1/projects/{project}/network-check");
}
