//! HTTP listeners: protocols, routes, headers and retries.

use std::sync::atomic::Ordering::Relaxed;

use http_body_util::{BodyExt, Full};
use serde_json::json;
use tokio::io::AsyncWriteExt;

use crate::client::{self, connect, get, raw, read_to_end, read_until, request, served_by, text};
use crate::fixture::{Proxy, backend, certificate};
use crate::target::{BIG_BYTES, Target, closed_port};

#[tokio::test]
async fn requests_alternate_between_targets_over_reused_connections() {
    let (a, b) = (Target::start("a").await, Target::start("b").await);
    let mut proxy = Proxy::start("http", &[a.address, b.address], |_| {}).await;
    let (mut sender, mut names) = (client::http1(proxy.address).await, String::new());
    for _ in 0..6 {
        sender.ready().await.unwrap();
        names += &text(sender.send_request(request("/x?secret")).await.unwrap()).await[..1];
    }
    assert_eq!(names, "ababab");
    assert_eq!([a.connections.load(Relaxed), b.connections.load(Relaxed)], [1, 1]);
    let status = proxy.until("the log", |status| status.log.len() == 6).await;
    let entry = &status.log[5];
    assert_eq!(
        (&*entry.host, &*entry.path, entry.status, &*entry.target),
        ("a.test", "/x", 200, "t1")
    );
    assert_eq!(status.counters.responses, [0, 6, 0, 0, 0]);
}

#[tokio::test]
async fn large_bodies_arrive_intact_in_both_directions() {
    let target = Target::start("a").await;
    let proxy = Proxy::start("http", &[target.address], |_| {}).await;
    let body = (0..1_000_000).map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
    let upload = || request("/").map(|_| Full::from(body.clone()));
    let (mut old, mut new) =
        (client::http1(proxy.address).await, client::http2(connect(proxy.address).await).await);
    assert!(text(old.send_request(upload()).await.unwrap()).await.ends_with(&body));
    assert!(text(new.send_request(upload()).await.unwrap()).await.ends_with(&body));
    assert_eq!(text(new.send_request(request("/big")).await.unwrap()).await.len(), BIG_BYTES);
}

#[tokio::test]
async fn a_long_pipeline_is_served_completely() {
    let target = Target::start("a").await;
    let proxy = Proxy::start("http", &[target.address], |_| {}).await;
    let requests = "GET / HTTP/1.1\r\nhost: a\r\n\r\n".repeat(500) + "GET / HTTP/1.0\r\n\r\n";
    assert_eq!(raw(proxy.address, &requests).await.matches(" 200 OK").count(), 501);
}

#[tokio::test]
async fn forwarded_headers_cannot_be_forged_or_removed() {
    let target = Target::start("a").await;
    let proxy = Proxy::start("http", &[target.address], |_| {}).await;
    let forged = "x-forwarded-for: 192.0.2.1\r\nx_forwarded_for: 192.0.2.1\r\n\
                  x-real-ip: 192.0.2.1\r\nforwarded: for=192.0.2.1\r\n\
                  connection: x-forwarded-for, host, hop\r\nhop: 192.0.2.1\r\nupgrade: h2c\r\n";
    let response = get(proxy.address, "/", forged).await;
    assert!(!response.contains("192.0.2.1") && !response.contains("h2c"), "{response}");
    for header in ["x-forwarded-for: 127.0.0.1\n", "x-forwarded-proto: http\n", "host: a.test\n"] {
        assert!(response.contains(header), "{response}");
    }
}

