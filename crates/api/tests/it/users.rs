//! Users, and the lifetime of their tokens.

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::{ApiResponse, NETWORKS, Server, Sse};

const USERS: &str = "/v1/users";

async fn user(server: &Server, name: &str) -> Value {
    let body = json!({ "meta": { "name": name }, "spec": { "kind": "service" } });
    server.post(USERS, body).await.expect(StatusCode::CREATED)
}

#[tokio::test(flavor = "multi_thread")]
async fn token_is_invalid_once_its_user_is_disabled_or_deleted() {
    let server = Server::start().await;
    let created = user(&server, "ci").await;
    let draft = json!({ "meta": { "name": "deploy" }, "spec": { "user": { "name": "ci" } } });
    let token = server.post("/v1/tokens", draft.clone()).await.expect(StatusCode::CREATED);
    assert_eq!(token["spec"]["user"], json!({ "name": "ci", "uid": created["meta"]["uid"] }));
    let secret = token["secret"].as_str().unwrap();
    server.grant("viewer", "ci", &json!({ "project": "default" })).await;
    let open = async |path: &str| {
        server.anonymous(Method::GET, path).bearer_auth(secret).send().await.unwrap()
    };
    assert_eq!(ApiResponse::of(open("/v1/session").await).await.body["user"], "token deploy");

    let mut watch = Sse::of(open("/v1/watch").await);
    watch.until("synced").await;
    let disable = async |disabled: bool| {
        let patch = json!({ "spec": { "disabled": disabled } });
        server.patch(&format!("{USERS}/ci"), patch).await.expect(StatusCode::OK);
    };
    disable(true).await;
    while watch.next().await.is_some() {}
    ApiResponse::of(open(NETWORKS).await).await.problem(401, "");
    disable(false).await;
    assert_eq!(open(NETWORKS).await.status(), StatusCode::OK);

    let path = format!("{USERS}/ci");
    let preview = server.delete(&format!("{path}?dry_run=true")).await.expect(StatusCode::OK);
    assert_eq!(preview["goes"][0]["name"], "deploy");
    assert_eq!(server.delete(&path).await.status, StatusCode::NO_CONTENT);
    assert_eq!(server.get("/v1/tokens/deploy").await.status, StatusCode::NOT_FOUND);
    user(&server, "ci").await;
    ApiResponse::of(open(NETWORKS).await).await.problem(401, "");

    let nobody = json!({ "meta": { "name": "x" }, "spec": { "user": { "name": "nobody" } } });
    server.post("/v1/tokens", nobody).await.problem(422, "spec.user");
    let gone = json!({ "name": "ci", "uid": created["meta"]["uid"] });
    let gone = json!({ "meta": { "name": "x" }, "spec": { "user": gone } });
    server.post("/v1/tokens", gone).await.problem(422, "spec.user");
}

#[tokio::test(flavor = "multi_thread")]
async fn new_token_belongs_to_its_creator() {
    let server = Server::start().await;
    user(&server, "ci").await;
    let draft = |name: &str| json!({ "meta": { "name": name }, "spec": {} });
    let first = json!({ "meta": { "name": "first" }, "spec": { "user": { "name": "ci" } } });
    let first = server.post("/v1/tokens", first).await.expect(StatusCode::CREATED);
    let secret = first["secret"].as_str().unwrap();
    let request = server.anonymous(Method::POST, "/v1/tokens").bearer_auth(secret);
    let second = ApiResponse::of(request.json(&draft("second")).send().await.unwrap()).await;
    assert_eq!(second.expect(StatusCode::CREATED)["spec"]["user"]["name"], "ci");
    // A caller without a user creates tokens without one.
    let plain = server.post("/v1/tokens", draft("third")).await.expect(StatusCode::CREATED);
    assert_eq!(plain["spec"].get("user"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_user_fields_are_named() {
    let server = Server::start().await;
    let create = async |spec: Value| {
        server.post(USERS, json!({ "meta": { "name": "ana" }, "spec": spec })).await
    };
    create(json!({ "email": "nowhere" })).await.problem(422, "spec.email");
    create(json!({ "full_name": "a\nb" })).await.problem(422, "spec.full_name");
    create(json!({})).await.expect(StatusCode::CREATED);
    let patch = json!({ "spec": { "kind": "service" } });
    server.patch(&format!("{USERS}/ana"), patch).await.problem(422, "spec.kind");
}
