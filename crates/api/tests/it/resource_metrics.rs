//! VM metrics: REST, GraphQL and Prometheus agree, and the number of series is bounded.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_model::monitoring::metrics::{Counters, DiskCounters, MetricSample, Reading};
use novacron_model::monitoring::query::{
    MetricsQuery, Point, Projects, Query, QueryResult, ResultType, Series,
};
use novacron_model::{Bytes, MilliCpu, Result, Time};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::{Server, VMS};

const NOON: Time = Time(1_800_000_000_000);

fn sample(time: Time) -> MetricSample {
    MetricSample {
        time,
        cpu: Some(MilliCpu(1250)),
        memory: Some(Bytes::mib(300)),
        disk_written: Some(Bytes(4096)),
        ..MetricSample::default()
    }
}

fn reading() -> Reading {
    let disk = DiskCounters { read: 1, written: 9_007_199_254_740_993, reads: 3, writes: 4 };
    let cpu = Some(Duration::from_millis(12_500));
    Reading {
        now: Some(sample(NOON)),
        totals: Counters { cpu, memory: Some(Bytes::mib(300)), disk: Some(disk), network: None },
    }
}

/// A store in which a VM named web has always used 900 thousandths of a CPU.
struct Steady;

#[async_trait]
impl MetricsQuery for Steady {
    async fn query(&self, query: Query) -> Result<QueryResult> {
        assert_eq!(query.projects, Projects::Only(vec!["default".to_owned()]));
        let times = (query.start.0..=query.end.0).step_by(15_000);
        let points = times.map(|time| Point { time: Time(time), value: 900.0 }).collect();
        let labels = [("vm", "web"), ("field", "cpu_seconds_total")];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        Ok(QueryResult { series: vec![Series { labels, points }], ..QueryResult::default() })
    }

    async fn series(&self, _: Vec<String>, _: Time, _: Time, _: Projects) -> Result<QueryResult> {
        Ok(QueryResult::default())
    }

    fn validate(&self, _: &str) -> Result<ResultType> {
        Ok(ResultType::Vector)
    }
}

async fn server(vms: &[&str], limit: usize) -> Server {
    let server = Server::start_with(|config| {
        config.metrics_vms = limit;
        config.metrics = Arc::new(Steady);
    })
    .await;
    for name in vms {
        let spec = json!({ "cpus": 2, "memory": 1 << 30 });
        let draft = json!({ "meta": { "name": name }, "spec": spec });
        server.post(VMS, draft).await.expect(StatusCode::CREATED);
        server.agents.readings.lock().unwrap().insert((*name).to_owned(), reading());
    }
    server
}

async fn metrics(server: &Server) -> String {
    server.request(Method::GET, "/metrics").send().await.unwrap().text().await.unwrap()
}

