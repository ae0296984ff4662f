//! Authentication: the guard on every endpoint, sessions, tickets and revocation.

use futures::{SinkExt, StreamExt};
use reqwest::header::{HOST, ORIGIN};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{Error as WsError, Message};

use crate::harness::{ApiResponse, NETWORKS, Server, Sse, TIMEOUT, VMS};

/// Every operation of the OpenAPI document, as (method, path, open).
fn operations() -> Vec<(Method, String, bool)> {
    let document: Value = serde_json::from_str(&novacron_api::openapi()).unwrap();
    let mut all = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let Ok(method) = method.to_uppercase().parse::<Method>() else { continue };
            if !operation.is_object() {
                continue;
            }
            let path = path.replace("{project}", "default").replace("{name}", "user");
            let open = operation.get("security").is_some_and(|list| *list == json!([]));
            all.push((method, path, open));
        }
    }
    assert!(all.len() > 50, "{}", all.len());
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn every_endpoint_rejects_unauthenticated_requests() {
    let server = Server::start().await;
    let extra = ["/v1", "/v1/", "/v1/nothing", "/v1/projects/a/b/c/d", "/graphql", "/v1//vms"];
    let extra = extra.map(|path| (Method::GET, path.to_owned(), false));
    let post = (Method::POST, "/graphql".to_owned(), false);
    for (method, path, open) in operations().into_iter().chain(extra).chain([post]) {
        if open {
            continue;
        }
        let send = || server.anonymous(method.clone(), &path);
        let session = |value: &str| format!("{}={value}", novacron_api::SESSION_COOKIE);
        let requests = [
            send(),
            send().bearer_auth("wrong"),
            send().bearer_auth(""),
            send().basic_auth("root", Some("root")),
            send().header("cookie", session("wrong")),
            // An API token is not valid as a session cookie.
            send().header("cookie", session(&server.token)),
            server.anonymous(method.clone(), &format!("{path}?ticket=wrong")),
        ];
        for request in requests {
            let reply = ApiResponse::of(request.json(&json!({})).send().await.unwrap()).await;
            reply.problem(401, "");
            assert_eq!(reply.body["code"], "unauthenticated", "{method} {path}");
            assert_eq!(reply.header("www-authenticate"), "Bearer");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn public_endpoints_need_no_credential() {
    let server = Server::start().await;
    for path in ["/healthz", "/readyz", "/v1/openapi.json", "/"] {
        let reply = server.anonymous(Method::GET, path).send().await.unwrap();
        assert_eq!(reply.status(), StatusCode::OK, "{path}");
        let policy = reply.headers()["content-security-policy"].to_str().unwrap();
        assert!(policy.contains("script-src 'self'") && policy.contains("frame-ancestors 'none'"));
        assert_eq!(reply.headers()["x-content-type-options"], "nosniff");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_probes_respond_before_the_store_is_ready() {
    let mut readiness = None;
    let server = Server::start_with(|config| {
        config.readiness.set(false);
        readiness = Some(config.readiness.clone());
    })
    .await;
    let status = async |path: &str| server.get(path).await.status.as_u16();
    assert_eq!(status("/healthz").await, 200);
    assert_eq!(status("/readyz").await, 503);
    assert_eq!(status(NETWORKS).await, 503);
    readiness.unwrap().set(true);
    assert_eq!(status("/readyz").await, 200);
    assert_eq!(status(NETWORKS).await, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_hosts_and_origins_are_refused() {
    let server =
        Server::start_with(|config| config.hosts = vec!["nova.example".into(), "10.0.0.2".into()])
            .await;
    let port = server.address.port();
    let host = async |host: &str| {
        let request = server.request(Method::GET, NETWORKS).header(HOST, host);
        ApiResponse::of(request.send().await.unwrap()).await
    };
    for own in
        ["localhost", "LOCALHOST:1", "127.0.0.1:9", "[::1]:7600", "nova.example", "10.0.0.2:443"]
    {
        assert_eq!(host(own).await.status, StatusCode::OK, "{own}");
    }
    for foreign in ["evil.example", "evil.example:80", "10.0.0.1", "localhost.evil.example"] {
        host(foreign).await.problem(403, "Host");
    }
    // Public paths are checked too, to block DNS rebinding.
    let open = server.anonymous(Method::GET, "/").header(HOST, "evil.example");
    ApiResponse::of(open.send().await.unwrap()).await.problem(403, "Host");

    let origin = async |method: Method, origin: &str| {
        let body = json!({ "meta": { "name": "x" }, "spec": {} });
        let request = server.request(method, NETWORKS).header(ORIGIN, origin).json(&body);
        ApiResponse::of(request.send().await.unwrap()).await
    };
    for foreign in ["https://evil.example", "null", "http://127.0.0.1:1", "file://"] {
        origin(Method::POST, foreign).await.problem(403, "Origin");
    }
    let own = format!("http://127.0.0.1:{port}");
    assert_eq!(origin(Method::POST, &own).await.status, StatusCode::CREATED);
    assert_eq!(origin(Method::GET, "https://evil.example").await.status, StatusCode::OK);
}

#[tokio::test(flavor = "multi_thread")]
async fn sign_in_link_is_exchanged_once_for_a_session() {
    let server = Server::start().await;
    let link = server.post("/v1/sign-in-links", json!({})).await.expect(StatusCode::CREATED);
    let url = link["url"].as_str().unwrap();
    let (page, code) = url.split_once("/signin#code=").unwrap();
    assert_eq!(page, server.url(""));
    let exchange = async || {
        let request = server.anonymous(Method::POST, "/v1/session").json(&json!({ "code": code }));
        ApiResponse::of(request.send().await.unwrap()).await
    };
    let exchanged = exchange().await;
    assert_eq!(exchanged.status, StatusCode::CREATED, "{}", exchanged.body);
    let set_cookie = exchanged.header("set-cookie").to_owned();
    for part in ["HttpOnly", "SameSite=Strict", "Path=/"] {
        assert!(set_cookie.contains(part), "{set_cookie}");
    }
    exchange().await.problem(401, "");

    let cookie = set_cookie.split(';').next().unwrap().to_owned();
    let session = async |method: Method| {
        let request = server.anonymous(method, "/v1/session").header("cookie", &cookie);
        ApiResponse::of(request.send().await.unwrap()).await
    };
    assert_eq!(session(Method::GET).await.body["user"], "browser");
    // The token list reveals neither the code nor the session's secret.
    let tokens = server.get("/v1/tokens").await.body.to_string();
    assert!(!tokens.contains(code) && !tokens.contains(cookie.split('=').nth(1).unwrap()));
    let out = session(Method::DELETE).await;
    assert_eq!(out.status, StatusCode::NO_CONTENT);
    assert!(out.header("set-cookie").contains("Max-Age=0"));
    session(Method::GET).await.problem(401, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_tokens_are_rejected() {
    let server = Server::start().await;
    let soon = time_in_ms(5000);
    let created = server
        .post("/v1/tokens", json!({ "meta": { "name": "brief" }, "spec": { "expires": soon } }))
        .await
        .expect(StatusCode::CREATED);
    let secret = created["secret"].as_str().unwrap();
    let mut stream = Sse::of(
        server
            .anonymous(Method::GET, &format!("{NETWORKS}?watch=true"))
            .bearer_auth(secret)
            .send()
            .await
            .unwrap(),
    );
    stream.until("synced").await;
    while stream.next().await.is_some() {}
    let late = server.anonymous(Method::GET, NETWORKS).bearer_auth(secret).send().await.unwrap();
    ApiResponse::of(late).await.problem(401, "");
}

fn time_in_ms(ms: i64) -> String {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    novacron_model::Time(i64::try_from(now.as_millis()).unwrap() + ms).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_a_token_ends_its_streams() {
    let server = Server::start().await;
    let vm = json!({ "meta": { "name": "web" }, "spec": {} });
    server.post(VMS, vm).await.expect(StatusCode::CREATED);
    let secret = server.new_token("doomed").await;
    let open = async |path: &str| {
        server.anonymous(Method::GET, path).bearer_auth(&secret).send().await.unwrap()
    };
    let mut watch = Sse::of(open("/v1/watch").await);
    watch.until("synced").await;
    let mut log = open(&format!("{VMS}/web/logs?follow=true")).await.bytes_stream();
    assert!(log.next().await.unwrap().is_ok());
    let mut console =
        websocket(&server, &format!("{VMS}/web/serial"), Some(&secret), None).await.unwrap();
    console.send(Message::binary("hi")).await.unwrap();
    assert_eq!(console.next().await.unwrap().unwrap(), Message::binary("hi"));

    assert_eq!(server.delete("/v1/tokens/doomed").await.status, StatusCode::NO_CONTENT);
    let ended = async {
        while watch.next().await.is_some() {}
        while log.next().await.is_some() {}
        loop {
            if let Message::Close(frame) = console.next().await.unwrap().unwrap() {
                return frame;
            }
        }
    };
    let ended = tokio::time::timeout(TIMEOUT, ended).await;
    let frame = ended.expect("a stream outlived its token").expect("the close frame has a reason");
    assert_eq!((u16::from(frame.code), &*frame.reason), (4401, "the token was revoked"));
    ApiResponse::of(open(NETWORKS).await).await.problem(401, "");
}

type Ws =
    tokio_tungstenite::WebSocketStream<tokio_tungstenite::MaybeTlsStream<tokio::net::TcpStream>>;

async fn websocket(
    server: &Server,
    path: &str,
    token: Option<&str>,
    origin: Option<&str>,
) -> Result<Ws, Box<WsError>> {
    let mut request = format!("ws://{}{path}", server.address).into_client_request().unwrap();
    if let Some(token) = token {
        let line = format!("Bearer {token}").parse().unwrap();
        request.headers_mut().insert("authorization", line);
    }
    if let Some(origin) = origin {
        request.headers_mut().insert("origin", origin.parse().unwrap());
    }
    Ok(tokio_tungstenite::connect_async(request).await?.0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ticket_opens_one_console_once() {
    let server = Server::start().await;
    let vm = json!({ "meta": { "name": "web" }, "spec": {} });
    server.post(VMS, vm).await.expect(StatusCode::CREATED);
    let ticket = async || {
        let body = json!({ "stream": "serial" });
        let created = server.post(&format!("{VMS}/web/tickets"), body).await;
        created.expect(StatusCode::CREATED)["url"].as_str().unwrap().to_owned()
    };
    let refused = |result: Result<Ws, Box<WsError>>| match result {
        Err(error) => match *error {
            WsError::Http(response) => response.status().as_u16(),
            other => panic!("{other}"),
        },
        Ok(_) => panic!("it opened"),
    };
    let url = ticket().await;
    let mut console = websocket(&server, &url, None, None).await.unwrap();
    console.send(Message::binary("hello")).await.unwrap();
    assert_eq!(console.next().await.unwrap().unwrap(), Message::binary("hello"));
    assert_eq!(refused(websocket(&server, &url, None, None).await), 401);
    let other = ticket().await.replace("/serial", "/screen");
    assert_eq!(refused(websocket(&server, &other, None, None).await), 401);
    let foreign = Some("https://evil.example");
    assert_eq!(refused(websocket(&server, &ticket().await, None, foreign).await), 403);
    let plain = server.get(&format!("{VMS}/web/serial")).await;
    plain.problem(426, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn unix_socket_identifies_its_peer() {
    use std::os::unix::fs::PermissionsExt;
    let server = Server::start().await;
    let session = server.local().get("http://localhost/v1/session").send().await.unwrap();
    let user = ApiResponse::of(session).await.body["user"].as_str().unwrap().to_owned();
    assert!(user == "root" || user.starts_with("uid "), "{user}");
    let socket = &server.handle.as_ref().unwrap().socket;
    assert_eq!(std::fs::metadata(socket).unwrap().permissions().mode() & 0o777, 0o600);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_on_the_socket_replaces_the_peers_permissions() {
    let server = Server::start().await;
    let token = server.user("ana", &[("member", json!({"project": "default"}))]).await;
    let get = async |path: &str, token: &str| {
        let request = server.local().get(format!("http://localhost{path}")).bearer_auth(token);
        ApiResponse::of(request.send().await.unwrap()).await
    };
    assert_eq!(get("/v1/session", &token).await.body["user"], "token ana.test");
    get(VMS, &token).await.expect(StatusCode::OK);
    get("/v1/join-tokens", &token).await.expect(StatusCode::FORBIDDEN);
    let refusal = get(VMS, "wrong").await.expect(StatusCode::UNAUTHORIZED);
    assert!(refusal.to_string().contains("unset NOVACRON_TOKEN"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn socket_works_in_a_long_data_directory() {
    let long = tempfile::tempdir().unwrap();
    let deep = long.path().join("d".repeat(75)).join("e".repeat(75));
    std::fs::create_dir_all(&deep).unwrap();
    let store = std::sync::Arc::new(novacron_store::MemStore::new());
    let node = std::sync::Arc::new(crate::harness::FakeAgents::default());
    let config = novacron_api::ApiConfig::new(&deep, "n1", None);
    let handle = novacron_api::serve(config, store, node).await.unwrap();
    assert!(handle.socket.as_os_str().len() > 108);
    // Connect through the directory's descriptor, as the server does to bind.
    let directory = std::fs::File::open(&deep).unwrap();
    let fd = std::os::fd::AsRawFd::as_raw_fd(&directory);
    let short = format!("/proc/self/fd/{fd}/api.sock");
    let client = reqwest::Client::builder().unix_socket(short).build().unwrap();
    let reply = client.get("http://localhost/healthz").send().await.unwrap();
    assert_eq!(reply.status(), StatusCode::OK);
    handle.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn session_and_sign_in_tokens_cannot_be_created_directly() {
    let server = Server::start().await;
    for purpose in ["session", "sign_in"] {
        let spec = json!({ "purpose": purpose, "expires": "2099-01-01T00:00:00Z" });
        let created =
            server.post("/v1/tokens", json!({ "meta": { "name": "x" }, "spec": spec })).await;
        created.problem(422, "spec.purpose");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_clients_do_not_block_others() {
    use tokio::io::AsyncWriteExt;
    let server = Server::start().await;
    let mut slow = Vec::new();
    for _ in 0..50 {
        let mut stream = tokio::net::TcpStream::connect(server.address).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nHo").await.unwrap();
        slow.push(stream);
    }
    assert_eq!(server.get(NETWORKS).await.status, StatusCode::OK);
}
