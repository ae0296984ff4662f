//! A voter limits what the holder of a stolen worker key and certificate can do.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http_body_util::BodyExt;
use novacron_pki::{Identity, MemberKey, member_name};
use novacron_raft::Peer;
use novacron_raft::transport::{PeerConnections, full};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};

use crate::cluster::membership::{server, token};
use crate::support::daemon::Daemon;

/// Sends a request to the voter with the worker's credentials and returns the response body.
async fn request_as_worker(worker: &Daemon, path: &str, body: String) -> String {
    let folder = worker.data().join("cluster");
    let stolen: Value =
        serde_json::from_slice(&std::fs::read(folder.join("worker.json")).unwrap()).unwrap();
    let text = |field: &str| stolen.pointer(field).unwrap().as_str().unwrap();
    let ca = CertificateDer::from_pem_slice(text("/ca").as_bytes()).unwrap();
    let key = MemberKey::load_or_create(&folder.join("member.key")).unwrap();
    let identity = Identity::new(ca, &key, STANDARD.decode(text("/certificate")).unwrap().into());
    let connections = PeerConnections::new(identity.unwrap().client().unwrap());
    let voter = Peer { number: 1, address: text("/copies/0/address").to_owned() };
    let request = hyper::Request::post(format!("https://{}{path}", member_name(1)));
    let response = connections.request(&voter, request.body(full(body)).unwrap()).await.unwrap();
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().into()).unwrap()
}

#[tokio::test]
async fn a_worker_certificate_grants_no_access_beyond_its_node() {
    let dir = tempfile::tempdir().unwrap();
    let mut voter = server(dir.path(), "a", &[]);
    voter.up();
    voter.run(&["vm", "create", "web", "--memory", "64MiB", "--password", "hunter2"]);
    let mut worker = server(dir.path(), "w", &["--join", &token(&voter, &["--role", "worker"])]);
    worker.up();
    worker.kill();
    let project = voter.json(&["project", "show", "default"])["meta"]["uid"].take();
    let vm = format!("vm/{}/web", project.as_str().unwrap());
    let since = crate::support::cluster::read(&voter, "/v1/projects").1["revision"].take();
    let put = |key: &str| json!({"since": since, "txn": {"puts": [{"key": key, "value": {}}]}});
    let event = json!({"time": "2026-01-01T00:00:00Z", "level": "error", "kind": "vm.failed", "text": "",
        "actor": "node w", "object": {"kind": "vm", "project": "default", "name": "web", "uid": project}});
    let append = |stream: &str| json!({"since": 0, "txn": {"appends": [{"stream": stream, "value": event, "keep": 10_000}]}});
    for (path, node, payload, expected) in [
        ("/worker/commit", "w", put("role/-/viewer"), "may not write"),
        ("/worker/commit", "w", put(&format!("{vm}#runtime")), "may not write"),
        ("/worker/commit", "a", put("node/-/a#report"), "another member's"),
        ("/worker/commit", "w", append("audit"), "only its own events"),
        ("/worker/commit", "w", append("events"), "only its own events"),
        ("/worker/keys", "w", Value::Null, "may not fetch the keys"),
        ("/worker/keys", "a", Value::Null, "another member's"),
        ("/worker/secret", "w", json!({"vm": vm, "secret": "hunter2"}), "has this secret"),
    ] {
        let message =
            request_as_worker(&worker, path, json!({"node": node, "what": payload}).to_string())
                .await;
        assert!(message.contains(expected), "{payload}: {message}");
    }
    assert!(
        request_as_worker(&worker, "/member/key", "k".repeat(32))
            .await
            .contains("only a replica may distribute")
    );
    let joins = voter.json(&["audit", "list", "--all", "--action", "member.join"]);
    assert_eq!(joins[0]["object"]["name"], "w");
}
