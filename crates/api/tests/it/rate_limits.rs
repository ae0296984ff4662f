//! Who asks too often waits, and nobody else does.

use reqwest::{Method, StatusCode};
use serde_json::json;

use crate::harness::{Server, VMS};

/// Asks until it is too often; gives what is said then.
async fn flood(server: &Server, token: &str) -> String {
    for _ in 0..1000 {
        let answer = server.ask(token, Method::GET, VMS, &json!({})).await;
        if answer.status == StatusCode::TOO_MANY_REQUESTS {
            assert_eq!(answer.header("retry-after"), "1");
            return answer.body["detail"].to_string();
        }
    }
    "never".to_owned()
}

#[tokio::test]
async fn a_token_a_user_and_an_address_have_their_rates() {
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
async fn a_projects_requests_are_used_up_by_its_own_people_alone() {
    let server = Server::start().await;
    let quota = json!({ "meta": { "name": "project.default" }, "spec": { "requests": 1 } });
    server.post("/v1/quotas", quota).await.expect(StatusCode::CREATED);
    assert_eq!(flood(&server, &server.user("eve", &[]).await).await, "never");
    let ana = server.user("ana", &[("viewer", json!({ "project": "default" }))]).await;
    server.ask(&ana, Method::GET, VMS, &json!({})).await.expect(StatusCode::OK);
    assert!(flood(&server, &ana).await.contains("project"));
    let fields: Vec<_> =
        (0..20).map(|number| format!("a{number}: vms(limit: 1) {{ revision }}")).collect();
    let query = json!({ "query": format!("{{ {} }}", fields.join(" ")) });
    let answer = server.ask(&ana, Method::POST, "/graphql", &query).await;
    assert_eq!(answer.body["errors"][0]["extensions"]["status"], 429, "each field counts");
}
