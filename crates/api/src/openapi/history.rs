//! Histories of streams, and reports of usage.

use novacron_model::history::Stream;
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

fn about(stream: Stream) -> &'static str {
    match stream {
        Stream::Audit => "Lists who changed what, newest first.",
        Stream::Events => "Lists events, newest first, also those that `/v1/events` has no more.",
        Stream::Tasks => "Lists tasks that have ended, newest first, also those that were pruned.",
        Stream::Metering => {
            "Lists what projects have used in each hour that is over, newest first."
        }
    }
}

fn list(stream: Stream, id: &str) -> Operation {
    let text = json!({ "type": "string" });
    let object = json!({ "type": "string", "pattern": "^[a-z-]+/[a-z0-9.-]+$" });
    let time = json!({ "type": "string", "format": "date-time" });
    paging(Operation::new("history", id, about(stream)))
        .query("object", &object, "Only about this object (`vm/web`).")
        .query("actor", &text, "Only what this one did (`ana`, `token ci`).")
        .query("action", &text, "Only this (`vm.delete`; of events `vm.deleted`).")
        .query(
            "level",
            &schema_ref("Level"),
            "Only this level or above; denied requests and cancelled tasks are warnings.",
        )
        .query("since", &time, "Only from this moment on.")
        .query("until", &time, "Only before this moment.")
        .consistent()
        .json_answer(200, "One page.", page(stream))
        .problems(&[404, 406, 422])
}

fn verify(stream: Stream) -> Operation {
    let head = json!({ "type": "string", "pattern": "^[0-9]{1,18}:[0-9a-f]{64}$" });
    Operation::new(
        "history",
        &format!("verify_{}_history", stream.name()),
        "Follows the chain of hashes from the oldest to the newest entry.",
    )
    .describe(
        "Names what is missing, altered or moved. The newest is compared with the cluster's state.",
    )
    .query("head", &head, "An entry's number and hash as noted earlier: it must be there still.")
    .consistent()
    .json_answer(200, "What was found.", "Verification")
    .problems(&[406])
}

fn export(stream: Stream) -> Operation {
    Operation::new(
        "history",
        &format!("export_{}_history", stream.name()),
        "Sends all entries as lines of JSON, oldest first.",
    )
    .describe(
        "Each has `sequence`, `entry`, its `hash` and `former`, that of the entry before: \
         `hash` is SHA-256 over the 32 bytes of `former` and the text of `entry` as it stands there.",
    )
    .query(
        "after",
        &json!({ "type": "integer", "minimum": 0, "maximum": i64::MAX }),
        "Only entries behind this number.",
    )
    .query(
        "limit",
        &json!({ "type": "integer", "minimum": 1, "maximum": i64::MAX }),
        "At most so many; all, unless said.",
    )
    .answer(200, "The lines.", &[("application/x-ndjson", json!({ "type": "string" }))])
}

fn usage(id: &str) -> Operation {
    let time = json!({ "type": "string", "format": "date-time" });
    let content = [
        ("application/json", schema_ref("UsageReport")),
        ("text/csv", json!({ "type": "string" })),
    ];
    Operation::new("history", id, "Adds up hours of vCPUs, memory and storage, by project.")
        .query("since", &time, "From this moment's hour on; unless said, from the month's first.")
        .query("until", &time, "Before this moment's hour; unless said, until now.")
        .query("by", &schema_ref("UsagePeriod"), "What a row stands for; a month unless said.")
        .query("format", &json!({ "type": "string", "enum": ["json", "csv"] }), "JSON unless said.")
        .answer(200, "The report.", &content)
        .problems(&[404, 406, 422])
}
