//! Health checks, draining, configuration changes and upgrades.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use novacron_proxy::Error;
use novacron_proxy::status::Health;
use serde_json::{Value, json};

use crate::client::{self, connect, get, request, served_by, spread, text};
use crate::fixture::{Proxy, certificate};
use crate::target::Target;

fn http_checks(config: &mut Value) {
    config["backends"][0]["health"]["kind"] = json!("http");
}

#[tokio::test]
async fn health_checks_remove_and_restore_targets() {
    let (a, b) = (Target::start("a").await, Target::start("b").await);
    let mut proxy = Proxy::start("http", &[a.address, b.address], http_checks).await;
    a.is_unhealthy.store(true, Relaxed);
    let status = proxy.until("a", |status| status.targets[0].health == Health::Unhealthy).await;
    assert_eq!(status.targets[0].reason.as_deref(), Some("health check failed: status 500"));
    assert_eq!(spread(proxy.address, 2).await, "bb");
    b.is_unhealthy.store(true, Relaxed);
    proxy.until("b", |status| status.targets[1].health == Health::Unhealthy).await;
    let refused = get(proxy.address, "/", "").await;
    assert!(refused.ends_with("503 Service Unavailable: no healthy target\n"), "{refused}");
    a.is_unhealthy.store(false, Relaxed);
    proxy.until("a again", |status| status.targets[0].health == Health::Healthy).await;
    assert_eq!(spread(proxy.address, 2).await, "aa");
}

#[tokio::test]
async fn failed_requests_eject_a_target() {
    let (a, b) = (Target::start("a").await, Target::start("b").await);
    let passive = |config: &mut Value| config["backends"][0]["eject_after"] = json!(2);
    let mut proxy = Proxy::start("http", &[a.address, b.address], passive).await;
    a.is_broken.store(true, Relaxed);
    assert_eq!(spread(proxy.address, 10).await, "b".repeat(10));
    assert_eq!(
        (a.requests.load(Relaxed), proxy.status().targets[0].health),
        (2, Health::Unhealthy)
    );
}

#[tokio::test]
async fn a_draining_target_finishes_its_requests_and_gets_no_more() {
    let (a, b) = (Target::start("a").await, Target::start("b").await);
    let mut proxy = Proxy::start("http", &[a.address, b.address], |_| {}).await;
    let held = tokio::spawn(get(proxy.address, "/hold", ""));
    proxy.until("the request", |status| status.targets[0].active == 1).await;
    proxy.set_mode(0, "disabled");
    assert_eq!(spread(proxy.address, 4).await, "bbbb");
    assert_eq!(proxy.status().targets[0].active, 1);
    a.release.add_permits(1);
    assert_eq!(served_by(&held.await.unwrap()), "a");
    proxy.until("the drain", |status| status.targets[0].active == 0).await;
}

#[tokio::test]
async fn requests_wait_while_the_only_target_switches_nodes() {
    let (old, new) = (Target::start("old").await, Target::start("new").await);
    let mut proxy = Proxy::start("http", &[old.address], http_checks).await;
    proxy.set_mode(0, "paused");
    let waiting = tokio::spawn(get(proxy.address, "/", ""));
    proxy.until("the request", |status| status.counters.received_bytes > 0).await;
    let endpoint = json!({"address": new.address, "check_port": new.address.port()});
    proxy.config["backends"][0]["targets"][0]["endpoint"] = endpoint;
    proxy.set_mode(0, "active");
    assert_eq!(served_by(&waiting.await.unwrap()), "new");
}

