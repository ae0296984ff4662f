//! Anomalies, forecasts and recommendations, on scripted metrics.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_analytics::anomalies::Watcher;
use novacron_model::monitoring::query::{
    MetricsQuery, Point, Projects, Query, QueryResult, ResultType, Series,
};
use novacron_model::{Result, Time};
use novacron_store::Store;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::Server;

const MINUTE: i64 = 60_000;
/// A time after the creation of the fixture's objects, at a whole minute.
const FAULT: i64 = 4_000_000_020_000;
const MIB: f64 = 1_048_576.0;

/// Metrics whose values a function gives, by the query's expression, the VM and the time.
struct Scripted(fn(&str, &str, i64) -> Option<f64>);

fn noise_at(time: i64) -> f64 {
    1.0 + f64::from(i32::try_from(time / MINUTE * 7919 % 13).unwrap()) / 100.0
}

/// VM db of project shop waits for its disk for 20 minutes from `FAULT`, while VM batch-7 of project
/// jobs writes to the same pool. VM busy always writes more.
fn noisy_neighbour(expression: &str, vm: &str, time: i64) -> Option<f64> {
    let is_faulty = (FAULT..FAULT + 20 * MINUTE).contains(&time);
    let noise = noise_at(time);
    match vm {
        "db" if expression.contains("vm_disk_read_seconds") => {
            Some(if is_faulty { 0.04 } else { 0.002 * noise })
        }
        _ if !expression.contains("volume_written_bytes") => None,
        "batch-7" => Some(if is_faulty { 400.0 * MIB } else { MIB * noise }),
        "busy" => Some(900.0 * MIB * noise),
        _ => Some(MIB),
    }
}

/// From `FAULT`, VM busy writes a constant amount more. VM batch-7 starts with less, but keeps
/// growing, as does the latency of db.
fn growing_neighbour(expression: &str, vm: &str, time: i64) -> Option<f64> {
    let minutes = f64::from(i32::try_from((time - FAULT) / MINUTE).unwrap());
    let (normal, rise) = match vm {
        "db" if expression.contains("vm_disk_read_seconds") => (0.002, 0.01 + 0.002 * minutes),
        _ if !expression.contains("volume_written_bytes") => return None,
        "batch-7" => (MIB, 20.0 * MIB * minutes),
        "busy" => (MIB, 100.0 * MIB),
        _ => (MIB, 0.0),
    };
    Some(normal * noise_at(time) + if time >= FAULT { rise } else { 0.0 })
}

#[async_trait]
impl MetricsQuery for Scripted {
    async fn query(&self, query: Query) -> Result<QueryResult> {
        let step = query.step.map_or(1, |step| usize::try_from(step.as_millis()).unwrap());
        let mut result = QueryResult::default();
        for (project, vm) in [("shop", "db"), ("jobs", "batch-7"), ("jobs", "busy")] {
            let point = |time| {
                Some(Point { time: Time(time), value: self.0(&query.expression, vm, time)? })
            };
            let points: Vec<Point> =
                (query.start.0..=query.end.0).step_by(step).filter_map(point).collect();
            let is_visible = match &query.projects {
                Projects::All => true,
                Projects::Only(names) => names.iter().any(|name| name == project),
            };
            if is_visible && !points.is_empty() {
                let labels = [("project", project), ("vm", vm), ("pool", "default")];
                let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
                result.series.push(Series { labels, points });
            }
        }
        Ok(result)
    }

    async fn series(&self, _: Vec<String>, _: Time, _: Time, _: Projects) -> Result<QueryResult> {
        Ok(QueryResult::default())
    }

    fn validate(&self, _: &str) -> Result<ResultType> {
        Ok(ResultType::Vector)
    }
}

/// A server with the three VMs, and the tokens of a member of shop and of jobs.
async fn fixture() -> (Server, String, String) {
    let server =
        Server::start_with(|config| config.metrics = Arc::new(Scripted(noisy_neighbour))).await;
    for (path, name) in [
        ("/v1/projects", "shop"),
        ("/v1/projects", "jobs"),
        ("/v1/projects/shop/vms", "db"),
        ("/v1/projects/jobs/vms", "batch-7"),
        ("/v1/projects/jobs/vms", "busy"),
    ] {
        let draft = json!({ "meta": { "name": name }, "spec": {} });
        server.post(path, draft).await.expect(StatusCode::CREATED);
    }
    let shop = server.user("ana", &[("member", json!({ "project": "shop" }))]).await;
    let jobs = server.user("bob", &[("member", json!({ "project": "jobs" }))]).await;
    (server, shop, jobs)
}

/// Runs a new watcher, as a new leader does, at each of these minutes after the fault.
async fn watch(server: &Server, minutes: std::ops::Range<i64>) {
    watch_metrics(server, Scripted(noisy_neighbour), minutes).await;
}

async fn watch_metrics(server: &Server, metrics: Scripted, minutes: std::ops::Range<i64>) {
    let mut watcher = Watcher::new(Arc::new(metrics), Duration::from_secs(15));
    for minute in minutes {
        let now = Time(FAULT + minute * MINUTE + 20_000);
        let txn = watcher.advance(&server.store.snapshot(), now).await.unwrap();
        if !txn.is_empty() {
            server.store.commit(txn).await.unwrap();
        }
    }
}

