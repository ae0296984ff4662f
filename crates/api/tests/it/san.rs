//! The discovery of LUNs, with a fake initiator.

use std::net::SocketAddr;

use futures::future::BoxFuture;
use novacron_model::Bytes;
use novacron_model::storage::pool::{DiscoveredLun, SanDiscovery};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::{Server, eventually};

const DISCOVER: &str = "/v1/san/discover";
const PASSWORD: &str = "open-sesame-42";

fn fake_initiator(
    portals: Vec<SocketAddr>,
    chap: Option<[String; 2]>,
) -> BoxFuture<'static, SanDiscovery> {
    Box::pin(async move {
        assert_eq!(chap.unwrap(), ["novacron", PASSWORD]);
        let lun = DiscoveredLun {
            wwid: "naa.6001".to_owned(),
            size_bytes: Bytes::gib(8),
            portals: portals.iter().map(ToString::to_string).collect(),
            target: "iqn.2026-01.com.example:vms".to_owned(),
            lun: 3,
        };
        SanDiscovery { luns: vec![lun], warnings: Vec::new() }
    })
}

fn rest_body() -> Value {
    json!({"portals": ["127.0.0.2"], "chap_user": "novacron", "chap_password": PASSWORD})
}

fn graphql_body() -> Value {
    let query = format!(
        r#"mutation {{ discoverLuns(input: {{
            portals: ["127.0.0.2"], chapUser: "novacron", chapPassword: "{PASSWORD}"
        }}) {{ luns {{ lun sizeBytes }} }} }}"#
    );
    json!({"query": query})
}

#[tokio::test(flavor = "multi_thread")]
async fn luns_are_discovered_over_rest_and_graphql_and_the_audit_has_no_password() {
    let server = Server::start_with(|config| config.discover_luns = Some(fake_initiator)).await;

    let found = server.post(DISCOVER, rest_body()).await.expect(StatusCode::OK);
    assert_eq!(found["luns"][0]["portals"], json!(["127.0.0.2:3260"]));
    server.post(DISCOVER, json!({"portals": ["array"]})).await.problem(422, "portals");

    let reply = server.post("/graphql", graphql_body()).await.expect(StatusCode::OK);
    let expected = json!([{"lun": 3, "sizeBytes": Bytes::gib(8)}]);
    assert_eq!(reply["data"]["discoverLuns"]["luns"], expected, "{reply}");

    let audit = eventually(async || {
        let page = server.get("/v1/history/audit?action=pool.discover").await.body;
        page["items"][1].is_object().then_some(page)
    })
    .await;
    assert!(!audit.to_string().contains(PASSWORD), "{audit}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_project_administrator_cannot_discover_luns() {
    let server = Server::start_with(|config| config.discover_luns = Some(fake_initiator)).await;
    let token = server.user("ann", &[("admin", json!({"project": "default"}))]).await;

    let refused = server.send_as(&token, Method::POST, DISCOVER, &rest_body()).await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN);

    let reply = server.send_as(&token, Method::POST, "/graphql", &graphql_body()).await.body;
    assert_eq!(reply["errors"][0]["extensions"]["code"], "denied", "{reply}");
}