/// The series of one metric, with their values.
fn series<'a>(text: &'a str, name: &str) -> Vec<(&'a str, &'a str)> {
    let wanted = format!("{name}{{");
    let lines = text.lines().filter(|line| line.starts_with(&wanted));
    lines.map(|line| line.split_once("} ").unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn vm_metrics_start_with_the_vm_or_at_a_given_time() {
    let server = server(&["web"], 10).await;
    let vm = server.get(&format!("{VMS}/web")).await.expect(StatusCode::OK);
    let created: Time = serde_json::from_value(vm["meta"]["created"].clone()).unwrap();
    let all = server.get(&format!("{VMS}/web/figures")).await.expect(StatusCode::OK);
    assert_eq!((&all["step"], &all["cpus"]), (&json!(15), &json!(2)));
    assert_eq!((&all["memory_max"], &all["now"]["cpu"]), (&json!(1 << 30), &json!(1250)));
    // Earlier samples belong to a deleted VM of the same name, and unknown values are absent.
    let first = json!({ "time": Time(created.0 / 15_000 * 15_000), "cpu": 900 });
    assert_eq!(all["points"][0], first);
    let path = format!("{VMS}/web/figures?since=");
    let later = Time(created.0 + 3_600_000);
    let none = server.get(&format!("{path}{later}")).await.expect(StatusCode::OK);
    assert_eq!(none["points"], json!([]));
    server.get(&format!("{path}yesterday")).await.problem(400, "since");
    server.get(&format!("{VMS}/none/figures")).await.problem(404, "");
    server.get("/v1/nodes/none/figures").await.problem(404, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_response_has_the_metrics_of_many_vms() {
    let server = server(&["db", "web"], 10).await;
    server.agents.readings.lock().unwrap().remove("db");
    let path = "/v1/projects/default/figures";
    let all = server.get(path).await.expect(StatusCode::OK);
    let stopped = json!({ "name": "db", "cpus": 2, "memory_max": 1 << 30, "trend": [] });
    assert_eq!(all["items"][0], stopped);
    assert_eq!(all["items"][1]["now"]["cpu"], 1250);
    let trend = all["items"][1]["trend"].as_array().unwrap();
    assert_eq!((trend.len(), &trend[0], &trend[59]), (60, &Value::Null, &json!(900)));
    let named = server.get(&format!("{path}?names=web,gone")).await.expect(StatusCode::OK);
    assert_eq!(named["items"].as_array().unwrap().len(), 1);
    let many = vec!["web"; 201].join(",");
    server.get(&format!("{path}?names={many}")).await.problem(400, "names");
    assert_eq!(server.get("/v1/figures").await.expect(StatusCode::OK)["items"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn graphql_and_metrics_agree_with_rest() {
    let server = server(&["web"], 10).await;
    let rest = server.get("/v1/projects/default/figures").await.expect(StatusCode::OK);
    let query = r#"{ vmsFigures(names: ["web"]) {
        step items { name cpus memoryMax trend now { time cpu memory diskWritten networkSent } }
    } }"#;
    let graph = server.post("/graphql", json!({ "query": query })).await.expect(StatusCode::OK);
    let (item, graph) = (&rest["items"][0], &graph["data"]["vmsFigures"]["items"][0]);
    assert_eq!((&graph["trend"][59], &graph["cpus"]), (&item["trend"][59], &item["cpus"]));
    assert_eq!(graph["now"]["memory"], item["now"]["memory"]);
    assert_eq!(graph["now"]["networkSent"], Value::Null);
    let text = metrics(&server).await;
    let labels = "{project=\"default\",vm=\"web\"";
    let only = |name: &str| match series(&text, name)[..] {
        [(series, value)] if series.ends_with(labels) => value.parse::<f64>().unwrap(),
        ref other => panic!("{name}: {other:?}"),
    };
    assert_eq!(Some(only("novacron_vm_memory_bytes")), item["now"]["memory"].as_f64());
    assert_eq!(Some(only("novacron_vm_cpus")), item["cpus"].as_f64());
    assert!((only("novacron_vm_cpu_seconds_total") - 12.5).abs() < 1e-9);
    assert!((only("novacron_vm_disk_writes_total") - 4.0).abs() < 1e-9);
    assert!(series(&text, "novacron_vm_network_sent_bytes_total").is_empty(), "not known");
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_are_bounded_and_count_omitted_vms() {
    let server = server(&["a", "b", "c", "d"], 2).await;
    let text = metrics(&server).await;
    let shown: Vec<&str> =
        series(&text, "novacron_vm_cpus").iter().map(|(series, _)| *series).collect();
    let label = |vm: &str| format!("novacron_vm_cpus{{project=\"default\",vm=\"{vm}\"");
    assert_eq!(shown, [label("a"), label("b")]);
    assert!(text.contains("\nnovacron_vms_left_out 2\n"), "{text}");
    // A stopped VM leaves no series behind.
    server.agents.readings.lock().unwrap().remove("a");
    let text = metrics(&server).await;
    assert_eq!(series(&text, "novacron_vm_cpus").len(), 2);
    assert!(!text.contains("vm=\"a\"") && text.contains("\nnovacron_vms_left_out 1\n"), "{text}");
}
