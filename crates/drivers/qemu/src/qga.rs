//! A client for the QEMU guest agent protocol (QGA): JSON lines without ids, over a port that may
//! still hold part of a response from an earlier session. A series of calls therefore starts with
//! `guest-sync-delimited`, whose response is marked with a 0xFF byte and echoes our number.
//!
//! The guest is untrusted: line lengths are bounded and every wait has a timeout.

pub(super) mod error_text;

use std::time::Duration;

use bytes::BytesMut;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::Instant;
use uuid::Uuid;

use super::qmp::take_line;

/// A running agent responds to a sync within milliseconds.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// A call that follows a response within this time needs no sync.
const SERIES_GAP: Duration = Duration::from_millis(5);
/// The agent keeps up to 16 MiB each of stdout and stderr, which base64 and JSON expand.
const LINE_MAX: usize = 64 << 20;

#[derive(Debug, thiserror::Error)]
pub(super) enum QgaError {
    #[error("the guest agent is not responding")]
    NoResponse,
    #[error("the guest agent does not support {0}")]
    Unknown(String),
    #[error("{0}")]
    Refused(String),
}

pub(super) struct Qga {
    stream: UnixStream,
    buffer: BytesMut,
    sync_timeout: Duration,
    /// When the last command got its response; `None` while one is outstanding.
    responded: Option<Instant>,
}

impl Qga {
    pub fn new(stream: UnixStream) -> Self {
        Self { stream, buffer: BytesMut::new(), sync_timeout: SYNC_TIMEOUT, responded: None }
    }

    /// Whether the agent has just responded to the last command, and sent nothing else.
    pub fn is_in_series(&self) -> bool {
        self.buffer.is_empty() && self.responded.is_some_and(|time| time.elapsed() < SERIES_GAP)
    }

    /// Synchronizes with the agent on where the next response starts.
    pub async fn sync(&mut self) -> Result<(), QgaError> {
        self.responded = None;

        let id = sync_id();
        let time_limit = self.sync_timeout;
        let command = json!({"execute": "guest-sync-delimited", "arguments": {"id": id}});
        // The 0xFF byte makes the agent discard a partial command.
        let line = [b"\xff", command.to_string().as_bytes(), b"\n"].concat();

        let exchange = async {
            self.stream.write_all(&line).await.map_err(|_| QgaError::NoResponse)?;
            // Whatever precedes the response with this id is left over from an earlier session.
            loop {
                let line = self.line().await?;
                let Some(mark) = line.iter().rposition(|byte| *byte == 0xff) else { continue };
                let response: Value = serde_json::from_slice(&line[mark + 1..]).unwrap_or_default();
                if response["return"] == id {
                    return Ok(());
                }
            }
        };
        tokio::time::timeout(time_limit, exchange).await.unwrap_or(Err(QgaError::NoResponse))
    }

    /// Runs a command. Call [`Self::sync`] first, unless [`Self::is_in_series`]. After a
    /// `NoResponse` error the connection is unusable.
    pub async fn call(&mut self, command: &str, arguments: Value) -> Result<Value, QgaError> {
        self.call_within(command, arguments, CALL_TIMEOUT).await
    }

    /// Like [`Self::call`], with another limit for the response.
    pub async fn call_within(
        &mut self,
        command: &str,
        arguments: Value,
        time_limit: Duration,
    ) -> Result<Value, QgaError> {
        self.send(command, arguments).await?;
        let response = tokio::time::timeout(time_limit, self.line());
        let line = response.await.unwrap_or(Err(QgaError::NoResponse))?;
        self.responded = Some(Instant::now());
        read_response(command, &line)
    }

    /// Sends a command that has a response only on failure.
    pub async fn send(&mut self, command: &str, arguments: Value) -> Result<(), QgaError> {
        self.responded = None;
        let mut message = json!({"execute": command});
        if !arguments.is_null() {
            message["arguments"] = arguments;
        }

        let line = format!("{message}\n");
        let written = tokio::time::timeout(CALL_TIMEOUT, self.stream.write_all(line.as_bytes()));
        match written.await {
            Ok(Ok(())) => Ok(()),
            _ => Err(QgaError::NoResponse),
        }
    }

    async fn line(&mut self) -> Result<BytesMut, QgaError> {
        // A long line arrives in thousands of reads, so only new bytes are searched for its end.
        let mut searched = 0;
        loop {
            if self.buffer[searched..].contains(&b'\n')
                && let Some(line) = take_line(&mut self.buffer)
            {
                return Ok(line);
            }
            searched = self.buffer.len();

            if self.buffer.len() > LINE_MAX {
                return Err(QgaError::NoResponse);
            }
            match self.stream.read_buf(&mut self.buffer).await {
                Ok(1..) => {}
                _ => return Err(QgaError::NoResponse),
            }
        }
    }
}

/// A sync id that differs from those of earlier sessions. It fits a double, because some agents
/// parse numbers as doubles.
fn sync_id() -> u64 {
    Uuid::now_v7().as_u64_pair().1 & ((1 << 53) - 1)
}

fn read_response(command: &str, line: &[u8]) -> Result<Value, QgaError> {
    let Ok(Value::Object(mut fields)) = serde_json::from_slice(line) else {
        return Err(QgaError::NoResponse);
    };
    if let Some(value) = fields.remove("return") {
        return Ok(value);
    }

    let error = fields.remove("error").unwrap_or_default();
    // Older agents report a disabled command as a generic error.
    let is_disabled = error["desc"].as_str().is_some_and(error_text::is_disabled);
    if error["class"] == "CommandNotFound" || is_disabled {
        return Err(QgaError::Unknown(command.to_owned()));
    }
    Err(QgaError::Refused(error["desc"].as_str().unwrap_or("no reason given").to_owned()))
}

#[cfg(test)]
mod tests;
