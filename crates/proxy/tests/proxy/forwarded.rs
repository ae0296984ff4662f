//! Clients behind another HTTP proxy.

use serde_json::{Value, json};

use crate::client::get;
use crate::fixture::{Proxy, certificate};
use crate::target::Target;

const FORWARDED: &str = "x-forwarded-for: 203.0.113.9, 192.0.2.7\r\nx-forwarded-proto: https\r\n";

fn trust_loopback(config: &mut Value) {
    config["xff_trusted_cidrs"] = json!(["127.0.0.1"]);
}

#[tokio::test]
async fn only_a_trusted_proxy_can_name_the_client() {
    let target = Target::start("a").await;
    let mut proxy = Proxy::start("http", &[target.address], |_| {}).await;
    let response = get(proxy.address, "/", FORWARDED).await;
    assert!(response.contains("for: 127.0.0.1\n") && response.contains("proto: http\n"));
    trust_loopback(&mut proxy.config);
    proxy.apply().unwrap();
    let response = get(proxy.address, "/", FORWARDED).await;
    assert!(response.contains("for: 192.0.2.7\n") && response.contains("proto: https\n"));
    let clients: Vec<_> = proxy.status().log.into_iter().map(|entry| entry.client).collect();
    assert_eq!(clients, ["127.0.0.1", "192.0.2.7"]);
}

#[tokio::test]
async fn a_ban_hits_the_client_and_not_its_proxy() {
    let target = Target::start("a").await;
    let mut proxy = Proxy::start("http", &[target.address], |config| {
        trust_loopback(config);
        config["protection"]["ban_after"] = json!(2);
    })
    .await;
    for _ in 0..2 {
        get(proxy.address, "/", &format!("{FORWARDED}host: a\r\nhost: b\r\n")).await;
    }
    let bans: Vec<String> = proxy.status().bans.into_iter().map(|ban| ban.source.into()).collect();
    assert_eq!(bans, ["192.0.2.7"]);
    assert!(get(proxy.address, "/", FORWARDED).await.starts_with("HTTP/1.1 403"));
    let other = get(proxy.address, "/", "x-forwarded-for: 192.0.2.8\r\n").await;
    assert!(other.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_client_that_has_used_https_is_not_redirected() {
    let target = Target::start("a").await;
    let proxy = Proxy::start("http", &[target.address], |config| {
        trust_loopback(config);
        let port = config["listeners"][0]["port"].as_u64().unwrap();
        config["listeners"] = json!([
            {"protocol": "http", "port": port, "redirect_https": true},
            {"protocol": "https", "port": port + 1},
        ]);
        config["certificates"] = json!([certificate("a.test")]);
    })
    .await;
    assert!(get(proxy.address, "/", "").await.starts_with("HTTP/1.1 308"));
    assert!(get(proxy.address, "/", FORWARDED).await.starts_with("HTTP/1.1 200"));
}