#[tokio::test]
async fn a_refused_configuration_leaves_the_old_one_in_use() {
    let target = Target::start("a").await;
    let mut proxy = Proxy::start("http", &[target.address], |_| {}).await;
    let (good, taken) =
        (proxy.config.clone(), std::net::TcpListener::bind((proxy.address.ip(), 0)));
    let port = taken.as_ref().unwrap().local_addr().unwrap().port();
    let mismatched = json!({"chain": certificate("a")["chain"], "key": certificate("b")["key"]});
    for (field, value, expected) in [
        ("listeners", json!([{"protocol": "http", "port": port}]), "is used by another program"),
        ("certificates", json!([mismatched]), "certificate 1 cannot be used"),
    ] {
        proxy.config.clone_from(&good);
        proxy.config[field] = value;
        let Err(Error::Refused(reason)) = proxy.apply() else { panic!("{field} was accepted") };
        assert!(reason.contains(expected), "{reason}");
        assert_eq!(spread(proxy.address, 1).await, "a");
    }
}

#[tokio::test]
async fn a_removed_listener_frees_its_port_and_keeps_its_connections() {
    let target = Target::start("a").await;
    let mut proxy = Proxy::start("http", &[target.address], |_| {}).await;
    let mut sender = client::http1(proxy.address).await;
    proxy.until("the connection", |status| status.open_connections == 1).await;
    proxy.config["listeners"][0]["port"] = json!(proxy.address.port() ^ 1);
    proxy.apply().unwrap();
    assert!(client::connect_from(1, proxy.address).await.is_err());
    assert_eq!(sender.send_request(request("/")).await.unwrap().status(), 200);
}

#[tokio::test]
async fn an_earlier_process_is_drained_too() {
    let (a, b) = (Target::start("a").await, Target::start("b").await);
    let mut proxy = Proxy::start("http", &[a.address, b.address], |_| {}).await;
    let mut idle = client::http1(proxy.address).await;
    let held = client::http2(connect(proxy.address).await).await.send_request(request("/hold"));
    proxy.until("the request", |status| status.targets[0].active == 1).await;
    proxy.restart_daemon("b");
    proxy.set_mode(1, "disabled");
    let status = proxy.status();
    assert_eq!((status.counters.connections, status.targets[0].active), (0, 1));
    let last = idle.send_request(request("/")).await.unwrap();
    assert_eq!(last.headers()["connection"], "close");
    assert!(text(last).await.starts_with("a\n"));
    a.release.add_permits(1);
    assert!(text(held.await.unwrap()).await.starts_with("a\n"));
    proxy.until("the earlier process to end", |status| status.open_connections == 0).await;
}

/// Sends requests until `stop`, and opens a new connection only when a response says so.
async fn keep_requesting(
    address: std::net::SocketAddr,
    per_connection: u32,
    stop: Arc<AtomicBool>,
) {
    while !stop.load(Relaxed) {
        let mut sender = client::http1(address).await;
        for _ in 0..per_connection {
            sender.ready().await.unwrap();
            let post = http::Request::post("http://a.test/").body("order".into()).unwrap();
            let response = sender.send_request(post).await.unwrap();
            let is_last = response.headers().contains_key("connection");
            assert!(text(response).await.ends_with("\norder"));
            if is_last {
                break;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_during_twenty_reloads_restarts_and_upgrades() {
    let (a, b) = (Target::start("a").await, Target::start("b").await);
    let mut proxy = Proxy::start("http", &[a.address, b.address], http_checks).await;
    let stop = Arc::new(AtomicBool::new(false));
    let clients =
        [1, 1, 50, 50].map(|it| tokio::spawn(keep_requesting(proxy.address, it, stop.clone())));
    for round in 0..20 {
        proxy.restart_daemon(["a", "b", "b", "a"][round % 4]);
        proxy.set_mode(round % 2, "disabled");
        proxy.until("the drain", |status| status.targets[round % 2].active == 0).await;
        let restarting = &[&a, &b][round % 2].is_broken;
        restarting.store(true, Relaxed);
        let before = proxy.status().counters.responses[1];
        proxy.until("traffic", |status| status.counters.responses[1] > before + 20).await;
        restarting.store(false, Relaxed);
        proxy.set_mode(round % 2, "active");
    }
    stop.store(true, Relaxed);
    for client in clients {
        client.await.unwrap();
    }
}
