//! Every error status that a test receives is one that OpenAPI lists for the operation.

use std::sync::LazyLock;

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::{Server, VMS};

static DOCUMENT: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(&novacron_api::openapi()).unwrap());

/// Panics if OpenAPI has an operation for this request that does not list its error status.
pub fn assert_status(method: &Method, path: &str, status: StatusCode) {
    if status.is_success() {
        return;
    }
    let method = method.as_str().to_lowercase();
    let paths = DOCUMENT["paths"].as_object().unwrap();
    let most_specific = paths
        .iter()
        .filter(|(template, item)| matches(template, path) && item[&method].is_object())
        .min_by_key(|(template, _)| template.matches('{').count());
    if let Some((template, item)) = most_specific {
        let is_listed = item[&method]["responses"][status.as_str()].is_object();
        assert!(is_listed, "OpenAPI does not list {status} for {method} {template}");
    }
}

fn matches(template: &str, path: &str) -> bool {
    let expected: Vec<&str> = template.split('/').collect();
    let actual: Vec<&str> = path.split('/').collect();
    expected.len() == actual.len()
        && expected.iter().zip(actual).all(|(want, got)| want.starts_with('{') || *want == got)
}

#[test]
#[should_panic(expected = "does not list 426 Upgrade Required for get /v1/projects/{project}/vms")]
fn an_unlisted_status_fails_the_test() {
    assert_status(&Method::GET, VMS, StatusCode::UPGRADE_REQUIRED);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_the_driver_lacks_is_refused_with_a_listed_status() {
    let server = Server::start().await;
    let spec = json!({ "driver": "vsphere", "pinned": true });
    let created = server.post(VMS, json!({ "meta": { "name": "web" }, "spec": spec })).await;
    assert_eq!(created.status, StatusCode::NOT_IMPLEMENTED, "{}", created.body);
}
