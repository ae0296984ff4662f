//! HTTP requests to the Docker Engine API on a Unix socket.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt};
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use novacron_model::{Code, Error, Result};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::UnixStream;

const TIMEOUT: Duration = Duration::from_mins(2);
const FRAME_BYTES_MAX: usize = 16 << 20;

pub type Body = UnsyncBoxBody<Bytes, io::Error>;
type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Connects for each request. Paths have no version, because each Docker release refuses some.
#[derive(Clone)]
pub struct Client {
    pub socket: PathBuf,
}

impl Client {
    pub async fn get(&self, path: &str) -> Result<Value> {
        self.call(Method::GET, path, &Value::Null).await
    }

    pub async fn post(&self, path: &str, body: &Value) -> Result<Value> {
        self.call(Method::POST, path, body).await
    }

    /// Succeeds if the object does not exist.
    pub async fn delete(&self, path: &str) -> Result<()> {
        found(self.call(Method::DELETE, path, &Value::Null).await).map(drop)
    }

    async fn call(&self, method: Method, path: &str, body: &Value) -> Result<Value> {
        let call = async {
            let response = self.send(method, path, json_body(body), false).await?;
            let bytes = self.read(response).await?;
            Ok(serde_json::from_slice(&bytes).unwrap_or_default())
        };

        let result = tokio::time::timeout(TIMEOUT, call).await;
        result.map_err(|elapsed| self.unreachable(&elapsed))?
    }

    /// Returns a successful response. With `upgrade`, it asks for a raw connection.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: Body,
        upgrade: bool,
    ) -> Result<Response<Incoming>> {
        let response = self.exchange(method, path, body, upgrade).await;
        let response = response.map_err(|error| self.unreachable(&error))?;

        let code = match response.status() {
            status if status.as_u16() < 400 => return Ok(response),
            StatusCode::NOT_FOUND => Code::NotFound,
            StatusCode::CONFLICT | StatusCode::BAD_REQUEST => Code::Conflict,
            _ => Code::Unavailable,
        };

        let body: Value = serde_json::from_slice(&self.read(response).await?).unwrap_or_default();
        let message = body["message"].as_str().unwrap_or("no reason given");
        Err(Error::new(code, format!("Docker: {message}")))
    }

    pub async fn read(&self, response: Response<Incoming>) -> Result<Bytes> {
        let body = response.into_body().collect().await;
        Ok(body.map_err(|error| self.unreachable(&error))?.to_bytes())
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Body,
        upgrade: bool,
    ) -> Result<Response<Incoming>, Failure> {
        let io = TokioIo::new(UnixStream::connect(&self.socket).await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await?;
        // It ends when the response has been read or dropped.
        tokio::spawn(connection.with_upgrades());

        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "docker")
            .header("content-type", "application/json");
        if upgrade {
            request = request.header("connection", "Upgrade").header("upgrade", "tcp");
        }
        let request = request.body(body)?;
        Ok(sender.send_request(request).await?)
    }

    pub fn unreachable(&self, error: &dyn std::fmt::Display) -> Error {
        let socket = self.socket.display();
        Error::unavailable(format!("Docker does not respond at {socket}: {error}"))
            .hint("start Docker")
    }
}

/// A JSON body; empty for `null`.
pub fn json_body(value: &Value) -> Body {
    let text = if value.is_null() { String::new() } else { value.to_string() };
    Full::new(Bytes::from(text)).map_err(io::Error::other).boxed_unsync()
}

/// Turns `NotFound` into `None`.
pub fn found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.code == Code::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Splits Docker's multiplexed output into frames, each with the number of its stream.
pub fn frames(
    reader: impl AsyncRead + Send + Unpin + 'static,
) -> BoxStream<'static, (u8, Vec<u8>)> {
    let frames = futures::stream::unfold(reader, |mut reader| async move {
        let [stream, ..] = reader.read_u32().await.ok()?.to_be_bytes();
        let length = usize::try_from(reader.read_u32().await.ok()?).ok()?;
        if length > FRAME_BYTES_MAX {
            return None;
        }

        let mut bytes = vec![0; length];
        reader.read_exact(&mut bytes).await.ok()?;
        Some(((stream, bytes), reader))
    });
    frames.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn output_is_split_into_its_streams() {
        let output = &b"\x01\0\0\0\0\0\0\x02ab\x02\0\0\0\0\0\0\x01c\x01\0\0\0\0\0\0\x09cut"[..];
        let all: Vec<_> = frames(output).collect().await;
        assert_eq!(all, [(1, b"ab".to_vec()), (2, b"c".to_vec())]);
    }
}
