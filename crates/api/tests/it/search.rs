//! The search for VMs across projects.

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::Server;

async fn found(server: &Server, token: &str, query: &str) -> Vec<String> {
    let path = format!("/v1/search?query={query}");
    let reply = server.send_as(token, Method::GET, &path, &Value::Null).await;
    let hits = reply.expect(StatusCode::OK)["items"].as_array().unwrap().clone();
    let line = |hit: &Value| {
        let parts = [&hit["vm"]["project"], &hit["vm"]["name"], &hit["field"]];
        parts.map(|part| part.as_str().unwrap()).join(" ")
    };
    hits.iter().map(line).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn vms_are_found_by_any_field_only_in_the_callers_projects() {
    let server = Server::start().await;
    let create = async |path: &str, meta: Value, spec: Value| {
        server.post(path, json!({"meta": meta, "spec": spec})).await.expect(StatusCode::CREATED);
    };
    create("/v1/projects", json!({"name": "lab"}), json!({})).await;
    let notes = json!({"notes": "Owner: accounting\nRuns the Billing DB", "nics": []});
    create("/v1/projects/lab/vms", json!({"name": "db", "labels": {"tier": "data"}}), notes).await;
    let nics = json!({"nics": [{"mac": "52:54:00:AB:CD:EF"}]});
    create("/v1/projects/default/vms", json!({"name": "db-old"}), nics).await;

    let admin = &server.token;
    assert_eq!(found(&server, admin, "DB").await, ["lab db name", "default db-old name"]);
    assert_eq!(found(&server, admin, "tier%3Ddata").await, ["lab db label"]);
    assert_eq!(found(&server, admin, "billing+accounting").await, ["lab db notes"]);
    for mac in ["52:54:00:ab:cd:ef", "52-54-00-AB", "5254.00ab.cdef"] {
        assert_eq!(found(&server, admin, mac).await, ["default db-old mac"], "{mac}");
    }
    assert!(found(&server, admin, "cd").await.is_empty(), "a word is not a part of a MAC address");

    let ana = server.user("ana", &[("viewer", json!({"project": "lab"}))]).await;
    assert_eq!(found(&server, &ana, "db").await, ["lab db name"]);
    let empty = server.send_as(&ana, Method::GET, "/v1/search?query=+", &Value::Null).await;
    assert!(empty.status.is_client_error());
}
