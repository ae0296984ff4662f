//! Stream history and usage reports.

use novacron_model::monitoring::history::Stream;
use serde_json::{Map, Value, json};

use super::operation::{Operation, schema_ref};
use super::paths::paging;

pub(super) fn add(paths: &mut Map<String, Value>) {
    for stream in Stream::ALL {
        let (name, all) = (stream.name(), format!("/v1/history/{}", stream.name()));
        list(stream, &format!("list_{name}_history")).at(paths, "get", &all);
        list(stream, &format!("list_project_{name}_history")).at(
            paths,
            "get",
            &format!("/v1/projects/{{project}}/history/{name}"),
        );
        verify(stream).at(paths, "get", &format!("{all}/verification"));
        export(stream).at(paths, "get", &format!("{all}/export"));
    }
    usage("get_usage").at(paths, "get", "/v1/usage");
    usage("get_project_usage").at(paths, "get", "/v1/projects/{project}/usage");
}

/// The schema of a page.
pub(crate) fn page(stream: Stream) -> &'static str {
    match stream {
        Stream::Audit => "AuditEntryPage",
        Stream::Events => "EventPage",
        Stream::Tasks => "TaskPage",
        Stream::Metering => "MeterEntryPage",
    }
}

fn stream_summary(stream: Stream) -> &'static str {
    match stream {
        Stream::Audit => "Lists audit log entries, newest first.",
        Stream::Events => "Lists events, newest first, including those too old for `/v1/events`.",
        Stream::Tasks => "Lists finished tasks, newest first, including pruned ones.",
        Stream::Metering => "Lists the usage of projects for each completed hour, newest first.",
    }
}

fn list(stream: Stream, id: &str) -> Operation {
    let text = json!({ "type": "string" });
    let object = json!({ "type": "string", "pattern": "^[a-z-]+/[a-z0-9.-]+$" });
    let time = json!({ "type": "string", "format": "date-time" });
    paging(Operation::new("history", id, stream_summary(stream)))
        .query("object", &object, "Only entries about this object (`vm/web`).")
        .query("actor", &text, "Only entries by this actor (`ana`, `token ci`).")
        .query("action", &text, "Only this action (`vm.delete`; for events, `vm.deleted`).")
        .query(
            "level",
            &schema_ref("Level"),
            "Only this level or above; denied requests and cancelled tasks are warnings.",
        )
        .query("since", &time, "Only entries at or after this time.")
        .query("until", &time, "Only entries before this time.")
        .consistent()
        .json_response(200, "One page.", page(stream))
        .problems(&[404, 406, 422])
}

fn verify(stream: Stream) -> Operation {
    let head = json!({ "type": "string", "pattern": "^[0-9]{1,18}:[0-9a-f]{64}$" });
    Operation::new(
        "history",
        &format!("verify_{}_history", stream.name()),
        "Verifies the hash chain from the oldest to the newest entry.",
    )
    .describe(
        "Reports missing, altered or moved entries. Compares the newest with the cluster state.",
    )
    .query("head", &head, "A recorded checkpoint, `SEQUENCE:HASH`, that must be in the chain.")
    .consistent()
    .json_response(200, "The verification result.", "Verification")
    .problems(&[406])
}

fn export(stream: Stream) -> Operation {
    Operation::new(
        "history",
        &format!("export_{}_history", stream.name()),
        "Exports all entries as JSON Lines, oldest first.",
    )
    .describe(
        "Each line has `sequence`, `entry`, `hash` and `former` (the previous hash). `hash` is \
         the SHA-256 of the 32 bytes of `former` followed by the exact text of `entry`.",
    )
    .query(
        "after",
        &json!({ "type": "integer", "minimum": 0, "maximum": i64::MAX }),
        "Only entries after this sequence number.",
    )
    .query(
        "limit",
        &json!({ "type": "integer", "minimum": 1, "maximum": i64::MAX }),
        "Maximum number of entries. Unlimited by default.",
    )
    .response(200, "The lines.", &[("application/x-ndjson", json!({ "type": "string" }))])
}

fn usage(id: &str) -> Operation {
    let time = json!({ "type": "string", "format": "date-time" });
    let content = [
        ("application/json", schema_ref("UsageReport")),
        ("text/csv", json!({ "type": "string" })),
    ];
    Operation::new("history", id, "Reports vCPU, memory and storage hours by project.")
        .query("since", &time, "Start, rounded down to the hour. Default: the start of the month.")
        .query("until", &time, "End (exclusive), rounded down to the hour. Default: now.")
        .query("by", &schema_ref("UsagePeriod"), "The period of each row. Default: `month`.")
        .query("format", &json!({ "type": "string", "enum": ["json", "csv"] }), "Default: `json`.")
        .response(200, "The report.", &content)
        .problems(&[404, 406, 422])
}