async fn anomalies(server: &Server, token: &str) -> Vec<Value> {
    let response = server.send_as(token, Method::GET, "/v1/anomalies", &json!({})).await;
    response.expect(StatusCode::OK)["items"].as_array().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_anomaly_names_the_neighbour_only_to_those_who_may_see_it() {
    let (server, shop, jobs) = fixture().await;
    watch(&server, -5..5).await;
    let all = anomalies(&server, &server.token).await;
    assert_eq!(all.len(), 1, "{all:?}");
    let named = "disk latency of db rose when batch-7 (project jobs) began writing 400 MiB/s to the \
                 same pool (40.0 ms; expected 1.1 ms to 3.1 ms)";
    assert_eq!((&all[0]["summary"], &all[0]["alerts"]), (&json!(named), &json!(true)));

    let own = anomalies(&server, &shop).await;
    let text = own[0].to_string();
    assert!(text.contains("outside this project") && !text.contains("batch-7"), "{text}");
    assert!(!text.contains("jobs") && !text.contains("MiB"), "{text}");
    assert!(anomalies(&server, &jobs).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_continues_an_anomaly_and_ends_it() {
    let (server, ..) = fixture().await;
    watch(&server, 0..5).await;
    watch(&server, 8..10).await;
    let open = anomalies(&server, &server.token).await;
    assert!(open.len() == 1 && open[0]["ended"].is_null(), "{open:?}");
    watch(&server, 18..40).await;
    let ended = anomalies(&server, &server.token).await;
    assert_eq!(ended.len(), 1, "{ended:?}");
    assert_eq!(ended[0]["ended"], json!(Time(FAULT + 20 * MINUTE)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cause_that_grows_slowly_replaces_the_one_that_was_named_first() {
    let (server, ..) = fixture().await;
    let first_cause = async || {
        let oldest = anomalies(&server, &server.token).await.pop().unwrap();
        let name = oldest["causes"][0]["object"]["name"].as_str().unwrap().to_owned();
        assert!(oldest["summary"].as_str().unwrap().contains(&name), "{oldest}");
        name
    };

    watch_metrics(&server, Scripted(growing_neighbour), 0..5).await;
    assert_eq!(first_cause().await, "busy");

    watch_metrics(&server, Scripted(growing_neighbour), 5..25).await;
    assert_eq!(first_cause().await, "batch-7");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forecast_reads_only_the_series_of_its_caller() {
    let (server, shop, jobs) = fixture().await;
    let status = async |token: &str, body: Value| {
        server.send_as(token, Method::POST, "/v1/forecasts", &body).await.status.as_u16()
    };
    let db = json!({ "project": "shop", "vm": "db", "metric": "disk_latency", "horizon": "10m" });
    assert_eq!([status(&shop, db.clone()).await, status(&jobs, db).await], [200, 404]);
    let query = json!({ "query": "vm_disk_read_seconds", "horizon": "10m" });
    assert_eq!([status(&shop, query.clone()).await, status(&jobs, query).await], [200, 422]);
    assert_eq!(status(&shop, json!({ "node": "n1" })).await, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forecast_from_the_past_ignores_later_samples() {
    let server = Server::start().await;
    let forecast = async |later: f64| {
        let values: Vec<f64> =
            (0..250).map(|i| if i < 200 { f64::from(i % 10) } else { later }).collect();
        let body = json!({
            "series": { "values": values, "step": 60 },
            "season": "10m", "horizon": "5m", "at": Time(199 * MINUTE),
        });
        server.post("/v1/forecasts", body).await.expect(StatusCode::OK)
    };
    let (low, high) = (forecast(1.0).await, forecast(1000.0).await);
    assert_eq!((&low["seasons"], &low["points"][3]["value"]), (&json!([600]), &json!(3.0)));
    assert_eq!(low["points"][3]["value"], high["points"][3]["value"]);
    assert_eq!(high["points"][3]["actual"], json!(1000.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_supplied_series_gets_one_score_per_value() {
    let server = Server::start().await;
    let mut values = vec![json!(5); 400];
    (values[10], values[300]) = (Value::Null, json!(50));
    let body = json!({ "series": { "values": values, "step": "5m" } });
    let result = server.post("/v1/anomalies/detect", body).await.expect(StatusCode::OK);
    assert_eq!(result["scores"].as_array().unwrap().len(), 400);
    let first = &result["anomalies"][0];
    assert_eq!(first["index"], 300, "{result}");
    // The range of a constant series allows only for rounding.
    assert!((5.0..5.0001).contains(&first["upper"].as_f64().unwrap()), "{first}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_series_with_the_newest_value_first_is_scored_in_time_order() {
    let server = Server::start().await;
    let mut values = vec![5; 400];
    values[20] = 50;
    let times: Vec<u32> = (0..400).rev().map(|step| step * 300).collect();
    let body = json!({ "series": { "values": values, "times": times } });
    let result = server.post("/v1/anomalies/detect", body).await.expect(StatusCode::OK);
    assert_eq!(result["anomalies"][0]["index"], 20, "{result}");
    assert!(result["scores"][20].as_f64().unwrap() >= 0.5);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unusable_series_is_rejected_at_its_field() {
    let server = Server::start().await;
    for (series, field) in [
        (json!({ "values": [], "step": 1 }), "series.values"),
        (json!({ "values": [null, 1e300], "step": 1 }), "series.values"),
        (json!({ "values": [1] }), "series"),
        (json!({ "values": [1, 2], "times": [0] }), "series.times"),
        (json!({ "values": [1, 2], "step": i64::MAX }), "series.times"),
    ] {
        for path in ["/v1/forecasts", "/v1/anomalies/detect"] {
            server.post(path, json!({ "series": series })).await.problem(422, field);
        }
    }
}
