//! Clients of the proxy.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::client::TlsStream;

use crate::fixture::TIMEOUT;

/// Connects from `127.0.0.SOURCE`.
pub async fn connect_from(source: u8, address: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, source], 0).into())?;
    socket.connect(address).await
}

pub async fn connect(address: SocketAddr) -> TcpStream {
    connect_from(1, address).await.unwrap()
}

/// Everything until the connection is closed or reset.
pub async fn read_to_end(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut bytes = Vec::new();
    let _reset = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut bytes)).await.unwrap();
    String::from_utf8_lossy(&bytes).into_owned()
}

pub async fn read_until(stream: &mut (impl AsyncRead + Unpin), end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        let byte = tokio::time::timeout(TIMEOUT, stream.read_u8()).await.unwrap();
        text.push(byte.unwrap_or_else(|error| panic!("{error} after {text:?}")).into());
    }
    text
}

/// Sends bytes as they are, and reads until the proxy closes the connection.
pub async fn raw(address: SocketAddr, request: &str) -> String {
    let mut stream = connect(address).await;
    let _reset = stream.write_all(request.as_bytes()).await;
    read_to_end(&mut stream).await
}

/// One request on its own connection. `headers` are lines that end in CRLF.
pub async fn get(address: SocketAddr, path: &str, headers: &str) -> String {
    let host = if headers.contains("host:") { "" } else { "host: a.test\r\n" };
    raw(address, &format!("GET {path} HTTP/1.1\r\n{host}{headers}connection: close\r\n\r\n")).await
}

/// The name of the target that has sent a raw response.
pub fn served_by(response: &str) -> &str {
    response.split_once("\r\n\r\n").unwrap().1.lines().next().unwrap()
}

/// The targets of `count` requests, sorted.
pub async fn spread(address: SocketAddr, count: usize) -> String {
    let mut names = Vec::new();
    for _ in 0..count {
        names.push(served_by(&get(address, "/", "").await).to_owned());
    }
    names.sort();
    names.concat()
}

pub async fn http1(address: SocketAddr) -> http1::SendRequest<Full<Bytes>> {
    let (sender, connection) =
        http1::handshake(TokioIo::new(connect(address).await)).await.unwrap();
    tokio::spawn(connection);
    sender
}

pub async fn http2(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> http2::SendRequest<Full<Bytes>> {
    let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    sender
}

pub fn request(path: &str) -> Request<Full<Bytes>> {
    Request::get(format!("http://a.test{path}")).body(Full::default()).unwrap()
}

pub async fn text(response: Response<Incoming>) -> String {
    let body = response.into_body().collect().await.unwrap().to_bytes();
    String::from_utf8(body.to_vec()).unwrap()
}

/// A TLS connection that trusts only the certificates in `roots`, and offers HTTP/2.
pub async fn tls(
    address: SocketAddr,
    name: &str,
    roots: &str,
) -> std::io::Result<TlsStream<TcpStream>> {
    let mut store = rustls::RootCertStore::empty();
    store.add_parsable_certificates(CertificateDer::pem_slice_iter(roots.as_bytes()).flatten());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let mut config = builder.with_root_certificates(store).with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    connector.connect(name.to_owned().try_into().unwrap(), connect(address).await).await
}
