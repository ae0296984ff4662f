//! Commands that change some items of a list, which a merge patch replaces as a whole.

use serde_json::{Value, json};

use crate::program::run;
use crate::server::{RecordedRequest, Reply, Server, meta};

/// The patch that the command sends for an object named `lan` with this spec.
async fn sent_patch(spec: Value, line: &str) -> RecordedRequest {
    let server = Server::start(move |_| {
        let object = json!({"meta": meta("lan"), "spec": spec});
        Reply::Json(200, vec![("etag", "\"7\"".to_owned())], object)
    });

    let result = run(&server, line).await;
    assert_eq!(result.code, 0, "{result:?}");
    server.shared.only("PATCH")
}

#[tokio::test]
async fn other_security_rules_keep_their_unknown_fields() {
    let ssh = json!({"protocol": "tcp", "port": 22, "future": 1});
    let spec = json!({"rules": [ssh, {"protocol": "tcp", "port": 80}]});

    let allowed = sent_patch(spec.clone(), "security-group allow lan tcp:80,443").await.json();
    assert_eq!(allowed["spec"]["rules"][0], ssh);
    assert_eq!(allowed["spec"]["rules"][2]["port"], 443);

    let revoked = sent_patch(spec, "security-group revoke lan tcp:80").await.json();
    assert_eq!(revoked, json!({"spec": {"rules": [ssh]}}));
}

#[tokio::test]
async fn other_uplink_overrides_keep_their_unknown_fields() {
    let kept = json!({"node": "a", "nics": ["eno1"], "future": 1});
    let spec = json!({"overrides": [kept, {"node": "b"}, {"node": "c"}]});

    let line = "uplink set lan --node-nics b=eno2 --no-node-nics c --no-wait";
    let expected = json!({"spec": {"overrides": [kept, {"node": "b", "nics": ["eno2"]}]}});
    assert_eq!(sent_patch(spec, line).await.json(), expected);
}

#[tokio::test]
async fn a_change_of_uplink_overrides_is_conditional() {
    let request = sent_patch(json!({}), "uplink set lan --node-nics b=eno2 --no-wait").await;
    assert_eq!(request.headers["if-match"], "\"7\"");
}