#[tokio::test]
async fn routes_match_host_path_and_header_in_order() {
    let (web, api) = (Target::start("web").await, Target::start("api").await);
    let proxy = Proxy::start("http", &[web.address], |config| {
        config["backends"].as_array_mut().unwrap().push(backend("api", "http", &[api.address]));
        config["routes"] = json!([
            {"host": "old.test", "redirect": {"location": "{path}", "status": 301}},
            {"host": "*.api.test", "backend": "api"},
            {"path": "/api", "backend": "api"},
            {"headers": {"X-Canary": "1"}, "backend": "api"},
        ]);
    })
    .await;
    for (path, headers, expected) in [
        ("/api/v1", "", "api"),
        ("/apiary", "", "web"),
        ("/", "host: EU.api.test.:8080\r\n", "api"),
        ("/", "host: api.test\r\n", "web"),
        ("/", "x-canary: 1\r\n", "api"),
        ("/", "x-canary: 2\r\n", "web"),
        ("http://eu.api.test/", "host: a.test\r\n", "api"),
    ] {
        assert_eq!(
            served_by(&get(proxy.address, path, headers).await),
            expected,
            "{path} {headers}"
        );
    }
    let moved = get(proxy.address, "//other.test/a?b", "host: old.test\r\n").await;
    assert!(moved.starts_with("HTTP/1.1 301") && moved.contains("location: /other.test/a?b\r\n"));
}

#[tokio::test]
async fn a_sticky_client_stays_on_its_target_until_that_drains() {
    let (a, b) = (Target::start("a").await, Target::start("b").await);
    let sticky =
        |config: &mut serde_json::Value| config["backends"][0]["sticky_cookie"] = json!("lb");
    let mut proxy = Proxy::start("http", &[a.address, b.address], sticky).await;
    let first = get(proxy.address, "/cookies", "").await;
    assert_eq!(first.matches("set-cookie: ").count(), 3, "{first}");
    let cookie = format!("cookie: x=y; lb={}\r\n", &first.split_once("lb=").unwrap().1[..16]);
    for _ in 0..3 {
        let next = get(proxy.address, "/", &cookie).await;
        assert_eq!((served_by(&next), next.contains("set-cookie")), ("a", false));
    }
    proxy.set_mode(0, "disabled");
    let moved = get(proxy.address, "/", &cookie).await;
    assert_eq!((served_by(&moved), moved.contains("set-cookie")), ("b", true));
}

#[tokio::test]
async fn only_requests_that_are_safe_to_repeat_are_retried() {
    let (broken, good) = (Target::start("a").await, Target::start("b").await);
    broken.is_broken.store(true, Relaxed);
    let post = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\nconnection: close\r\n\r\nhi";
    let proxy = Proxy::start("http", &[broken.address, good.address], |_| {}).await;
    assert!(raw(proxy.address, post).await.starts_with("HTTP/1.1 502"));
    assert_eq!((broken.requests.load(Relaxed), good.requests.load(Relaxed)), (1, 0));
    assert_eq!(client::spread(proxy.address, 4).await, "bbbb");
    let (_socket, refusing) = closed_port();
    let proxy = Proxy::start("http", &[refusing, good.address], |_| {}).await;
    assert!(raw(proxy.address, post).await.ends_with("\nhi"));
}

#[tokio::test]
async fn a_target_that_does_not_respond_gives_504() {
    let target = Target::start("a").await;
    let short =
        |config: &mut serde_json::Value| config["backends"][0]["response_timeout"] = json!(1);
    let proxy = Proxy::start("http", &[target.address], short).await;
    assert!(get(proxy.address, "/hold", "").await.starts_with("HTTP/1.1 504"));
    assert_eq!(target.requests.load(Relaxed), 1);
}

#[tokio::test]
async fn a_websocket_carries_early_bytes_and_counts_as_active() {
    let target = Target::start("a").await;
    let mut proxy = Proxy::start("http", &[target.address], |_| {}).await;
    let mut stream = connect(proxy.address).await;
    let upgrade = "GET /socket HTTP/1.1\r\nhost: a\r\nconnection: keep-alive, Upgrade\r\n\
                   upgrade: WebSocket\r\n\r\nearly";
    stream.write_all(upgrade.as_bytes()).await.unwrap();
    assert!(read_until(&mut stream, "hello early").await.starts_with("HTTP/1.1 101"));
    assert_eq!(proxy.status().targets[0].active, 1);
    stream.write_all(b"late").await.unwrap();
    stream.shutdown().await.unwrap();
    assert_eq!(read_to_end(&mut stream).await, "late");
    proxy.until("its end", |status| status.targets[0].active == 0).await;
}

