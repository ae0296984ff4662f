//! Traces of tasks and requests.

use serde_json::{Map, Value, json};

use super::operation::Operation;

pub(super) fn add(paths: &mut Map<String, Value>) {
    Operation::new(
        "tasks",
        "get_task_trace",
        "Shows the trace of the request that started a task.",
    )
    .describe("Each node keeps its recent spans in memory, so an old trace is empty.")
    .json_response(200, "The trace.", "Trace")
    .problems(&[404, 406])
    .at(paths, "get", "/v1/projects/{project}/tasks/{name}/trace");
    let path = "/v1/traces/{name}";
    Operation::new("system", "get_trace", "Shows a trace by its id.")
        .describe("Every response has the id of its trace in the header `Novacron-Trace`.")
        .query("local", &json!({ "type": "boolean" }), "Only the spans of the responding node.")
        .json_response(200, "The trace.", "Trace")
        .problems(&[406])
        .at(paths, "get", path);
    paths[path]["parameters"][0]["schema"]["pattern"] = "^[0-9a-f]{32}$".into();
}
