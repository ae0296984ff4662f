//! A target that remembers the user of each connection, as IIS does.
//!
//! It ignores the name of the scheme, and reads the last words of the credentials: `hello` asks for
//! a challenge, `CHALLENGE USER` answers it, and `ticket USER` signs in at once.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::client::read_until;
use crate::fixture::TIMEOUT;

pub enum Transport {
    Plain,
    Tls(TlsAcceptor),
    /// Each connection starts with a header of version 1.
    ProxyProtocol,
}

pub struct Server {
    pub address: SocketAddr,
    transport: Transport,
    pub is_unhealthy: AtomicBool,
    pub accepted: AtomicUsize,
    pub responses: AtomicUsize,
    /// The open connections that have a user.
    pub sign_ins: AtomicUsize,
}

struct Connection {
    server: Arc<Server>,
    /// No other connection has the same.
    challenge: String,
    user: OnceLock<String>,
}

impl Server {
    pub async fn start(transport: Transport) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Arc::new(Self {
            address: listener.local_addr().unwrap(),
            transport,
            is_unhealthy: AtomicBool::new(false),
            accepted: AtomicUsize::new(0),
            responses: AtomicUsize::new(0),
            sign_ins: AtomicUsize::new(0),
        });

        let accepting = server.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(accepting.clone().accept(stream));
            }
        });
        server
    }

    async fn accept(self: Arc<Self>, mut stream: TcpStream) -> io::Result<()> {
        // A check of the port sends nothing.
        if stream.peek(&mut [0]).await? == 0 {
            return Ok(());
        }

        let number = self.accepted.fetch_add(1, Relaxed);
        let challenge = format!("{}-{number}", self.address.port());
        let connection = Connection { server: self.clone(), challenge, user: OnceLock::new() };

        match &self.transport {
            Transport::Plain => connection.serve(stream).await,
            Transport::Tls(tls) => connection.serve(tls.accept(stream).await?).await,
            Transport::ProxyProtocol => {
                read_until(&mut stream, "\r\n").await;
                connection.serve(stream).await
            }
        }
    }

    pub fn has_sign_in(&self) -> bool {
        self.sign_ins.load(Relaxed) > 0
    }

    pub async fn until_nobody_is_signed_in(&self) {
        self.until("the end of the sign-in", |server| !server.has_sign_in()).await;
    }

    pub async fn until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !condition(self) {
            assert!(Instant::now() < deadline, "timed out waiting for {what}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Connection {
    async fn serve(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> io::Result<()> {
        let connection = Arc::new(self);
        let service = hyper::service::service_fn(move |request| {
            std::future::ready(connection.respond(request))
        });
        let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
        builder.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
    }

    /// Responds before it has read the body. The response's body is the user or the challenge.
    fn respond(&self, request: Request<Incoming>) -> io::Result<Response<Full<Bytes>>> {
        let (head, body) = request.into_parts();
        tokio::spawn(body.collect());
        self.server.responses.fetch_add(1, Relaxed);

        let mut wants_challenge = false;
        for name in ["authorization", "proxy-authorization"] {
            for value in head.headers.get_all(name) {
                let credentials = String::from_utf8_lossy(value.as_bytes());
                match credentials.split_whitespace().collect::<Vec<_>>()[..] {
                    [.., "hello"] => wants_challenge = true,
                    [.., proof, user] if proof == "ticket" || proof == self.challenge => {
                        self.sign_in(user);
                    }
                    _ => {}
                }
            }
        }

        let response = Response::builder();
        let (response, text) = match (head.uri.path(), self.user.get()) {
            ("/health", _) if self.server.is_unhealthy.load(Relaxed) => (response.status(500), ""),
            ("/crash", Some(_)) => return Err(io::ErrorKind::Other.into()),
            (_, Some(user)) => (response, user.as_str()),
            ("/health" | "/public", None) => (response, ""),
            (_, None) => {
                let response = response.status(401).header("www-authenticate", "Bearer");
                let response = response.header("www-authenticate", "Basic realm=\"mail\", NTLM");
                (response, if wants_challenge { self.challenge.as_str() } else { "" })
            }
        };
        Ok(response.body(Full::from(format!("{text}\n"))).unwrap())
    }

    fn sign_in(&self, user: &str) {
        if self.user.set(user.to_owned()).is_ok() {
            self.server.sign_ins.fetch_add(1, Relaxed);
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if self.user.get().is_some() {
            self.server.sign_ins.fetch_sub(1, Relaxed);
        }
    }
}
