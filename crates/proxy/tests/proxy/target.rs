//! The servers behind the proxy.

use std::fmt::Write as _;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;

use crate::client::read_until;

pub const BIG_BYTES: usize = 32 << 20;

/// An HTTP/1 and HTTP/2 server. It responds with its name, then the request's head and body.
pub struct Target {
    pub address: SocketAddr,
    name: &'static str,
    pub is_unhealthy: AtomicBool,
    /// It closes the connection instead of responding.
    pub is_broken: AtomicBool,
    pub connections: AtomicUsize,
    pub requests: AtomicUsize,
    /// Each request for `/hold` waits for a permit.
    pub release: Semaphore,
}

impl Target {
    pub async fn start(name: &'static str) -> Arc<Self> {
        Self::start_with(name, None).await
    }

    /// With `tls`, it answers plain HTTP with 400, as nginx does.
    pub async fn start_with(name: &'static str, tls: Option<TlsAcceptor>) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = Arc::new(Self {
            address: listener.local_addr().unwrap(),
            name,
            is_unhealthy: AtomicBool::new(false),
            is_broken: AtomicBool::new(false),
            connections: AtomicUsize::new(0),
            requests: AtomicUsize::new(0),
            release: Semaphore::new(0),
        });
        let server = target.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                server.connections.fetch_add(1, Ordering::Relaxed);
                match tls.clone() {
                    Some(tls) => drop(tokio::spawn(server.clone().serve_tls(stream, tls))),
                    None => drop(tokio::spawn(server.clone().serve(stream))),
                }
            }
        });
        target
    }

    async fn serve_tls(self: Arc<Self>, mut stream: TcpStream, tls: TlsAcceptor) -> io::Result<()> {
        let mut first = [0];
        stream.peek(&mut first).await?;
        if first[0].is_ascii_alphabetic() {
            read_until(&mut stream, "\r\n\r\n").await;
            return stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        }
        self.serve(tls.accept(stream).await?).await
    }

    async fn serve(
        self: Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> io::Result<()> {
        let service = hyper::service::service_fn(move |request| self.clone().respond(request));
        let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
        let served = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
        served.await.map_err(io::Error::other)
    }

    async fn respond(
        self: Arc<Self>,
        mut request: Request<Incoming>,
    ) -> io::Result<Response<BoxBody<Bytes, std::convert::Infallible>>> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if self.is_broken.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Other.into());
        }
        let mut response = Response::builder();
        match request.uri().path() {
            "/health" if self.is_unhealthy.load(Ordering::Relaxed) => {
                response = response.status(500);
            }
            "/vhost" if request.headers()["host"] != "shop.test" => response = response.status(400),
            "/limited" => response = response.status(429).header("retry-after", 7200),
            "/hold" => self.release.acquire().await.unwrap().forget(),
            "/big" => return Ok(Response::new(Full::from(vec![b'x'; BIG_BYTES]).boxed())),
            "/early" => {
                tokio::spawn(request.into_body().collect());
                return Ok(Response::new(Full::from("early\n").boxed()));
            }
            "/cookies" => {
                response = response.header("set-cookie", "a=1").header("set-cookie", "b=2");
            }
            "/socket" if request.headers().contains_key("upgrade") => {
                let protocol = request.headers()["upgrade"].clone();
                let upgrade = hyper::upgrade::on(&mut request);
                request.into_body().collect().await.map_err(io::Error::other)?;
                tokio::spawn(async { echo(TokioIo::new(upgrade.await.unwrap()), "hello ").await });
                let response = response.status(101).header("upgrade", protocol);
                return Ok(response
                    .header("connection", "upgrade")
                    .body(BoxBody::default())
                    .unwrap());
            }
            _ => {}
        }
        let (head, body) = request.into_parts();
        let mut text = format!("{}\n{} {} {:?}\n", self.name, head.method, head.uri, head.version);
        for (name, value) in &head.headers {
            writeln!(text, "{name}: {}", value.to_str().unwrap()).unwrap();
        }
        let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
        let body = Full::from([text.as_bytes(), b"\n", &body].concat());
        if !head.headers.contains_key("te") {
            return Ok(response.body(body.boxed()).unwrap());
        }
        let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())]);
        Ok(response.body(body.with_trailers(async { Some(Ok(trailers)) }).boxed()).unwrap())
    }
}

/// Sends a greeting, then everything that it receives.
pub async fn echo(stream: impl AsyncRead + AsyncWrite, greeting: &str) -> io::Result<()> {
    let (mut reader, mut writer) = tokio::io::split(stream);
    writer.write_all(greeting.as_bytes()).await?;
    tokio::io::copy(&mut reader, &mut writer).await?;
    writer.shutdown().await
}

pub async fn echo_server(greeting: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(echo(stream, greeting));
        }
    });
    address
}

/// An address that refuses connections for as long as the socket exists.
pub fn closed_port() -> (tokio::net::TcpSocket, SocketAddr) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}