#[tokio::test]
async fn any_upgrade_reaches_the_target_unless_it_leads_to_http() {
    let target = Target::start("a").await;
    let proxy = Proxy::start("http", &[target.address], |_| {}).await;
    for (protocol, body) in [("tailscale-control-protocol", ""), ("tcp", "{}"), ("SPDY/3.1", "")] {
        let mut stream = connect(proxy.address).await;
        let request = format!(
            "POST /socket HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: {protocol}\r\n\
             content-length: {}\r\n\r\n{body}early",
            body.len()
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let response = read_until(&mut stream, "hello early").await;
        assert!(response.starts_with("HTTP/1.1 101") && response.contains(protocol), "{response}");
    }
    for protocols in ["h2c", "H2C", "websocket, h2c", "websocket h2c", "HTTP/2.0", "TLS/1.2"] {
        let response = get(proxy.address, "/socket", &format!("upgrade: {protocols}\r\n")).await;
        assert!(
            response.starts_with("HTTP/1.1 200") && !response.contains("upgrade"),
            "{response}"
        );
    }
}

#[tokio::test]
async fn a_health_check_sends_its_host() {
    let target = Target::start("a").await;
    let mut proxy = Proxy::start("http", &[target.address], |config| {
        config["backends"][0]["health"]["kind"] = json!("http");
        config["backends"][0]["health"]["path"] = json!("/vhost");
    })
    .await;
    assert_eq!(
        proxy.status().targets[0].reason.as_deref(),
        Some("health check failed: status 400")
    );
    proxy.config["backends"][0]["health"]["host"] = json!("shop.test");
    proxy.apply().unwrap();
    proxy.until("a passed check", |status| status.targets[0].reason.is_none()).await;
}

#[tokio::test]
async fn grpc_keeps_its_trailers_over_tls() {
    let (target, certificate) = (Target::start("a").await, certificate("a.test"));
    let proxy = Proxy::start("https", &[target.address], |config| {
        config["certificates"] = json!([certificate]);
        config["backends"][0]["protocol"] = json!("http2");
        config["backends"][0]["health"]["kind"] = json!("http");
    })
    .await;
    let stream = client::tls(proxy.address, "a.test", certificate["chain"].as_str().unwrap()).await;
    let call = http::Request::post("https://a.test/Echo/Say").header("te", "trailers");
    let call = call.header("content-type", "application/grpc").body(Full::from("message")).unwrap();
    let response = client::http2(stream.unwrap()).await.send_request(call).await.unwrap();
    let body = response.into_body().collect().await.unwrap();
    assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
    let text = String::from_utf8(body.to_bytes().to_vec()).unwrap();
    assert!(text.contains("POST http://a.test/Echo/Say HTTP/2") && text.contains("proto: https"));
}

#[tokio::test]
async fn http2_cookies_are_joined_for_an_http1_target() {
    let target = Target::start("a").await;
    let proxy = Proxy::start("http", &[target.address], |_| {}).await;
    let request =
        http::Request::get("http://a.test/x").header("cookie", "a=1").header("cookie", "b=2");
    let mut sender = client::http2(connect(proxy.address).await).await;
    let text =
        text(sender.send_request(request.body(Full::default()).unwrap()).await.unwrap()).await;
    assert!(text.contains("GET /x HTTP/1.1") && text.contains("cookie: a=1; b=2\n"), "{text}");
}

#[tokio::test]
async fn unusual_but_valid_requests_are_served() {
    let target = Target::start("a").await;
    let proxy = Proxy::start("http", &[target.address], |_| {}).await;
    assert!(raw(proxy.address, "GET / HTTP/1.0\r\n\r\n").await.starts_with("HTTP/1.0 200"));
    let pipelined = "HEAD /big HTTP/1.1\r\nhost: a\r\n\r\nGET /%2F/../a//b HTTP/1.1\r\nhost: a\r\n\
                     transfer-encoding: chunked\r\nconnection: close\r\n\r\n2\r\nhi\r\n0\r\n\r\n";
    let both = raw(proxy.address, pipelined).await;
    assert!(both.contains(&format!("content-length: {BIG_BYTES}\r\n")), "{both}");
    assert!(both.contains("GET /%2F/../a//b HTTP") && both.ends_with("\nhi"), "{both}");
    let mut stream = connect(proxy.address).await;
    let head = "PUT / HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 2\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    read_until(&mut stream, "100 Continue\r\n\r\n").await;
    stream.write_all(b"ok").await.unwrap();
    assert!(read_until(&mut stream, "\nok").await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_client_that_half_closes_after_its_request_gets_the_response() {
    let target = Target::start("a").await;
    let mut proxy = Proxy::start("http", &[target.address], |_| {}).await;
    let mut stream = connect(proxy.address).await;
    stream.write_all(b"GET /hold HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    stream.shutdown().await.unwrap();
    proxy.until("the request", |status| status.targets[0].total == 1).await;
    target.release.add_permits(1);
    assert!(read_to_end(&mut stream).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_connection_works_again_after_it_has_released_its_buffers() {
    let target = Target::start("a").await;
    let proxy = Proxy::start("http", &[target.address], |_| {}).await;
    let mut stream = connect(proxy.address).await;
    for part in
        ["GET /1 HTTP/1.1\r\nhost: a\r\n\r\n", "GET /2 HTTP/1.1\r\nhost: a\r\n\r\nGET /3 HT"]
    {
        stream.write_all(part.as_bytes()).await.unwrap();
        read_until(&mut stream, "\n\n").await;
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    }
    stream.write_all(b"TP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await.unwrap();
    assert!(read_to_end(&mut stream).await.contains("GET /3 HTTP/1.1"));
}

/// A target that reads a request's head, sends `response` and closes the connection.
async fn abrupt_target(response: &'static str) -> std::net::SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            read_until(&mut stream, "\r\n\r\n").await;
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    address
}

#[tokio::test]
async fn a_response_that_precedes_the_end_of_an_upload_reaches_the_client() {
    let target = abrupt_target("HTTP/1.1 413 Too Large\r\ncontent-length: 2\r\n\r\nno").await;
    let proxy = Proxy::start("http", &[target], |_| {}).await;
    let head = format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {BIG_BYTES}\r\n\r\n");
    let upload = head + &"x".repeat(BIG_BYTES);
    for _ in 0..20 {
        let response = raw(proxy.address, &upload).await;
        assert!(response.starts_with("HTTP/1.1 413") && response.ends_with("no"), "{response}");
    }
}

#[tokio::test]
async fn a_connection_that_the_target_has_closed_is_not_reused() {
    let target = abrupt_target("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
    let proxy = Proxy::start("http", &[target], |_| {}).await;
    for _ in 0..20 {
        let response = raw(proxy.address, "POST / HTTP/1.0\r\n\r\n").await;
        assert!(response.starts_with("HTTP/1.0 200"), "{response}");
    }
}

#[tokio::test]
async fn a_truncated_response_does_not_look_complete() {
    let target =
        abrupt_target("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\nx\r\n").await;
    let proxy = Proxy::start("http", &[target], |_| {}).await;
    let old = client::http1(proxy.address).await.send_request(request("/")).await;
    let new = client::http2(connect(proxy.address).await).await.send_request(request("/")).await;
    for response in [old, new].into_iter().flatten() {
        assert!(response.into_body().collect().await.is_err());
    }
    assert!(!get(proxy.address, "/", "").await.ends_with("0\r\n\r\n"));
}

#[tokio::test]
async fn an_event_stream_is_not_buffered_and_ends_when_its_client_has_left() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let short = |config: &mut serde_json::Value| config["protection"]["header_timeout"] = json!(1);
    let proxy = Proxy::start("http", &[listener.local_addr().unwrap()], short).await;
    let mut client = connect(proxy.address).await;
    client.write_all(b"GET /events HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let mut target = listener.accept().await.unwrap().0;
    read_until(&mut target, "\r\n\r\n").await;
    target.write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n").await.unwrap();
    for pause in [0, 1500] {
        tokio::time::sleep(std::time::Duration::from_millis(pause)).await;
        target.write_all(b"5\r\nevent\r\n").await.unwrap();
        read_until(&mut client, "event\r\n").await;
    }
    drop(client);
    assert_eq!(read_to_end(&mut target).await, "");
}

#[tokio::test]
async fn a_304_with_a_length_does_not_stall_the_connection() {
    let target = abrupt_target("HTTP/1.1 304 Not Modified\r\ncontent-length: 9\r\n\r\n").await;
    let proxy = Proxy::start("http", &[target], |_| {}).await;
    let both = raw(proxy.address, "GET / HTTP/1.1\r\nhost: a\r\n\r\nGET / HTTP/1.0\r\n\r\n").await;
    assert_eq!(both.matches(" 304 ").count(), 2, "{both}");
}

#[tokio::test]
async fn bytes_after_a_response_never_reach_the_next_client() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = Proxy::start("http", &[listener.local_addr().unwrap()], |_| {}).await;
    let response = |body| format!("HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n{body}");
    let mut open = Vec::new();
    for _ in 0..2 {
        let respond = async {
            let mut target = listener.accept().await.unwrap().0;
            read_until(&mut target, "\r\n\r\n").await;
            target.write_all((response("mine") + &response("more")).as_bytes()).await.unwrap();
            open.push(target);
        };
        let request = async { assert!(get(proxy.address, "/", "").await.ends_with("\nmine")) };
        tokio::join!(request, respond);
    }
}

#[tokio::test]
async fn a_response_head_that_is_invalid_or_too_large_gives_502() {
    let huge = format!("HTTP/1.1 200 OK\r\nlong: {}\r\n\r\n", "x".repeat(200 << 10));
    for response in ["SSH-2.0\r\n", "HTTP/1.1 200 OK\r\ncontent-length: x\r\n\r\n", huge.leak()] {
        let no_retry = |config: &mut serde_json::Value| config["backends"][0]["retries"] = json!(0);
        let proxy = Proxy::start("http", &[abrupt_target(response).await], no_retry).await;
        assert!(get(proxy.address, "/", "").await.starts_with("HTTP/1.1 502"));
    }
}

#[tokio::test]
async fn a_reset_upload_does_not_look_complete() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut proxy = Proxy::start("http", &[listener.local_addr().unwrap()], |_| {}).await;
    let (mut sender, connection) =
        h2::client::handshake(connect(proxy.address).await).await.unwrap();
    tokio::spawn(connection);
    for length in [None, Some(9)] {
        let mut post = http::Request::post("http://a.test/").body(()).unwrap();
        post.headers_mut().extend(length.map(|bytes| (http::header::CONTENT_LENGTH, bytes.into())));
        let (_response, mut body) = sender.send_request(post, false).unwrap();
        body.send_data("part".into(), false).unwrap();
        let mut target = listener.accept().await.unwrap().0;
        read_until(&mut target, "part").await;
        body.send_reset(h2::Reason::NO_ERROR);
        assert_eq!(read_to_end(&mut target).await.trim(), "");
    }
    assert_eq!(proxy.status().targets[0].failures, 0);
}

#[tokio::test]
async fn endless_interim_responses_give_504() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let short =
        |config: &mut serde_json::Value| config["backends"][0]["response_timeout"] = json!(1);
    let proxy = Proxy::start("http", &[listener.local_addr().unwrap()], short).await;
    tokio::spawn(async move {
        let mut target = listener.accept().await.unwrap().0;
        read_until(&mut target, "\r\n\r\n").await;
        let heads = "HTTP/1.1 102 Processing\r\n\r\n".repeat(10_000);
        while target.write_all(heads.as_bytes()).await.is_ok() {}
    });
    assert!(get(proxy.address, "/", "").await.starts_with("HTTP/1.1 504"));
}
