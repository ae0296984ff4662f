//! Usage reports.

use novacron_model::tenancy::usage::{HOUR, KEEP, STREAM};
use novacron_model::{Seconds, Time};
use novacron_store::{Store, Txn};
use reqwest::{Method, StatusCode};
use serde_json::json;

use crate::harness::Server;

#[tokio::test]
async fn usage_is_summed_by_project_uid() {
    let server = Server::start().await;
    let own = server.get("/v1/projects/default").await.body["meta"]["uid"].take();
    let (mut txn, start) = (Txn::new(), "2026-01-01T00:00:00Z".parse::<Time>().unwrap());
    let used = json!({ "vcpu_hours": 1, "memory_gib_hours": 2, "storage_gib_hours": 0.5 });
    for time in (0..1000).map(|hour| start.plus(Seconds(hour * HOUR.0))) {
        // The second is a former project of the same name.
        for uid in [&own, &json!(uuid::Uuid::nil())] {
            let entry = json!({ "time": time, "project": "default", "uid": uid, "used": used });
            txn.append_entry(STREAM, KEEP, &entry).unwrap();
        }
    }
    server.store.commit(txn).await.unwrap();
    let path = "/v1/projects/default/usage?since=2026-01-01T00:30:00Z&until=2026-02-02T00:30:00Z&format=csv";
    let csv = server.request(Method::GET, path).send().await.unwrap().text().await.unwrap();
    assert_eq!(
        csv.lines().collect::<Vec<_>>(),
        [
            "start,organization,project,vcpu_hours,memory_gib_hours,storage_gib_hours",
            "2026-01-01T00:00:00Z,default,default,744.0000,1488.0000,372.0000",
            "2026-02-01T00:00:00Z,default,default,24.0000,48.0000,12.0000",
        ]
    );
    let query = r#"{ usage(until: "2026-02-01T00:00:00Z", by: day) { rows { start } total { vcpuHours } } }"#;
    let all = server.post("/graphql", json!({ "query": query })).await.expect(StatusCode::OK);
    assert_eq!(all["data"]["usage"]["total"]["vcpuHours"], 1488.0, "{all}");
    assert_eq!(all["data"]["usage"]["rows"].as_array().unwrap().len(), 31);
    server.get("/v1/usage?since=2999-01-01T00:00:00Z").await.problem(422, "since");
    server.get("/v1/usage?by=week").await.problem(400, "by");
}
