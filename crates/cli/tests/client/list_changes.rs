//! Commands that change some items of a list, which a merge patch replaces as a whole.

use std::sync::atomic::{AtomicBool, Ordering};

use http::Method;
use serde_json::{Value, json};

use crate::program::run;
use crate::server::{RecordedRequest, Reply, Server, meta, ok, problem};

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

/// A server whose object changes its spec from `before` to `after` right after the first read.
fn server_with_concurrent_change(before: Value, after: Value) -> Server {
    let was_read = AtomicBool::new(false);
    Server::start(move |request| {
        if request.method == Method::PATCH {
            let is_stale = request.headers.get("if-match").is_some_and(|etag| etag != "\"8\"");
            return if is_stale {
                problem(412, "precondition_failed", "changed")
            } else {
                ok(json!({}))
            };
        }

        let (revision, spec) =
            if was_read.swap(true, Ordering::SeqCst) { (8, &after) } else { (7, &before) };
        let mut object = json!({"meta": meta("web"), "spec": spec});
        object["meta"]["revision"] = json!(revision);
        ok(object)
    })
}

#[tokio::test]
async fn a_concurrent_change_of_a_list_is_kept() {
    for (line, before, after, expected) in [
        (
            "set web --add-nic b",
            json!({}),
            json!({"nics": [{"network": "a"}]}),
            json!({"nics": [{"network": "a"}, {"network": "b"}]}),
        ),
        (
            "set web --eject",
            json!({}),
            json!({"cdroms": [{"name": "dvd", "image": "a"}]}),
            json!({"cdroms": [{"name": "dvd"}]}),
        ),
        (
            "set web --env B=2",
            json!({}),
            json!({"container": {"env": ["A=1"]}}),
            json!({"container": {"env": ["A=1", "B=2"]}}),
        ),
        (
            "backup policy set web --vm b",
            json!({"repository": "vault", "vms": []}),
            json!({"repository": "vault", "vms": ["a"]}),
            json!({"vms": ["a", "b"]}),
        ),
    ] {
        let server = server_with_concurrent_change(before, after);
        let result = run(&server, line).await;
        assert_eq!(result.code, 0, "{line}: {result:?}");
        let patch = server.shared.seen.lock().unwrap().last().unwrap().json();
        assert_eq!(patch["spec"], expected, "{line}");
    }
}

#[tokio::test]
async fn a_retry_does_not_remove_another_nic() {
    let before = json!({"nics": [{"network": "a"}, {"network": "b"}]});
    let server = server_with_concurrent_change(before, json!({"nics": [{"network": "b"}]}));
    assert_eq!(run(&server, "set web --remove-nic 0").await.code, 4);
    assert_eq!(server.shared.only("PATCH").headers["if-match"], "\"7\"");
}
