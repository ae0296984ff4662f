//! Guest and node access: exec, files, logs and uploads.

use reqwest::{Method, StatusCode};
use serde_json::json;

use crate::harness::{ApiResponse, Server, VMS};

async fn with_vm() -> Server {
    let server = Server::start().await;
    let draft = json!({ "meta": { "name": "web" }, "spec": {} });
    server.post(VMS, draft).await.expect(StatusCode::CREATED);
    server
}

#[tokio::test(flavor = "multi_thread")]
async fn exec_runs_a_program() {
    let server = with_vm().await;
    let path = format!("{VMS}/web/exec");
    let result = server.post(&path, json!({ "argv": ["uname", "-a"] })).await;
    let result = result.expect(StatusCode::OK);
    assert_eq!((&result["exit_code"], &result["stdout"]), (&json!(3), &json!("uname -a")));
    server.post(&path, json!({ "argv": [] })).await.problem(400, "argv");
    server.post(&path, json!({ "argv": "ls" })).await.problem(400, "argv");
    let absent = server.post(&format!("{VMS}/absent/exec"), json!({ "argv": ["a"] })).await;
    absent.problem(404, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_pushed_and_pulled_intact() {
    let server = with_vm().await;
    // Larger than the limit for JSON bodies, which does not apply to streams.
    let content: Vec<u8> = (0..3_000_000_u32).map(|n| n.to_le_bytes()[0]).collect();
    let path = format!("{VMS}/web/files?path=/etc/x");
    let pushed = server.request(Method::PUT, &path).body(content.clone()).send().await.unwrap();
    assert_eq!(pushed.status(), StatusCode::NO_CONTENT);
    let pulled = server.request(Method::GET, &path).send().await.unwrap();
    assert_eq!(pulled.bytes().await.unwrap(), content);
    server.get(&format!("{VMS}/web/files?path=/absent")).await.problem(404, "");
    let path = format!("{VMS}/web/files?path=C%3A%5Cx");
    let pulled = server.request(Method::GET, &path).send().await.unwrap();
    assert_eq!(pulled.status(), StatusCode::OK, "a Windows path");
    for bad in ["", "?path=etc", "?path=/a%00b", "?path=", "?path=C%3Ax"] {
        server.get(&format!("{VMS}/web/files{bad}")).await.problem(400, "path");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_header_carries_the_mode_of_a_file() {
    let server = with_vm().await;
    let path = format!("{VMS}/web/files?path=/etc/x");
    let push = |mode| server.request(Method::PUT, &path).header("novacron-file-mode", mode).send();
    assert_eq!(push("0750").await.unwrap().headers()["novacron-file-mode"], "750");
    assert_eq!(push("4755").await.unwrap().status(), StatusCode::BAD_REQUEST);
    let pulled = server.request(Method::GET, &path).send().await.unwrap();
    assert_eq!(pulled.headers()["novacron-file-mode"], "600");
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_return_their_tail() {
    let server = with_vm().await;
    let get = async |query: &str| {
        let path = format!("{VMS}/web/logs{query}");
        server.request(Method::GET, &path).send().await.unwrap().text().await.unwrap()
    };
    assert_eq!(get("").await, "booted\nbooted\nbooted\n");
    assert_eq!(get("?tail=7&source=qemu").await, "booted\n");
    server.get(&format!("{VMS}/web/logs?source=moon")).await.problem(400, "source");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_shows_its_daemons_log() {
    let server = Server::start().await;
    server.register("n1").await;
    let open = async |query: &str| {
        let path = format!("/v1/nodes/n1/logs{query}");
        server.request(Method::GET, &path).send().await.unwrap()
    };
    let whole = open("").await;
    assert_eq!(whole.headers()["content-type"], "text/plain; charset=utf-8");
    assert_eq!(whole.text().await.unwrap(), "n1 woke\nn1 woke\nn1 woke\n");
    assert_eq!(open("?tail=8").await.text().await.unwrap(), "n1 woke\n");
    for (query, field) in
        [("?tail=-1", "tail"), ("?follow=maybe", "follow"), ("?source=qemu", "source")]
    {
        server.get(&format!("/v1/nodes/n1/logs{query}")).await.problem(400, field);
    }
    server.get("/v1/nodes/n2/logs").await.problem(404, "");
    let bare = server.anonymous(Method::GET, "/v1/nodes/n1/logs").send().await.unwrap();
    ApiResponse::of(bare).await.problem(401, "");

    let query = json!({ "query": "{ node(name: \"n1\") { logsUrl } }" });
    let reply = server.post("/graphql", query).await.expect(StatusCode::OK);
    assert_eq!(reply["data"]["node"]["logsUrl"], "/v1/nodes/n1/logs", "{reply}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_followed_log_ends_with_the_token_that_opened_it() {
    let server = Server::start().await;
    server.register("n1").await;
    let secret = server.new_token("reader").await;
    let request = server.anonymous(Method::GET, "/v1/nodes/n1/logs?follow=true&tail=8");
    let mut log = request.bearer_auth(&secret).send().await.unwrap();
    assert_eq!(log.chunk().await.unwrap().unwrap(), "n1 woke\n");
    let revoked = server.request(Method::DELETE, "/v1/tokens/reader").send().await.unwrap();
    assert!(revoked.status().is_success(), "{}", revoked.status());
    assert_eq!(log.chunk().await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn catalogue_is_listed_and_imported_from() {
    let server = Server::start().await;
    let listed = server.get("/v1/catalogue").await.expect(StatusCode::OK);
    assert_eq!(listed["items"][0]["name"], "debian/12");
    let query = json!({ "query": "{ catalogue { items { name url sums } } }" });
    let reply = server.post("/graphql", query).await.expect(StatusCode::OK);
    let url = "https://example.org/debian.qcow2";
    assert_eq!(reply["data"]["catalogue"]["items"][0]["url"], url, "{reply}");
    let images = "/v1/projects/default/images";
    let draft = |source: &str| json!({ "meta": { "name": "debian-12" }, "spec": { "source": { "catalogue": source } } });
    server.post(images, draft("debian")).await.problem(422, "spec.source.catalogue");
    server.post(images, draft("debian/12")).await.expect(StatusCode::CREATED);
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_reaches_the_node_and_returns_the_import_task() {
    let server = Server::start().await;
    let images = "/v1/projects/default/images";
    server.create_upload_image("mine").await;
    let content = vec![42_u8; 5 << 20];
    let request = server.request(Method::PUT, &format!("{images}/mine/content"));
    let reply = ApiResponse::of(request.body(content.clone()).send().await.unwrap()).await;
    assert_eq!(reply.expect(StatusCode::ACCEPTED)["spec"]["action"], "import");
    assert_eq!(*server.agents.uploaded.lock().unwrap(), content);
    // The same upload in parts.
    server.agents.uploaded.lock().unwrap().clear();
    let path = format!("{images}/mine/content");
    let part = async |offset: usize, part: Vec<u8>| {
        let request = server.request(Method::PUT, &path).header("Upload-Offset", offset);
        let request = request.header("Upload-Length", content.len()).body(part);
        ApiResponse::of(request.send().await.unwrap()).await
    };
    let (first, rest) = content.split_at(2 << 20);
    let reply = part(0, first.to_vec()).await.expect(StatusCode::OK);
    assert_eq!(reply, json!({ "offset": 2 << 20, "complete": false }));
    assert_eq!(server.get(&path).await.expect(StatusCode::OK), reply);
    part(7, vec![1]).await.problem(409, "Upload-Offset");
    let reply = part(2 << 20, rest.to_vec()).await.expect(StatusCode::ACCEPTED);
    assert_eq!(reply["spec"]["action"], "import");
    assert_eq!(*server.agents.uploaded.lock().unwrap(), content);
    for (header, value, field) in
        [("Upload-Offset", "0", "Upload-Length"), ("Upload-Offset", "-1", "Upload-Offset")]
    {
        let request = server.request(Method::PUT, &path).header(header, value).body("x");
        ApiResponse::of(request.send().await.unwrap()).await.problem(400, field);
    }
    let absent = server.request(Method::PUT, &format!("{images}/absent/content"));
    ApiResponse::of(absent.send().await.unwrap()).await.problem(404, "");
}
