//! TLS between the proxy and its targets.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use http_body_util::Full;
use novacron_proxy::status::Health;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio_rustls::TlsAcceptor;

use crate::client::{self, connect, get, read_until, spread};
use crate::fixture::Proxy;
use crate::target::Target;

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority(name: &str) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

pub fn acceptor(certificate: &rcgen::Certificate, key: &KeyPair) -> TlsAcceptor {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = rustls::ServerConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let mut config = builder.with_single_cert(vec![certificate.der().clone()], key).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Arc::new(config).into()
}

pub async fn serve(certificate: &rcgen::Certificate, key: &KeyPair) -> Arc<Target> {
    Target::start_with("a", Some(acceptor(certificate, key))).await
}

/// A target with a certificate for `shop.test`.
async fn target_of(authority: &Authority, expiry_year: i32) -> Arc<Target> {
    let mut params = CertificateParams::new(["shop.test".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
    let key = KeyPair::generate().unwrap();
    serve(&params.signed_by(&key, authority).unwrap(), &key).await
}

async fn start(listener: &str, protocol: &str, target: &Target, tls: Value) -> Proxy {
    Proxy::start(listener, &[target.address], |config| {
        config["backends"][0]["protocol"] = json!(protocol);
        config["backends"][0]["tls"] = tls;
        config["backends"][0]["health"]["kind"] = json!("auto");
    })
    .await
}

/// Why the target is not healthy; empty if it is.
async fn problem(target: &Target, tls: Value) -> String {
    start("http", "http", target, tls).await.status().targets.remove(0).reason.unwrap_or_default()
}

#[tokio::test]
async fn requests_upgrades_and_streams_reach_a_target_over_tls() {
    let authority = authority("own");
    let target = target_of(&authority, 4000).await;
    let tls = json!({"ca_certificate": authority.pem(), "server_name": "shop.test"});

    let proxy = start("http", "http", &target, tls.clone()).await;
    let body = "x".repeat(4 << 20);
    let upload = client::request("/").map(|_| Full::from(body.clone()));
    let response = client::http1(proxy.address).await.send_request(upload).await.unwrap();
    assert!(client::text(response).await.ends_with(&body));
    let mut stream = connect(proxy.address).await;
    let upgrade = "GET /socket HTTP/1.1\r\nhost: a\r\nupgrade: websocket\r\n\r\nearly";
    stream.write_all(upgrade.as_bytes()).await.unwrap();
    read_until(&mut stream, "hello early").await;

    let proxy = start("http", "http2", &target, tls.clone()).await;
    assert!(get(proxy.address, "/", "").await.contains("GET https://a.test/ HTTP/2"));
    let proxy = start("tcp", "tcp", &target, tls).await;
    assert_eq!(spread(proxy.address, 1).await, "a");
}

#[tokio::test]
async fn a_certificate_is_verified() {
    let own = authority("own");
    let target = target_of(&own, 4000).await;
    let expired = target_of(&own, 2020).await;
    let trust = |name: &str| json!({"ca_certificate": own.pem(), "server_name": name});
    let foreign = json!({"ca_certificate": authority("other").pem()});

    assert_eq!(problem(&target, json!({"ca_certificate": own.pem()})).await, "");
    assert_eq!(problem(&expired, json!({"insecure_skip_verify": true})).await, "");
    assert!(problem(&target, trust("other.test")).await.contains("server name"));
    assert!(problem(&expired, trust("shop.test")).await.ends_with("has expired"));
    assert!(problem(&target, foreign).await.contains("not trusted"));
    assert!(problem(&target, json!({})).await.contains("not trusted"));
    let plain = Target::start("a").await;
    assert!(problem(&plain, trust("shop.test")).await.contains("does not speak TLS"));
}

#[tokio::test]
async fn a_self_signed_certificate_can_be_trusted_as_it_is() {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap();
    let target = serve(&certificate, &key).await;
    assert_eq!(problem(&target, json!({"ca_certificate": certificate.pem()})).await, "");
}

#[tokio::test]
async fn withdrawn_trust_ends_the_reuse_of_connections() {
    let own = authority("own");
    let target = target_of(&own, 4000).await;
    let mut proxy = start("http", "http", &target, json!({"ca_certificate": own.pem()})).await;
    assert_eq!(spread(proxy.address, 1).await, "a");
    proxy.config["backends"][0]["tls"] = json!({"ca_certificate": authority("other").pem()});
    proxy.config["backends"][0]["health"]["kind"] = json!("none");
    proxy.apply().unwrap();
    assert!(get(proxy.address, "/", "").await.starts_with("HTTP/1.1 503"));
}

#[tokio::test]
async fn a_target_that_expects_tls_is_not_healthy_without_it() {
    let target = target_of(&authority("own"), 4000).await;
    assert!(problem(&target, Value::Null).await.contains("expects TLS"));
}

#[tokio::test]
async fn a_plain_target_that_answers_400_is_healthy_and_probed_once() {
    let target = Target::start("a").await;
    let mut proxy = Proxy::start("http", &[target.address], |config| {
        config["backends"][0]["health"]["kind"] = json!("auto");
        config["backends"][0]["health"]["path"] = json!("/vhost");
    })
    .await;
    let status = proxy.until("three checks", |_| target.requests.load(Relaxed) >= 3).await;
    assert_eq!(status.targets[0].health, Health::Healthy);
    assert!(target.connections.load(Relaxed) <= target.requests.load(Relaxed) + 2);
}
