//! The audit log, and history paging, export and verification.

use novacron_model::monitoring::chain::{ChainEntry, Verifier};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::{ApiResponse, NETWORKS, Server, eventually};

const AUDIT: &str = "/v1/history/audit";

async fn audit(server: &Server, query: &str) -> Vec<Value> {
    let page = server.get(&format!("{AUDIT}{query}")).await.expect(StatusCode::OK);
    page["items"].as_array().unwrap().clone()
}

#[tokio::test]
async fn audit_entry_records_actor_and_changes() {
    let server = Server::start().await;
    let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
    let created = server
        .request(Method::POST, NETWORKS)
        .header("traceparent", format!("00-{trace}-00f067aa0ba902b7-01"))
        .json(&json!({ "meta": { "name": "lan", "labels": { "tier": "a" } }, "spec": {} }));
    let created = ApiResponse::of(created.send().await.unwrap()).await;
    assert_eq!((created.status, created.header("novacron-trace")), (StatusCode::CREATED, trace));
    let lan = format!("{NETWORKS}/lan");
    let labels = json!({ "meta": { "labels": { "tier": "b" } } });
    let changed = server.patch(&lan, labels.clone()).await;
    assert_eq!(changed.header("novacron-trace").len(), 32);
    changed.expect(StatusCode::OK);
    // A patch that changes nothing is not audited.
    server.patch(&lan, labels).await.expect(StatusCode::OK);
    server.patch(&lan, json!({ "spec": { "nonsense": 1 } })).await.problem(422, "spec.nonsense");
    server.delete(&lan).await.expect(StatusCode::NO_CONTENT);

    let recorded = audit(&server, "?object=network/lan").await;
    let actions: Vec<_> = recorded.iter().map(|entry| entry["action"].as_str().unwrap()).collect();
    assert_eq!(actions, ["network.delete", "network.update", "network.create"]);
    let tier = |before: Value, after: Value| json!({ "field": "meta.labels.tier", "before": before, "after": after });
    assert_eq!(recorded[1]["changes"], json!([tier("a".into(), "b".into())]));
    assert_eq!((&recorded[2]["trace"], &recorded[2]["node"]), (&trace.into(), &"n1".into()));
    assert!(recorded[2]["actor"].as_str().unwrap().starts_with("token t"), "{}", recorded[2]);
    assert_eq!(recorded[2]["address"], "127.0.0.1");
    let removed = recorded[0]["changes"].as_array().unwrap();
    assert!(removed.iter().any(|change| change["before"] == "b" && change.get("after").is_none()));
}

#[tokio::test]
async fn secrets_are_not_in_the_audit() {
    let server = Server::start().await;
    let user_data = json!({ "password": "open sesame", "ssh_keys": ["ssh-ed25519 AAAA a"] });
    let vm = json!({ "meta": { "name": "web" }, "spec": { "cloud_init": user_data } });
    server.post(crate::harness::VMS, vm).await.expect(StatusCode::CREATED);
    let recorded = audit(&server, "?action=vm.create").await;
    let text = recorded[0].to_string();
    assert!(text.contains("{\"set\":true}"), "{text}");
    assert!(!text.contains("sesame") && !text.contains("sealed"), "{text}");
    assert!(recorded[0]["task"].is_string());
}

#[tokio::test]
async fn history_is_paged_and_filtered() {
    let server = Server::start().await;
    for name in ["a", "b", "c", "d", "e"] {
        server.network(name, json!({})).await;
    }
    let (mut names, mut token) = (Vec::new(), String::new());
    loop {
        let path = format!("{AUDIT}?action=network.create&limit=2{token}");
        let page = server.get(&path).await.expect(StatusCode::OK);
        let items = page["items"].as_array().unwrap();
        names.extend(items.iter().map(|entry| entry["object"]["name"].clone()));
        let Some(next) = page["next_page_token"].as_str() else { break };
        token = format!("&page_token={next}");
    }
    assert_eq!(names, ["e", "d", "c", "b", "a"]);
    assert_eq!(audit(&server, "?actor=nobody").await.len(), 0);
    assert_eq!(audit(&server, "?since=2999-01-01T00:00:00Z").await.len(), 0);
    let events = "/v1/projects/default/history/events?object=network/a";
    let events = server.get(events).await.expect(StatusCode::OK);
    assert_eq!(events["items"][0]["kind"], "network.created");
    server.get(&format!("{AUDIT}?since=soon")).await.problem(400, "since");
    server.get(&format!("{AUDIT}?page_token=x")).await.problem(422, "page_token");
    server.get("/v1/projects/none/history/audit").await.problem(404, "");
}

