//! Operations outside resource kinds: events, the multiplexed watch and system endpoints.

use serde_json::{Map, Value, json};

use super::operation::{Operation, schema_ref};
use super::paths::paging;

pub(super) fn add(paths: &mut Map<String, Value>) {
    events("list_events").at(paths, "get", "/v1/events");
    events("list_project_events").at(paths, "get", "/v1/projects/{project}/events");
    watch().at(paths, "get", "/v1/watch");
    system("get_system", "Shows the server's status.")
        .json_response(200, "The system.", "System")
        .at(paths, "get", "/v1/system");
    system("back_up_state", "Downloads a backup of the cluster state, including the data key.")
        .describe(
            "One checksummed, versioned file for `novacron state restore FILE`. Keep it safe.",
        )
        .response(200, "The backup.", &[("application/octet-stream", Value::Null)])
        .problems(&[501])
        .at(paths, "get", "/v1/system/backup");
    Operation::new("images", "get_catalogue", "Lists the images that can be imported by name.")
        .describe(
            "An image is imported from an entry by `POST …/images` with \
             `{\"source\": {\"catalogue\": \"debian/12\"}}` in its spec.",
        )
        .json_response(200, "The catalogue.", "Catalogue")
        .problems(&[406])
        .at(paths, "get", "/v1/catalogue");
    Operation::new("members", "get_cluster", "Shows the cluster's members, leader and quorum.")
        .describe(
            "The responding node's current view. `summary` describes the failure tolerance and \
             the recommended action.",
        )
        .json_response(200, "The cluster.", "ClusterView")
        .problems(&[406])
        .at(paths, "get", "/v1/cluster");
    Operation::new("members", "activate_cluster", "Activates the newest cluster version.")
        .describe("Fails until every member supports it. Older binaries can no longer take part.")
        .json_response(200, "The version is active.", "ClusterVersion")
        .problems(&[409])
        .at(paths, "post", "/v1/cluster/activate");
    data_key(paths);
    probes(paths);
}

fn data_key(paths: &mut Map<String, Value>) {
    system("get_data_key", "Shows the id of the active data key and when it was activated.")
        .json_response(200, "The key's status, without key material.", "KeyStatus")
        .problems(&[406])
        .at(paths, "get", "/v1/cluster/key");
    system("rotate_data_key", "Re-encrypts all secrets with a new key and ends all sessions.")
        .describe("Every member with a replica must be reachable. API tokens stay valid.")
        .json_response(200, "The new key is in use.", "KeyStatus")
        .problems(&[409])
        .at(paths, "post", "/v1/cluster/key/rotate");
}

fn system(id: &str, summary: &str) -> Operation {
    Operation::new("system", id, summary)
}

fn events(id: &str) -> Operation {
    let content = [
        ("application/json", schema_ref("EventPage")),
        ("text/event-stream", json!({ "type": "string" })),
    ];
    let object = json!({ "type": "string", "pattern": "^[a-z-]+/[a-z0-9.-]+$" });
    paging(Operation::new("events", id, "Lists events, newest first."))
        .query("object", &object, "Only events of this object (`vm/web`).")
        .query("level", &schema_ref("Level"), "Only events of this level or above.")
        .query("watch", &json!({ "type": "boolean" }), "Stream as server-sent events.")
        .response(200, "One page, newest first, or with `watch` a stream.", &content)
        .problems(&[404, 406, 422])
}

fn watch() -> Operation {
    Operation::new("events", "watch", "Streams changes of several kinds at once.")
        .describe(
            "Server-sent events: `object` with `{kind, object}`, `gone` with `{kind, project, \
             name, uid}`, `synced` after the first listing, `reset` when the listing starts over, \
             `live` with `{task, live}` for progress, `event` for events.",
        )
        .query("project", &schema_ref("ProjectName"), "Defaults to `default`.")
        .query(
            "kinds",
            &json!({ "type": "string", "pattern": "^[a-z-]+(,[a-z-]+)*$" }),
            "Comma-separated plural names of kinds, and `events`. Default: all.",
        )
        .response(200, "The stream.", &[("text/event-stream", json!({ "type": "string" }))])
        .problems(&[404])
}

fn probes(paths: &mut Map<String, Value>) {
    let text = [("text/plain", json!({ "type": "string" }))];
    system("healthz", "Liveness probe.")
        .open()
        .response(200, "Alive.", &text)
        .at(paths, "get", "/healthz");
    system("readyz", "Readiness probe: reports whether the store is ready.")
        .open()
        .response(200, "Ready.", &text)
        .at(paths, "get", "/readyz");
    let pem = [("application/x-pem-file", json!({ "type": "string" }))];
    system("ca", "The certificate of the server's own CA, if it serves TLS with it.")
        .open()
        .response(200, "The certificate.", &pem)
        .problems(&[404])
        .at(paths, "get", "/ca.pem");
    system("metrics", "Metrics in Prometheus's text format.")
        .response(200, "The metrics.", &text)
        .at(paths, "get", "/metrics");
    system("openapi", "This document.")
        .open()
        .response(200, "The document.", &[("application/json", json!({ "type": "object" }))])
        .at(paths, "get", "/v1/openapi.json");
}
