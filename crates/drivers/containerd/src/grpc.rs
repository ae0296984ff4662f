//! Unary gRPC calls to containerd's Unix socket.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use novacron_model::{Code, Error, Result};
use prost::Message;
use tokio::net::UnixStream;
use tokio_util::task::AbortOnDropHandle;

/// The containerd namespace of all images and containers.
pub const NAMESPACE: &str = "novacron";
const TIMEOUT: Duration = Duration::from_mins(2);
/// A message follows a compression flag and its length.
const PREFIX_BYTES: usize = 5;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Connects for each call, so a restart of containerd needs no handling.
#[derive(Clone)]
pub struct Client {
    pub socket: PathBuf,
}

impl Client {
    /// Calls a method such as `tasks.v1.Tasks/Get`. The gRPC status "not found" is `NotFound`.
    pub async fn call<R: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<R> {
        let exchange =
            tokio::time::timeout(TIMEOUT, self.exchange(method, request.encode_to_vec()));
        let exchanged = exchange.await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let (headers, body) = exchanged.map_err(|error| {
            let socket = self.socket.display();
            Error::unavailable(format!("containerd does not respond at {socket}: {error}"))
                .hint("start containerd")
        })?;

        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let code = match header("grpc-status") {
            Some("0") => {
                let invalid = |error| Error::internal(format!("containerd's response: {error}"));
                return R::decode(body.get(PREFIX_BYTES..).unwrap_or_default()).map_err(invalid);
            }
            Some("5") => Code::NotFound,
            Some("6" | "9") => Code::Conflict,
            _ => Code::Unavailable,
        };

        let message = header("grpc-message").unwrap_or("no reason given");
        Err(Error::new(code, format!("containerd: {}", message.trim_end_matches(": unknown"))))
    }

    /// Calls a method whose response has no content of interest.
    pub async fn run(&self, method: &str, request: &impl Message) -> Result<()> {
        self.call(method, request).await
    }

    /// Returns the response's headers with its trailers, and its body.
    async fn exchange(
        &self,
        method: &str,
        message: Vec<u8>,
    ) -> Result<(HeaderMap, Bytes), Failure> {
        let io = TokioIo::new(UnixStream::connect(&self.socket).await?);
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));

        let mut body = vec![0];
        body.extend(u32::try_from(message.len())?.to_be_bytes());
        body.extend(message);
        let request = Request::post(format!("http://localhost/containerd.services.{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("containerd-namespace", NAMESPACE)
            .body(Full::new(Bytes::from(body)))?;

        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = body.collect().await?;
        let mut headers = head.headers;
        headers.extend(body.trailers().cloned().unwrap_or_default());
        Ok((headers, body.to_bytes()))
    }
}

/// Turns `NotFound` into `None`.
pub fn found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.code == Code::NotFound => Ok(None),
        other => other.map(Some),
    }
}
