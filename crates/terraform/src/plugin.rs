//! Serves version 6 of Terraform's plugin protocol: gRPC on loopback, with mutual TLS.

pub mod diagnostics;
pub mod encoding;
pub mod messages;
pub mod schemas;
mod tls;

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body, Frame, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::provider::Provider;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The variable and the value by which a plugin recognizes Terraform. It is no secret.
const COOKIE: (&str, &str) =
    ("TF_PLUGIN_MAGIC_COOKIE", "d602bf8f470bc67ca7faa0386276bbdd4330efaf76d1a219cb4d6991ca9872b2");
/// A message follows a compression flag and its length.
const PREFIX_BYTES: usize = 5;
/// For the response to `Shutdown`, before the process ends.
const LAST_RESPONSE: Duration = Duration::from_millis(5);

// gRPC status codes.
const OK: u16 = 0;
const INVALID_ARGUMENT: u16 = 3;
const UNIMPLEMENTED: u16 = 12;

struct Server {
    provider: Provider,
    tls: TlsAcceptor,
    shutdown: CancellationToken,
}

pub fn is_started_by_terraform() -> bool {
    std::env::var(COOKIE.0).is_ok_and(|value| value == COOKIE.1)
}

/// Announces the port on stdout, and serves until Terraform has finished or died.
pub async fn serve(provider: Provider) -> Result<(), Error> {
    let client =
        std::env::var("PLUGIN_CLIENT_CERT").map_err(|_| "Terraform sent no certificate")?;
    let (tls, certificate) = tls::acceptor(&client)?;
    let server = Arc::new(Server { provider, tls, shutdown: CancellationToken::new() });

    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    println!("1|6|tcp|{}|grpc|{certificate}", listener.local_addr()?);

    let mut orphaned = std::pin::pin!(parent_exit());
    loop {
        tokio::select! {
            accepted = listener.accept() => drop(tokio::spawn(Arc::clone(&server).serve(accepted?.0))),
            // Ctrl-C reaches the whole process group. Terraform then calls `StopProvider`.
            _ = tokio::signal::ctrl_c() => {}
            () = &mut orphaned => return Ok(()),
            () = server.shutdown.cancelled() => break,
        }
    }

    tokio::time::sleep(LAST_RESPONSE).await;
    Ok(())
}

#[cfg(unix)]
async fn parent_exit() {
    let parent = std::os::unix::process::parent_id();
    while std::os::unix::process::parent_id() == parent {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[cfg(not(unix))]
async fn parent_exit() {
    std::future::pending::<()>().await;
}

impl Server {
    async fn serve(self: Arc<Self>, stream: TcpStream) -> Result<(), Error> {
        stream.set_nodelay(true)?;
        let stream = TokioIo::new(self.tls.accept(stream).await?);

        let service = service_fn(|request| Arc::clone(&self).respond(request));
        let mut builder = http2::Builder::new(TokioExecutor::new());
        Ok(builder.max_concurrent_streams(None).serve_connection(stream, service).await?)
    }

    /// Answers one gRPC call with at most one message, and its status in the trailers.
    async fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<impl Body<Data = Bytes, Error = Infallible>>, Error> {
        let (head, body) = request.into_parts();
        let result = match head.uri.path().rsplit_once('/') {
            Some(("/tfplugin6.Provider", method)) => {
                let body = body.collect().await?.to_bytes();
                match self.provider.call(method, body.get(PREFIX_BYTES..).unwrap_or_default()).await
                {
                    Ok(response) => response.ok_or(UNIMPLEMENTED),
                    Err(_) => Err(INVALID_ARGUMENT),
                }
            }
            Some(("/plugin.GRPCController", "Shutdown")) => {
                self.shutdown.cancel();
                Ok(Vec::new())
            }
            _ => Err(UNIMPLEMENTED),
        };

        let mut frames = Vec::new();
        if let Ok(message) = &result {
            let length = u32::try_from(message.len())?.to_be_bytes();
            frames.push(Frame::data([&[0], length.as_slice(), message].concat().into()));
        }
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from(result.err().unwrap_or(OK)));
        frames.push(Frame::trailers(trailers));

        let body = StreamBody::new(futures::stream::iter(frames.into_iter().map(Ok)));
        Ok(Response::builder().header("content-type", "application/grpc").body(body)?)
    }
}
