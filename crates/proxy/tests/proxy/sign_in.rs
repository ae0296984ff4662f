//! Windows sign-ins, which authenticate a connection to a target.

mod server;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderValue;
use http_body_util::Full;
use hyper::client::conn::{http1, http2};
use novacron_proxy::status::Health;
use rcgen::generate_simple_self_signed;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;

use crate::client::{self, connect, read_until};
use crate::fixture::{Proxy, backend};
use crate::target_tls::acceptor;
use server::{Server, Transport};

/// One connection to the proxy.
enum Browser {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

impl Browser {
    async fn http1(proxy: &Proxy) -> Self {
        Self::Http1(client::http1(proxy.address).await)
    }

    async fn http2(proxy: &Proxy) -> Self {
        Self::Http2(client::http2(connect(proxy.address).await).await)
    }

    /// The status and the body of the response, such as `200 alice`.
    async fn get(&mut self, path: &str, headers: &[(&'static str, &str)]) -> String {
        let mut request = client::request(path);
        request.headers_mut().insert("host", HeaderValue::from_static("a.test"));
        for (name, value) in headers {
            request.headers_mut().append(*name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }

        let response = match self {
            Self::Http1(sender) => {
                sender.ready().await.unwrap();
                sender.send_request(request).await.unwrap()
            }
            Self::Http2(sender) => sender.send_request(request).await.unwrap(),
        };
        let status = response.status().as_u16();
        format!("{status} {}", client::text(response).await).trim_end().to_owned()
    }

    /// The three requests of NTLM.
    async fn sign_in(&mut self, path: &str, user: &str) {
        assert_eq!(self.get(path, &[]).await, "401");

        let challenge = self.get(path, &[("authorization", "NTLM hello")]).await;
        let answer = format!("NTLM {} {user}", challenge.strip_prefix("401 ").unwrap());
        assert_eq!(self.get(path, &[("authorization", &answer)]).await, format!("200 {user}"));
    }
}

async fn start(servers: &[Arc<Server>], change: impl FnOnce(&mut Value)) -> Proxy {
    let addresses: Vec<_> = servers.iter().map(|server| server.address).collect();
    Proxy::start("http", &addresses, change).await
}

/// A proxy with one plain target.
async fn start_one(change: impl FnOnce(&mut Value)) -> (Proxy, Arc<Server>) {
    let server = Server::start(Transport::Plain).await;
    (start(std::slice::from_ref(&server), change).await, server)
}

/// Signs in two users, and checks whom the targets take them and a visitor for.
async fn assert_users_stay_apart(proxy: &Proxy) {
    let mut alice = Browser::http1(proxy).await;
    let mut bob = Browser::http2(proxy).await;
    alice.sign_in("/", "alice").await;
    bob.sign_in("/", "bob").await;

    for path in ["/inbox", "/drafts", "/sent", "/calendar"] {
        assert_eq!(Browser::http1(proxy).await.get(path, &[]).await, "401");
        assert_eq!(alice.get(path, &[]).await, "200 alice");
        assert_eq!(bob.get(path, &[]).await, "200 bob");
    }
}

#[tokio::test]
async fn a_sign_in_holds_for_its_client_alone_with_several_targets() {
    let mut servers = Vec::new();
    for _ in 0..3 {
        servers.push(Server::start(Transport::Plain).await);
    }

    for protocol in ["http", "http2"] {
        for algorithm in ["round_robin", "least_connections", "url_hash"] {
            let proxy = start(&servers, |config| {
                config["backends"][0]["protocol"] = json!(protocol);
                config["backends"][0]["algorithm"] = json!(algorithm);
            })
            .await;
            assert_users_stay_apart(&proxy).await;
        }
    }
}

#[tokio::test]
async fn a_sign_in_works_over_tls_and_after_a_proxy_protocol_header() {
    let issued = generate_simple_self_signed(["mail.test".to_owned()]).unwrap();
    let server = Server::start(Transport::Tls(acceptor(&issued.cert, &issued.signing_key))).await;
    let tls = json!({"ca_certificate": issued.cert.pem()});
    let proxy = start(&[server], |config| config["backends"][0]["tls"] = tls).await;
    assert_users_stay_apart(&proxy).await;

    let server = Server::start(Transport::ProxyProtocol).await;
    let proxy =
        start(&[server], |config| config["backends"][0]["proxy_protocol"] = json!("v1")).await;
    assert_users_stay_apart(&proxy).await;
}

#[tokio::test]
async fn credentials_in_one_step_are_recognized_in_every_spelling() {
    let spellings: [&[&str]; 7] = [
        &["Negotiate ticket alice"],
        &["nEGOTIATE\tticket alice"],
        &["ntlm ticket alice"],
        &["Nego2 ticket alice"],
        &["Kerberos ticket alice"],
        &["Basic eDp5", "Negotiate ticket alice"],
        &["Digest realm=\"é\", Negotiate ticket alice"],
    ];

    for protocol in ["http", "http2"] {
        let (proxy, _) =
            start_one(|config| config["backends"][0]["protocol"] = json!(protocol)).await;
        for values in spellings {
            let headers: Vec<_> = values.iter().map(|value| ("authorization", *value)).collect();
            let mut alice = Browser::http1(&proxy).await;
            assert_eq!(alice.get("/", &headers).await, "200 alice", "{values:?}");

            assert_eq!(Browser::http1(&proxy).await.get("/", &[]).await, "401", "{values:?}");
            assert_eq!(alice.get("/", &[]).await, "200 alice", "{values:?}");
        }
    }
}

#[tokio::test]
async fn a_challenge_reserves_the_connection_and_other_schemes_do_not() {
    let (proxy, server) = start_one(|_| {}).await;

    // Credentials for a proxy never reach a target.
    for header in [("authorization", "Bearer ntlm"), ("proxy-authorization", "NTLM ticket alice")] {
        assert_eq!(Browser::http1(&proxy).await.get("/public", &[header]).await, "200");
    }
    assert_eq!(Browser::http1(&proxy).await.get("/", &[]).await, "401");
    assert_eq!(server.accepted.load(Relaxed), 1);

    assert_eq!(Browser::http1(&proxy).await.get("/public", &[]).await, "200");
    assert_eq!(server.accepted.load(Relaxed), 2);
}

#[tokio::test]
async fn the_connection_outlasts_a_pause_and_a_reload_and_ends_with_its_client() {
    for protocol in ["http", "http2"] {
        let (mut proxy, server) =
            start_one(|config| config["backends"][0]["protocol"] = json!(protocol)).await;
        let mut alice = Browser::http1(&proxy).await;
        alice.sign_in("/", "alice").await;

        proxy.config["backends"][0]["targets"][0]["weight"] = json!(5);
        proxy.apply().unwrap();
        // This is longer than a shared connection may be idle.
        tokio::time::sleep(Duration::from_millis(4500)).await;
        assert_eq!(alice.get("/", &[]).await, "200 alice");

        drop(alice);
        server.until_nobody_is_signed_in().await;
    }
}

#[tokio::test]
async fn a_client_has_a_sign_in_for_each_backend() {
    let mut servers = Vec::new();
    for _ in 0..4 {
        servers.push(Server::start(Transport::Plain).await);
    }
    let proxy = start(&servers[..2], |config| {
        let wiki = backend("wiki", "http", &[servers[2].address, servers[3].address]);
        config["backends"].as_array_mut().unwrap().push(wiki);
        config["routes"] = json!([{"path": "/wiki", "backend": "wiki"}]);
    })
    .await;

    let mut browser = Browser::http1(&proxy).await;
    browser.sign_in("/", "alice").await;
    browser.sign_in("/wiki", "editor").await;
    for _ in 0..2 {
        assert_eq!(browser.get("/", &[]).await, "200 alice");
        assert_eq!(browser.get("/wiki", &[]).await, "200 editor");
    }
}

#[tokio::test]
async fn a_client_signs_in_again_when_its_target_closes_fails_or_drains() {
    let servers = [Server::start(Transport::Plain).await, Server::start(Transport::Plain).await];
    let mut proxy =
        start(&servers, |config| config["backends"][0]["health"]["kind"] = json!("http")).await;
    let signed_in_at = || servers.iter().position(|server| server.has_sign_in()).unwrap();
    let mut alice = Browser::http1(&proxy).await;
    alice.sign_in("/", "alice").await;

    // The proxy repeats the request on another connection.
    let closed = signed_in_at();
    assert_eq!(alice.get("/crash", &[]).await, "401");
    servers[closed].until_nobody_is_signed_in().await;
    alice.sign_in("/", "alice").await;

    let failed = signed_in_at();
    servers[failed].is_unhealthy.store(true, Relaxed);
    servers[failed].until_nobody_is_signed_in().await;
    alice.sign_in("/", "alice").await;

    servers[failed].is_unhealthy.store(false, Relaxed);
    proxy.until("the recovery", |status| status.targets[failed].health == Health::Healthy).await;
    assert_eq!(alice.get("/", &[]).await, "200 alice");

    let drained = 1 - failed;
    proxy.set_mode(drained, "disabled");
    servers[drained].until_nobody_is_signed_in().await;
    alice.sign_in("/", "alice").await;
}

#[tokio::test]
async fn a_sign_in_continues_after_a_challenge_that_precedes_the_end_of_the_body() {
    let (proxy, server) = start_one(|_| {}).await;
    let mut stream = connect(proxy.address).await;
    let body = "x".repeat(1 << 20);
    let head = |credentials: &str| {
        format!(
            "POST / HTTP/1.1\r\nhost: a\r\nauthorization: {credentials}\r\n\
             content-length: {}\r\n\r\n",
            body.len()
        )
    };

    stream.write_all(head("NTLM hello").as_bytes()).await.unwrap();
    server.until("the challenge", |server| server.responses.load(Relaxed) == 1).await;
    stream.write_all(body.as_bytes()).await.unwrap();
    assert!(read_until(&mut stream, "\r\n\r\n").await.starts_with("HTTP/1.1 401"));
    let challenge = read_until(&mut stream, "\n").await;

    let answer = head(&format!("NTLM {} alice", challenge.trim_end()));
    stream.write_all((answer + "x").as_bytes()).await.unwrap();
    assert!(read_until(&mut stream, "\r\n\r\n").await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn the_clients_of_a_trusted_proxy_do_not_share_a_sign_in() {
    let (proxy, _) = start_one(|config| config["xff_trusted_cidrs"] = json!(["127.0.0.1"])).await;
    let alice = ("x-forwarded-for", "192.0.2.1");
    let visitor = ("x-forwarded-for", "192.0.2.2");
    let ticket = ("authorization", "Negotiate ticket alice");

    let mut front = Browser::http1(&proxy).await;
    assert_eq!(front.get("/", &[alice, ticket]).await, "200 alice");
    assert_eq!(front.get("/", &[visitor]).await, "401");
    assert_eq!(front.get("/", &[alice]).await, "200 alice");
}

#[tokio::test]
async fn a_client_connection_keeps_a_limited_number_of_target_connections() {
    let (proxy, server) =
        start_one(|config| config["xff_trusted_cidrs"] = json!(["127.0.0.1"])).await;
    let ticket = ("authorization", "Negotiate ticket alice");

    let mut front = Browser::http1(&proxy).await;
    for host in 1..=40 {
        let address = format!("192.0.2.{host}");
        assert_eq!(front.get("/", &[("x-forwarded-for", &address), ticket]).await, "200 alice");
    }
    server.until("16 connections", |server| server.sign_ins.load(Relaxed) == 16).await;
}
