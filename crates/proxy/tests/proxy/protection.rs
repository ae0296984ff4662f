//! Limits, slow clients, malformed requests and bans. All traffic goes to the test's own proxy.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::client::{
    self, connect, connect_from, get, raw, read_to_end, read_until, request, spread,
};
use crate::fixture::Proxy;
use crate::target::Target;

async fn protected(limits: &Value) -> (Proxy, std::sync::Arc<Target>) {
    let target = Target::start("a").await;
    let set = |config: &mut Value| {
        config["protection"].as_object_mut().unwrap().extend(limits.as_object().unwrap().clone());
    };
    (Proxy::start("http", &[target.address], set).await, target)
}

/// Sends one byte at a time until the proxy closes the connection, for at most a minute.
async fn drip(mut stream: TcpStream, start: &'static str) {
    stream.write_all(start.as_bytes()).await.unwrap();
    for _ in 0..600 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        if stream.write_all(b"x").await.is_err() {
            return;
        }
    }
    panic!("the connection is still open");
}

/// What a source gets for one request; empty if it is rejected.
async fn response_for(source: u8, proxy: &Proxy) -> String {
    let Ok(mut stream) = connect_from(source, proxy.address).await else { return String::new() };
    let _reset = stream.write_all(b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await;
    read_to_end(&mut stream).await
}

#[tokio::test]
async fn slow_headers_and_bodies_are_cut_off() {
    let (mut proxy, _) = protected(&json!({"header_timeout": 1, "min_transfer_rate": 256})).await;
    tokio::join!(
        drip(connect(proxy.address).await, "GET / HTTP/1.1\r\nx: "),
        drip(
            connect(proxy.address).await,
            "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9999\r\n\r\n"
        ),
    );
    let status = proxy.until("their end", |status| status.targets[0].active == 0).await;
    assert_eq!(json!(status.counters.rejected), json!({"slow_body": 1, "slow_headers": 1}));
    assert_eq!(status.targets[0].failures, 0);
}

#[tokio::test]
async fn an_upload_that_is_ahead_of_the_minimum_rate_may_pause() {
    let limits = json!({"header_timeout": 1, "idle_timeout": 4, "min_transfer_rate": 256});
    let (mut proxy, _) = protected(&limits).await;
    let start = format!(
        "PUT / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 100001\r\n\r\n{}",
        "x".repeat(100_000)
    );
    let mut paused = connect(proxy.address).await;
    paused.write_all(start.as_bytes()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    paused.write_all(b"!").await.unwrap();
    assert!(read_to_end(&mut paused).await.ends_with("x!"));

    assert_eq!(raw(proxy.address, &start).await, "", "the lead has a limit");
    proxy.until_rejected("slow_body").await;
}

#[tokio::test]
async fn a_target_that_does_not_read_is_not_the_fault_of_the_client() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut proxy = Proxy::start("http", &[listener.local_addr().unwrap()], |config| {
        config["protection"]["header_timeout"] = json!(1);
        config["protection"]["idle_timeout"] = json!(1);
        config["protection"]["min_transfer_rate"] = json!(256);
        config["backends"][0]["response_timeout"] = json!(3);
    })
    .await;
    let mut client = connect(proxy.address).await;
    tokio::spawn(async move {
        let head = "PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: 1000000000\r\n\r\n";
        client.write_all(head.as_bytes()).await.unwrap();
        while client.write_all(&[0; 4096]).await.is_ok() {
            tokio::task::yield_now().await;
        }
    });
    let status = proxy.until("the log", |status| !status.log.is_empty()).await;
    assert_eq!(json!([status.log[0].status, status.counters.rejected]), json!([504, {}]));
}

#[tokio::test]
async fn oversized_cookies_are_logged_and_ban_nobody() {
    let (mut proxy, _) = protected(&json!({"ban_after": 2})).await;
    for _ in 0..3 {
        let cookie = format!("cookie: a={}\r\n", "x".repeat(70_000));
        assert!(get(proxy.address, "/", &cookie).await.starts_with("HTTP/1.1 431"));
    }
    for size in [70_000, 150_000, 300_000] {
        let mut oversized = request("/");
        oversized.headers_mut().insert("cookie", "x".repeat(size).try_into().unwrap());
        let mut sender = client::http2(connect(proxy.address).await).await;
        let response = sender.send_request(oversized).await;
        assert!(response.ok().is_none_or(|response| response.status() == 431));
    }
    let status = proxy.until("their end", |status| status.open_connections == 0).await;
    assert_eq!(status.bans, []);
    let entry = &status.log[0];
    assert_eq!((entry.status, entry.rejection_reason.as_deref()), (431, Some("headers_too_large")));
}

#[tokio::test]
async fn a_flood_of_rejections_does_not_displace_the_access_log() {
    let (mut proxy, _) = protected(&json!({"request_rate_per_address": 1})).await;
    assert!(response_for(8, &proxy).await.starts_with("HTTP/1.1 200"));
    let burst = "GET / HTTP/1.1\r\nhost: a\r\n\r\n".repeat(1100) + "GET / HTTP/1.0\r\n\r\n";
    raw(proxy.address, &burst).await;
    let status = proxy.status();
    assert!(status.counters.rejected["request_rate"] > 1000);
    assert_eq!(status.log[0].client, "127.0.0.8");
    let rejected = status.log.iter().find(|entry| entry.status == 429).unwrap();
    assert_eq!(rejected.rejection_reason.as_deref(), Some("request_rate"));
}

#[tokio::test]
async fn a_slow_target_is_not_held_against_the_client() {
    let limits = json!({"header_timeout": 1, "idle_timeout": 1, "min_transfer_rate": 256});
    let (mut proxy, target) = protected(&limits).await;
    let held =
        client::http1(proxy.address).await.send_request(request("/hold").map(|_| "body".into()));
    let mut idle = connect(proxy.address).await;
    idle.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    assert!(read_to_end(&mut idle).await.starts_with("HTTP/1.1 200"));
    read_to_end(&mut connect(proxy.address).await).await;
    target.release.add_permits(1);
    assert_eq!(held.await.unwrap().status(), 200);
    assert!(proxy.status().counters.rejected.is_empty());
}

#[tokio::test]
async fn clients_that_do_not_read_are_cut_off() {
    let (mut proxy, _) = protected(&json!({"idle_timeout": 1, "min_transfer_rate": 256})).await;
    let mut old = connect(proxy.address).await;
    old.write_all(b"GET /big HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let mut new = client::http2(connect(proxy.address).await).await;
    let _unread = new.send_request(request("/big")).await.unwrap();
    proxy.until("both", |status| status.counters.rejected.get("slow_read") == Some(&2)).await;
    proxy.until("their end", |status| status.targets[0].active == 0).await;
}

#[tokio::test]
async fn ambiguous_framing_never_reaches_a_target_as_a_second_request() {
    let (proxy, target) = protected(&json!({})).await;
    let post = |headers: &str, body: &str| {
        format!(
            "POST / HTTP/1.1\r\nhost: a\r\n{headers}\r\n\r\n{body}\
             GET /smuggled HTTP/1.1\r\nhost: a\r\n\r\n"
        )
    };
    for headers in [
        "content-length: 0\r\ncontent-length: 5",
        "content-length: +5",
        "transfer-encoding: gzip, chunked",
        "transfer-encoding: chunked\r\ntransfer-encoding: chunked",
        "transfer-encoding: xchunked",
        "transfer-encoding : chunked",
        "x: y\r\n transfer-encoding: chunked",
        "host: b",
    ] {
        let response = raw(proxy.address, &post(headers, "0\r\n\r\n")).await;
        assert!(response.starts_with("HTTP/1.1 400"), "{headers}: {response}");
    }
    assert_eq!(target.requests.load(Relaxed), 0);
    for (headers, body) in [
        ("content-length: 3\r\ntransfer-encoding: chunked", "0\r\n\r\n"),
        ("transfer-encoding: chunked", "1;\nx\r\ny\r\n0\r\n\r\n"),
    ] {
        let response = raw(proxy.address, &post(headers, body)).await;
        assert_eq!(response.matches("\r\ndate: ").count(), 1, "{response}");
        assert!(!response.contains("smuggled"), "{response}");
    }
    let huge = format!("x: {}\r\n", "y".repeat(70_000));
    assert!(!get(proxy.address, "/", &huge).await.contains(" 200 "));
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// `GET http://a/hold` in HPACK.
const HOLD: &[u8] = b"\x82\x86\x04\x05/hold\x01\x01a";

async fn raw_http2(proxy: &Proxy) -> TcpStream {
    let mut stream = connect(proxy.address).await;
    let preface = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &frame(4, 0, 0, &[])[..]].concat();
    stream.write_all(&preface).await.unwrap();
    stream
}

#[tokio::test]
async fn a_body_that_outlasts_its_response_is_not_read_as_a_request() {
    let target = Target::start("a").await;
    let http2 = |config: &mut Value| config["backends"][0]["protocol"] = json!("http2");
    let proxy = Proxy::start("http", &[target.address], http2).await;
    let body = "GET /smuggled HTTP/1.1\r\nhost: a\r\n\r\n";
    let head = format!("POST /early HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", body.len());
    let mut stream = connect(proxy.address).await;
    stream.write_all(head.as_bytes()).await.unwrap();
    read_until(&mut stream, "early\n").await;
    // An idle connection has replaced its parser by then.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let rest = format!("{body}GET /next HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
    stream.write_all(rest.as_bytes()).await.unwrap();
    let responses = read_to_end(&mut stream).await;
    assert!(responses.contains("/next") && !responses.contains("/smuggled"), "{responses}");
}

#[tokio::test]
async fn rapid_resets_end_the_connection_whether_sent_at_once_or_in_batches() {
    for batch in [1, 50] {
        let (mut proxy, _) = protected(&json!({})).await;
        let mut stream = raw_http2(&proxy).await;
        for first in (0..5000).step_by(batch) {
            let ids = (first..).take(batch).map(|number: u32| number * 2 + 1);
            let opened: Vec<u8> = ids.clone().flat_map(|id| frame(1, 5, id, HOLD)).collect();
            let reset: Vec<u8> = ids.flat_map(|id| frame(3, 0, id, &[0, 0, 0, 8])).collect();
            let mut result = stream.write_all(&opened).await;
            if batch > 1 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            result = result.and(stream.write_all(&reset).await);
            if result.is_err() {
                break;
            }
        }
        read_to_end(&mut stream).await;
        proxy.until_rejected("http2_flood").await;
        assert_eq!(spread(proxy.address, 1).await, "a");
    }
}

#[tokio::test]
async fn a_continuation_flood_ends_the_connection() {
    let (mut proxy, target) = protected(&json!({})).await;
    let mut stream = raw_http2(&proxy).await;
    let flood = [frame(1, 1, 1, HOLD), frame(9, 0, 1, &[]).repeat(1000)].concat();
    stream.write_all(&flood).await.unwrap();
    read_to_end(&mut stream).await;
    proxy.until_rejected("http2_flood").await;
    assert_eq!(target.requests.load(Relaxed), 0);
}

#[tokio::test]
async fn limits_apply_per_address_and_spare_allowed_ones() {
    let limits = json!({"connections_per_address": 2, "request_rate_per_address": 1});
    let (mut proxy, _) = protected(&limits).await;
    let _open = [connect_from(7, proxy.address).await, connect_from(7, proxy.address).await];
    assert_eq!(response_for(7, &proxy).await, "");
    assert!(response_for(8, &proxy).await.starts_with("HTTP/1.1 200"));
    let burst = "GET / HTTP/1.1\r\nhost: a\r\n\r\n".repeat(50) + "GET / HTTP/1.0\r\n\r\n";
    assert!(raw(proxy.address, &burst).await.contains("429 Too Many Requests"));
    proxy.config["allow"] = json!(["127.0.0.0/29"]);
    proxy.apply().unwrap();
    assert!(!raw(proxy.address, &burst).await.contains("429 Too"));
    assert!(response_for(7, &proxy).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_full_proxy_evicts_slow_connections_for_new_clients() {
    let (mut proxy, _) = protected(&json!({"connections": 40})).await;
    let mut slow = Vec::new();
    for source in 10..50 {
        slow.push(connect_from(source, proxy.address).await.unwrap());
        slow.last_mut().unwrap().write_all(b"GET / HT").await.unwrap();
    }
    proxy.until("the flood", |status| status.open_connections == 40).await;
    assert_eq!(spread(proxy.address, 1).await, "a");
}

#[tokio::test]
async fn an_offender_is_banned_across_upgrades_until_it_is_allowed() {
    let (mut proxy, _) = protected(&json!({"ban_after": 3})).await;
    let mut open = connect(proxy.address).await;
    for _ in 0..3 {
        raw(proxy.address, "not http\r\n\r\n").await;
    }
    let ban = proxy.until("the ban", |status| !status.bans.is_empty()).await.bans.remove(0);
    assert_eq!((&*String::from(ban.source), &*ban.reason), ("127.0.0.1", "malformed"));
    assert_eq!(read_to_end(&mut open).await, "");
    proxy.restart_daemon("b");
    proxy.apply().unwrap();
    assert_eq!(response_for(1, &proxy).await, "");
    assert!(response_for(2, &proxy).await.starts_with("HTTP/1.1 200"));
    proxy.config["allow"] = json!(["127.0.0.1"]);
    proxy.apply().unwrap();
    assert_eq!(spread(proxy.address, 1).await, "a");
}

#[tokio::test]
async fn the_deny_list_closes_open_connections_and_expires() {
    let (mut proxy, _) = protected(&json!({})).await;
    let mut open = connect_from(7, proxy.address).await.unwrap();
    open.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    read_until(&mut open, "\n\n").await;
    proxy.config["deny"] =
        json!([{"source": "::ffff:127.0.0.6/127"}, {"source": "127.0.0.8", "until": 1}]);
    proxy.apply().unwrap();
    assert_eq!(read_to_end(&mut open).await + &response_for(6, &proxy).await, "");
    assert!(response_for(8, &proxy).await.starts_with("HTTP/1.1 200"));
}
