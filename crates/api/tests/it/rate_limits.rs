//! Rate limits throttle only the caller that exceeds them.

use reqwest::{Method, StatusCode};
use serde_json::json;

use crate::harness::{Server, VMS};

/// Sends requests until one is throttled, and returns its error message.
async fn flood(server: &Server, token: &str) -> String {
    for _ in 0..1000 {
        let reply = server.send_as(token, Method::GET, VMS, &json!({})).await;
        if reply.status == StatusCode::TOO_MANY_REQUESTS {
            assert_eq!(reply.header("retry-after"), "1");
            return reply.body["detail"].to_string();
        }
    }
    "never".to_owned()
}

#[tokio::test]
async fn tokens_users_and_addresses_are_rate_limited() {
    let server = Server::start_with(|config| config.rates.token = 1).await;
    assert!(flood(&server, &server.new_token("busy").await).await.contains("a token"));
    server.get(VMS).await.expect(StatusCode::OK);

    let server = Server::start_with(|config| config.rates.user = 1).await;
    assert!(flood(&server, &server.user("ana", &[]).await).await.contains("a user"));

    let server = Server::start_with(|config| config.rates.address = 1).await;
    assert!(flood(&server, "wrong").await.contains("an address"));
    assert!(!server.new_token("by-root").await.is_empty(), "the socket has no limit");
}

#[tokio::test]
async fn project_rate_quota_counts_only_authorized_callers() {
    let server = Server::start().await;
    let quota = json!({ "meta": { "name": "project.default" }, "spec": { "requests": 1 } });
    server.post("/v1/quotas", quota).await.expect(StatusCode::CREATED);
    assert_eq!(flood(&server, &server.user("eve", &[]).await).await, "never");
    let ana = server.user("ana", &[("viewer", json!({ "project": "default" }))]).await;
    server.send_as(&ana, Method::GET, VMS, &json!({})).await.expect(StatusCode::OK);
    assert!(flood(&server, &ana).await.contains("project"));
    let fields: Vec<_> =
        (0..20).map(|number| format!("a{number}: vms(limit: 1) {{ revision }}")).collect();
    let query = json!({ "query": format!("{{ {} }}", fields.join(" ")) });
    let reply = server.send_as(&ana, Method::POST, "/graphql", &query).await;
    assert_eq!(reply.body["errors"][0]["extensions"]["status"], 429, "each field counts");
}
