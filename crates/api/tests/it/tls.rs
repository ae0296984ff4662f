//! TLS on non-loopback addresses, with the built-in CA.

use std::sync::Arc;

use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use reqwest::{Certificate, Client, StatusCode};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use crate::harness::Server;

#[tokio::test(flavor = "multi_thread")]
async fn built_in_ca_signs_the_server_certificate_and_survives_a_restart() {
    let mut server = Server::start_with(|config| {
        config.listen = vec!["0.0.0.0:0".parse().unwrap()];
    })
    .await;
    let handle = server.handle.as_ref().unwrap();
    assert!(handle.base_url.starts_with("https://"));
    let fingerprint = handle.fingerprint.clone().unwrap();
    assert_eq!(fingerprint.split(':').count(), 32);
    let port = server.address.port();
    let local = server.local();
    let pem = local.get("http://localhost/ca.pem").send().await.unwrap().bytes().await.unwrap();

    let trusting =
        Client::builder().tls_certs_only([Certificate::from_pem(&pem).unwrap()]).build().unwrap();
    for host in ["localhost", "127.0.0.1"] {
        let url = format!("https://{host}:{port}/v1/system");
        let reply = trusting.get(&url).bearer_auth(&server.token).send().await.unwrap();
        assert_eq!(reply.status(), StatusCode::OK);
    }
    let untrusting = Client::new().get(format!("https://localhost:{port}/healthz")).send().await;
    assert!(untrusting.is_err(), "an unknown CA was trusted");
    let plain = Client::new().get(format!("http://localhost:{port}/healthz")).send().await;
    assert!(plain.is_err(), "plain HTTP was served beyond loopback");

    // A stalled handshake does not block other clients.
    let _mute = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let url = format!("https://localhost:{port}/healthz");
    assert_eq!(trusting.get(&url).send().await.unwrap().status(), StatusCode::OK);

    server.shutdown().await;
    let data = server.data.path().to_owned();
    let again = Server::start_with(|config| {
        config.listen = vec!["0.0.0.0:0".parse().unwrap()];
        config.data_dir = data;
    })
    .await;
    assert_eq!(again.handle.as_ref().unwrap().fingerprint, Some(fingerprint));
    let url = format!("https://localhost:{}/healthz", again.address.port());
    assert_eq!(trusting.get(&url).send().await.unwrap().status(), StatusCode::OK);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_http2_connection_carries_many_watches_and_keeps_the_host_check() {
    let server = Server::start_with(|config| {
        config.listen = vec!["0.0.0.0:0".parse().unwrap()];
    })
    .await;
    let pem = server.local().get("http://localhost/ca.pem").send().await.unwrap().bytes().await;
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(&pem.unwrap()).unwrap()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let mut config = builder.unwrap().with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let tcp = tokio::net::TcpStream::connect(("127.0.0.1", server.address.port())).await.unwrap();
    let connector = TlsConnector::from(Arc::new(config));
    let tls = connector.connect("localhost".try_into().unwrap(), tcp).await.unwrap();
    let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(tls));
    let (mut sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);

    let mut get = async |url: &str| {
        let request =
            http::Request::get(url).header("authorization", format!("Bearer {}", server.token));
        sender.send_request(request.body(String::new()).unwrap()).await.unwrap()
    };
    let mut watches = Vec::new();
    for _ in 0..20 {
        watches.push(get("https://localhost/v1/watch").await);
    }
    assert!(watches.iter().all(|watch| watch.status() == StatusCode::OK));
    assert_eq!(get("https://localhost/v1/system").await.status(), StatusCode::OK);
    assert_eq!(get("https://other.example/v1/system").await.status(), StatusCode::FORBIDDEN);
}