#[tokio::test]
async fn audit_log_is_exported_and_verified() {
    let server = Server::start().await;
    for name in ["a", "b", "c"] {
        server.network(name, json!({})).await;
    }
    let verification = server.get(&format!("{AUDIT}/verification")).await.expect(StatusCode::OK);
    assert_eq!(verification["faults"], json!([]));
    let export = server.request(Method::GET, &format!("{AUDIT}/export")).send().await.unwrap();
    assert_eq!(export.headers()["content-type"], "application/x-ndjson");
    let mut verifier = Verifier::default();
    for line in export.text().await.unwrap().lines() {
        verifier.check_entry(&serde_json::from_str::<ChainEntry>(line).unwrap());
    }
    assert_eq!(json!(verifier.end()), verification);

    let sequence = verification["head"]["sequence"].as_u64().unwrap();
    let head = format!("{sequence}:{}", verification["head"]["hash"].as_str().unwrap());
    server.network("d", json!({})).await;
    let path = format!("{AUDIT}/verification?head=");
    let again = server.get(&format!("{path}{head}")).await.expect(StatusCode::OK);
    assert_eq!(again["faults"], json!([]));
    let other = format!("{sequence}:{}", "0".repeat(64));
    let replaced = server.get(&format!("{path}{other}")).await.expect(StatusCode::OK);
    assert_eq!(replaced["faults"][0]["flaw"], "replaced");
    server.get(&format!("{path}x")).await.problem(400, "head");
}

#[tokio::test]
async fn invalid_tokens_are_audited_in_aggregate() {
    let server = Server::start().await;
    for _ in 0..5 {
        let request = server.anonymous(Method::GET, "/v1/system").bearer_auth("novacron_guess");
        assert_eq!(request.send().await.unwrap().status(), StatusCode::UNAUTHORIZED);
    }
    let recorded = eventually(async || {
        let recorded = audit(&server, "?level=warning").await;
        let count: u64 = recorded.iter().map(|entry| entry["count"].as_u64().unwrap_or(1)).sum();
        (count == 5).then_some(recorded)
    })
    .await;
    // Denials within one second share an entry.
    assert!(
        recorded.len() < 5 && recorded.iter().all(|entry| entry["result"] == "denied"),
        "{recorded:?}"
    );
}

#[tokio::test]
async fn graphql_returns_and_verifies_the_audit_log() {
    let server = Server::start().await;
    server.network("lan", json!({})).await;
    let query = "{ auditHistory(object: \"network/lan\") { items { action result object { name } } } \
        auditVerification { entries faults { flaw } } }";
    let recorded = server.post("/graphql", json!({ "query": query })).await.expect(StatusCode::OK);
    let data = &recorded["data"];
    let entry =
        json!({ "action": "network.create", "result": "done", "object": { "name": "lan" } });
    assert_eq!(data["auditHistory"]["items"], json!([entry]), "{recorded}");
    assert_eq!(data["auditVerification"]["faults"], json!([]));
}

#[tokio::test]
async fn guest_exec_is_audited() {
    let server = Server::start().await;
    let vm = json!({ "meta": { "name": "web" }, "spec": {} });
    server.post(crate::harness::VMS, vm).await.expect(StatusCode::CREATED);
    let exec = format!("{}/web/exec", crate::harness::VMS);
    server.post(&exec, json!({ "argv": ["true"] })).await.expect(StatusCode::OK);
    let recorded = eventually(async || audit(&server, "?action=vm.exec").await.pop()).await;
    assert_eq!(recorded["object"]["name"], "web");
}

#[tokio::test]
async fn file_pull_is_audited() {
    let server = Server::start().await;
    let vm = json!({ "meta": { "name": "web" }, "spec": {} });
    server.post(crate::harness::VMS, vm).await.expect(StatusCode::CREATED);
    server.get(&format!("{}/web/files?path=/etc/shadow", crate::harness::VMS)).await;
    let recorded = eventually(async || audit(&server, "?action=vm.pull").await.pop()).await;
    assert_eq!(recorded["object"]["name"], "web");
}

#[tokio::test]
async fn project_audit_log_includes_its_grants() {
    let server = Server::start().await;
    server.user("ana", &[("viewer", json!({ "project": "default" }))]).await;
    let recorded = server.get("/v1/projects/default/history/audit").await.expect(StatusCode::OK);
    assert_eq!(recorded["items"][0]["action"], "grant.create");
}

#[tokio::test]
async fn websocket_denial_is_audited_and_truncated() {
    use futures::SinkExt;
    use tokio_tungstenite::tungstenite::ClientRequestBuilder;

    let server = Server::start().await;
    let request =
        ClientRequestBuilder::new(format!("ws://{}/graphql", server.address).parse().unwrap())
            .with_header("authorization", format!("Bearer {}", server.user("eve", &[]).await))
            .with_sub_protocol("graphql-transport-ws");
    let (mut socket, _) = tokio_tungstenite::connect_async(request).await.unwrap();
    let query = format!("{{ vms(project: \"{}\") {{ revision }} }}", "ü".repeat(9000));
    let subscribe = json!({ "type": "subscribe", "id": "1", "payload": { "query": query } });
    for message in [json!({ "type": "connection_init" }), subscribe] {
        socket.send(message.to_string().into()).await.unwrap();
    }
    let recorded = eventually(async || audit(&server, "?level=warning").await.pop()).await;
    assert!(recorded["action"].as_str().unwrap().len() <= 200);
}
