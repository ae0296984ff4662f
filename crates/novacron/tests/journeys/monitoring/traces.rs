//! One trace from a client's request to QMP on another node, in the CLI and in the OTLP export.

use std::collections::BTreeSet;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use serde_json::Value;

use crate::monitoring::receiver::{Receiver, cluster};
use crate::support::cluster::curl;
use crate::support::daemon::eventually;

const TRACE: u128 = 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736;
const PARENT: u64 = 0x00f0_67aa_0ba9_02b7;

fn exported(collector: &Receiver) -> Vec<Span> {
    let bodies = collector.bodies();
    let requests = bodies.iter().map(|body| ExportTraceServiceRequest::decode(&body[..]).unwrap());
    let scopes = requests.flat_map(|it| it.resource_spans).flat_map(|it| it.scope_spans);
    scopes.flat_map(|it| it.spans).filter(|span| span.trace_id == TRACE.to_be_bytes()).collect()
}

#[test]
fn a_trace_reaches_from_the_request_to_qmp_on_a_worker() {
    let (dir, collector) = (tempfile::tempdir().unwrap(), Receiver::start());
    let settings = format!("[tracing]\nendpoint = \"{}\"\n", collector.url);
    let nodes = cluster(dir.path(), &settings, &[("a", "voter"), ("w", "worker")]);
    let client = &nodes[0];
    client.until(&["node", "list"], "both nodes", |list| list[1]["status"]["state"] == "ready");
    client.run(&["node", "set", "w", "--zone", "far"]);
    // The CLI sends no `traceparent`, so `curl` creates a VM with the same spec.
    client.run(&["vm", "create", "model", "--cpus", "1", "--memory", "64MiB", "--zone", "far"]);
    let mut spec = client.vm("model")["spec"].clone();
    spec["run"] = "running".into();
    collector.set_down(true);
    let mut request = curl(client, "/v1/projects/default/vms");
    request.args(["--silent", "--fail", "--output", "/dev/null"]);
    request.args(["--write-out", "%header{novacron-task}", "--json"]);
    request.arg(serde_json::json!({"meta": {"name": "web"}, "spec": spec}).to_string());
    request.args(["--header", &format!("traceparent: 00-{TRACE:032x}-{PARENT:016x}-01")]);
    let task = String::from_utf8(request.output().unwrap().stdout).unwrap();
    client.run(&["task", "wait", &task]);

    let expected = [
        "a POST /v1/projects/{project}/vms",
        "a raft: commit",
        "a scheduler: place vm",
        "w agent: start",
        "w qmp: connect",
        "w raft: commit through a replica",
        "a control: reconcile task",
    ];
    let trace = client.until(&["trace", "show", &task], "every step", |trace| {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let spans = trace["spans"].as_array().unwrap().iter();
        let steps: Vec<_> = spans.map(|it| text(&it["node"]) + " " + &text(&it["name"])).collect();
        expected.iter().all(|step| steps.iter().any(|found| found == step))
    });
    let pause = client.run(&["pause", "web", "--no-wait"]);
    client.run(&["task", "wait", pause.trim()]);
    eventually("a QMP command", || {
        client.run(&["trace", "show", pause.trim()]).contains("qmp: stop")
    });

    collector.set_down(false);
    let count = trace["spans"].as_array().unwrap().len();
    eventually("the export of all spans", || exported(&collector).len() >= count);
    let spans = exported(&collector);
    let ids: BTreeSet<&[u8]> = spans.iter().map(|span| span.span_id.as_slice()).collect();
    let roots: Vec<_> = spans.iter().filter(|it| !ids.contains(&it.parent_span_id[..])).collect();
    assert_eq!(roots.len(), 1, "{roots:?}");
    assert_eq!(roots[0].parent_span_id, PARENT.to_be_bytes());
    for key in ["http.request.method", "http.route", "http.response.status_code"] {
        assert!(roots[0].attributes.iter().any(|attribute| attribute.key == key), "{key}");
    }
    assert!(spans.iter().all(|span| span.start_time_unix_nano <= span.end_time_unix_nano));
}
