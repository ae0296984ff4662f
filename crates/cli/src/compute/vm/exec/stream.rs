//! The client of a streamed `exec`.

use futures::{SinkExt, StreamExt};
use novacron_model::Code;
use novacron_model::compute::guest_access::{ExecControl, ExecEvent, ExecStart, INPUT_WINDOW};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::Receiver;
use tokio_tungstenite::tungstenite::Message;

use crate::compute::vm::NOUN;
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::websocket::{CloseReason, Socket, failure};

/// A program that runs in a guest. Dropping it sends `SIGHUP` to the program.
pub struct RemoteProgram(Socket);

impl RemoteProgram {
    /// Starts a program. `None` means that nothing was started, because the server, the node or the
    /// guest cannot stream.
    pub async fn start(session: &Session, vm: &str, program: ExecStart) -> Result<Option<Self>> {
        let path = NOUN.path(&session.project, vm) + "/exec";
        // An older server rejects the handshake. Any other cause also fails the next request.
        let Ok(mut socket) = crate::websocket::open(&session.client, &path).await else {
            return Ok(None);
        };
        socket.send(control(&ExecControl::Start(program))).await.map_err(failure)?;
        loop {
            let message = socket.next().await.ok_or_else(|| closed(&CloseReason::silent()))?;
            match event(message.map_err(failure)?)? {
                Some(ExecEvent::Started) => return Ok(Some(Self(socket))),
                Some(ExecEvent::Error { error }) if error.code == Code::Unsupported => {
                    return Ok(None);
                }
                Some(ExecEvent::Error { error }) => return Err(error.into()),
                _ => {}
            }
        }
    }

    /// Relays input, signals and output until the program exits, and returns its exit code.
    /// `output` receives the stream's number and its bytes.
    pub async fn relay(
        self,
        mut input: Receiver<Result<Vec<u8>>>,
        mut signals: Receiver<u8>,
        mut output: impl AsyncFnMut(u8, Vec<u8>) -> Result<()>,
    ) -> Result<i32> {
        let (mut to_guest, mut from_guest) = self.0.split();
        // Each frame of input takes a permit, which the server's acknowledgement returns.
        let window = Semaphore::new(INPUT_WINDOW);

        let send = async {
            let mut is_open = true;
            loop {
                let next_input = async { (window.acquire().await, input.recv().await) };
                let message = tokio::select! {
                    Some(number) = signals.recv() => control(&ExecControl::Signal { number }),
                    (Ok(permit), bytes) = next_input, if is_open => {
                        permit.forget();
                        is_open = bytes.is_some();
                        match bytes {
                            Some(Ok(bytes)) => Message::binary(bytes),
                            Some(Err(failure)) => return Some(failure),
                            None => control(&ExecControl::Eof),
                        }
                    }
                    else => return None,
                };

                // The receiving side reports why the connection closed.
                to_guest.send(message).await.ok()?;
            }
        };

        let receive = async {
            while let Some(message) = from_guest.next().await {
                let message = message.map_err(failure)?;
                if let Message::Binary(frame) = &message
                    && let Some((stream, bytes)) = frame.split_first()
                {
                    output(*stream, bytes.to_vec()).await?;
                }

                match event(message)? {
                    Some(ExecEvent::Ack { frames }) => window.add_permits(frames.min(INPUT_WINDOW)),
                    Some(ExecEvent::Exit { code }) => return Ok(code),
                    Some(ExecEvent::Error { error }) => return Err(Failure::from(error)),
                    Some(ExecEvent::Started) | None => {}
                }
            }
            Err(closed(&CloseReason::silent()))
        };

        tokio::select! {
            Some(failure) = send => Err(failure),
            result = receive => result,
        }
    }
}

fn control(control: &ExecControl) -> Message {
    Message::text(json!(control).to_string())
}

/// The event in a frame. Events of a newer server are ignored.
fn event(message: Message) -> Result<Option<ExecEvent>> {
    match message {
        Message::Text(text) => Ok(serde_json::from_str(&text).ok()),
        Message::Close(frame) => Err(closed(&CloseReason::of(frame))),
        _ => Ok(None),
    }
}

fn closed(reason: &CloseReason) -> Failure {
    match reason.read_message("the connection to the program") {
        Ok(message) => Failure::unreachable(message).hint("its output may be incomplete"),
        Err(failure) => failure,
    }
}
