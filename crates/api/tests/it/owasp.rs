//! The OWASP API Security Top 10 (2023), tested on a cluster with two tenants.

use std::collections::BTreeSet;

use axum::response::Redirect;
use axum::routing::get;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::{ApiResponse, Server};

/// Risk number, caller, request, body, expected status and expected response fragment. Ana is an
/// admin of project `own`, and Val a viewer.
#[rustfmt::skip]
const REQUESTS: &[(u8, &str, &str, &str, u16, &str)] = &[
    // Broken object level authorization
    (1, "ana", "GET /v1/projects/other/vms/web", "", 404, "project"),
    (1, "ana", "DELETE /v1/projects/other/vms/web", "", 404, "project"),
    (1, "ana", "DELETE /v1/tokens/val.test", "", 404, "token"),
    (1, "ana", "POST /graphql", r#"{"query": "{ usage(project: \"other\") { since } }"}"#, 200, "not_found"),
    // Broken authentication
    (2, "", "GET /v1/projects", "", 401, "sign in"),
    (2, "eyJhbGciOiJub25lIn0.eyJzaWQiOiJhbmEudGVzdCJ9.", "GET /v1/projects", "", 401, "sign in"),
    (2, "", "POST /v1/session/refresh", r#"{"refresh": "ana.0.AAAA"}"#, 401, "sign in"),
    // Broken object property level authorization
    (3, "ana", "PATCH /v1/projects/own/vms/web", r#"{"meta": {"owner": "val"}}"#, 422, "meta.owner"),
    (3, "ana", "PATCH /v1/projects/own/vms/web", r#"{"status": {"state": "running"}}"#, 400, "status"),
    (3, "ana", "PATCH /v1/tokens/ana.test", r#"{"spec": {"user": null}}"#, 422, "spec.user"),
    (3, "val", "GET /v1/projects/own/vms/web", "", 200, r#""password":{"set":true}"#),
    // Unrestricted resource consumption; rates have tests of their own
    (4, "ana", "GET /v1/projects/own/vms?limit=1000000", "", 400, "limit"),
    (4, "ana", "POST /graphql", r#"[{"query": "{ __typename }"}]"#, 400, "batched"),
    // Broken function level authorization
    (5, "val", "POST /v1/projects/own/vms/web/start", "", 403, "vm:start"),
    (5, "ana", "POST /v1/grants", r#"{"meta": {}, "spec": {"role": "admin", "user": {"name": "ana"}}}"#, 403, "grant:create"),
    (5, "ana", "POST /v1/cluster/key/rotate", "", 403, "system:rotate-key"),
    // Unrestricted access to sensitive business flows
    (6, "ana", "POST /v1/projects/own/vms", r#"{"meta": {"name": "more"}, "spec": {}}"#, 409, "no more than"),
    (6, "ana", "DELETE /v1/quotas/project.own", "", 403, "quota:delete"),
    // Server side request forgery
    (7, "ana", "POST /v1/projects/own/images", r#"{"meta": {"name": "i"}, "spec": {"source": {"url": "http://127.0.0.1/"}}}"#, 403, "image:fetch"),
    (7, "ana", "POST /v1/providers", "{}", 403, "provider:create"),
    // Security misconfiguration; the headers of every response are also checked
    (8, "", "GET /metrics", "", 401, "sign in"),
    (8, "", "TRACE /", "", 405, "method"),
    (8, "", "GET /..%2Fdata.key", "", 404, "nothing"),
    // Improper inventory management
    (9, "ana", "GET /v0/projects", "", 404, "nothing"),
    (9, "ana", "GET /v1/debug", "", 404, "nothing"),
    // Unsafe consumption of APIs
    (10, "", "POST /v1/session/attempts", r#"{"provider": "moved"}"#, 503, "returned 307"),
    (10, "", "POST /v1/session/attempts", r#"{"provider": "endless"}"#, 503, "bytes"),
    (10, "", "POST /v1/session/attempts", r#"{"provider": "script"}"#, 503, "not an https URL"),
    (10, "", "POST /v1/session/attempts", r#"{"provider": "impostor"}"#, 503, "its issuer is"),
];

async fn create(server: &Server, kind: &str, name: &str, spec: Value) {
    let draft = json!({ "meta": { "name": name }, "spec": spec });
    server.post(&format!("/v1/{kind}"), draft).await.expect(StatusCode::CREATED);
}

async fn hostile_providers(server: &Server) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let site = format!("http://{}", listener.local_addr().unwrap());
    let script = json!({ "issuer": format!("{site}/script"), "authorization_endpoint": "javascript:alert(1)",
        "token_endpoint": site, "jwks_uri": site });
    let routes = axum::Router::new()
        .route("/moved/{*rest}", get(Redirect::temporary("/script")))
        .route("/endless/{*rest}", get(" ".repeat(3 << 20)))
        .fallback(get(script.to_string()));
    tokio::spawn(axum::serve(listener, routes).into_future());
    for name in ["moved", "endless", "script", "impostor"] {
        let spec = json!({ "issuer": format!("{site}/{name}"), "client": { "id": "c" } });
        create(server, "providers", name, spec).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_of_the_ten_risks_is_mitigated() {
    let server = Server::start().await;
    hostile_providers(&server).await;
    for project in ["own", "other"] {
        create(&server, "projects", project, json!({})).await;
        let vm =
            json!({ "cloud_init": { "password": "hunter2", "user_data": "#!/bin/sh hunter2" } });
        create(&server, &format!("projects/{project}/vms"), "web", vm).await;
    }
    create(&server, "quotas", "project.own", json!({ "hard": { "vms": 1 } })).await;
    let ana = server.user("ana", &[("admin", json!({ "project": "own" }))]).await;
    let val = server.user("val", &[("viewer", json!({ "project": "own" }))]).await;
    for (risk, caller, request, body, status, fragment) in REQUESTS {
        let token = match *caller {
            "ana" => &ana,
            "val" => &val,
            other => other,
        };
        let (method, path) = request.split_once(' ').unwrap();
        let builder = server.anonymous(method.parse::<Method>().unwrap(), path).bearer_auth(token);
        let builder = builder.header("content-type", "application/json").body(*body);
        let reply = ApiResponse::of(builder.send().await.unwrap()).await;
        let text = reply.body.to_string();
        let as_expected =
            reply.status == *status && text.contains(fragment) && !text.contains("hunter2");
        assert!(as_expected, "API{risk}: {request}: {text}");
        assert!(reply.header("content-security-policy").starts_with("default-src 'none'"));
        assert_eq!(reply.header("x-content-type-options"), "nosniff");
        assert_eq!(reply.header("access-control-allow-origin"), "");
    }
    assert_eq!(REQUESTS.iter().map(|it| it.0).collect::<BTreeSet<_>>(), (1..=10).collect());
}
