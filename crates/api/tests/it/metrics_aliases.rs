//! The deprecated `figures` routes and fields are aliases of the `metrics` ones.

use novacron_api::authz::requirements;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::Server;

const PATHS: [(&str, &str); 4] = [
    ("/v1/node-metrics", "/v1/figures"),
    ("/v1/projects/{project}/vm-metrics", "/v1/projects/{project}/figures"),
    ("/v1/nodes/{name}/metrics", "/v1/nodes/{name}/figures"),
    ("/v1/projects/{project}/vms/{name}/metrics", "/v1/projects/{project}/vms/{name}/figures"),
];

#[test]
fn old_names_are_deprecated_and_need_the_same_permissions() {
    let document: Value = serde_json::from_str(&novacron_api::openapi()).unwrap();
    for (current, old) in PATHS {
        assert_eq!(document["paths"][old]["get"]["deprecated"], true, "{old}");
        assert_eq!(document["paths"][current]["get"].get("deprecated"), None, "{current}");
        let need = requirements::of_route(&Method::GET, current).unwrap();
        assert_eq!(requirements::of_route(&Method::GET, old), Some(need), "{old}");
    }
    for subject in ["vm", "vms", "node", "nodes"] {
        let need = requirements::of_field(&format!("{subject}Metrics")).unwrap();
        assert_eq!(requirements::of_field(&format!("{subject}Figures")), Some(need), "{subject}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_and_new_lists_return_the_same_response() {
    let server = Server::start().await;
    for (current, old) in &PATHS[..2] {
        let current = current.replace("{project}", "default");
        let old = old.replace("{project}", "default");
        let expected = server.get(&old).await.expect(StatusCode::OK);
        assert_eq!(server.get(&current).await.expect(StatusCode::OK), expected);
    }
    let query = json!({ "query": "{ nodesMetrics { step } nodesFigures { step } }" });
    let response = server.post("/graphql", query).await.expect(StatusCode::OK);
    assert!(response["data"]["nodesMetrics"].is_object(), "{response}");
    assert_eq!(response["data"]["nodesMetrics"], response["data"]["nodesFigures"]);
}
