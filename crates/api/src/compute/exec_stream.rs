//! Streamed `exec` over a WebSocket. [`novacron_model::compute::guest_access`] defines the frames.

use std::time::Duration;

use axum::extract::ws::{Message, WebSocket};
use axum::http::Method;
use axum::response::Response;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use novacron_model::compute::guest_access::{ExecControl, ExecEvent, ExecItem, INPUT_WINDOW};
use novacron_model::{Code, Error, Object, Result, Vm};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::time::timeout;

use super::consoles::{Upgrade, close_frame, websocket};
use super::guests::on_guest;
use crate::auth::stream_expiry;
use crate::forward::Owner;
use crate::operation::{Operation, Schema};
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;
use crate::state::Api;

/// Largest frame that a client may send.
const FRAME_MAX: usize = 1 << 20;
/// How long a client may take to send `start`, and to confirm the close.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
const SIGNAL_MAX: u8 = 64;

type ToClient = SplitSink<WebSocket, Message>;
type FromClient = SplitStream<WebSocket>;

const PROTOCOL: &str = "A WebSocket. Text frames are JSON objects with a `type`. The client \
    sends `start` (`argv`, `env`, `user`, and `timeout` and `idle_timeout` in seconds), then \
    binary frames of input, `eof` and `signal` (`number`). The server sends `started`, binary \
    frames of output whose first byte is 1 for stdout or 2 for stderr, `ack` (`frames`) for input \
    that was taken, and finally `exit` (`code`) or `error` (`error`). Keep at most 16 input frames \
    unacknowledged. A disconnect sends SIGHUP to the program.";

pub(crate) fn operations() -> Vec<Operation> {
    let summary = "Runs a program in a Linux guest, with streamed input and output.";
    vec![
        on_guest(Method::GET, "exec", "vm:exec")
            .doc("guests", "open_exec", summary)
            .describe(PROTOCOL)
            .forwarded_to(Owner::Vm)
            .audited("vm.exec")
            .problems(&[426])
            .response(101, "The WebSocket is open.")
            .served_by(open)
            .graphql_url_on(&Schema::object::<Vm>()),
    ]
}

async fn open(call: RequestContext, upgrade: Upgrade) -> ApiResult<Response> {
    let vm = call.find::<Vm>()?;
    Ok(websocket(upgrade)?.max_message_size(FRAME_MAX).on_upgrade(move |socket| async move {
        let (mut to_client, mut from_client) = socket.split();
        let last_message = tokio::select! {
            result = serve(&call.api, &vm, &mut to_client, &mut from_client) => match result {
                Ok(()) => Message::Close(None),
                Err(error) => frame(ExecItem::Event(ExecEvent::Error { error })),
            },
            ended = stream_expiry::ended(call.api.clone(), call.caller.clone()) => {
                Message::Close(Some(close_frame(ended)))
            }
        };

        // The client may have gone.
        let _ = timeout(CLIENT_TIMEOUT, to_client.send(last_message)).await;

        // Closing a socket with unread input resets it, which would discard the last output.
        let drain = async { while let Some(Ok(_)) = from_client.next().await {} };
        let _ = timeout(CLIENT_TIMEOUT, drain).await;
    }))
}

/// Starts the program that the first message names, and relays its input and output.
async fn serve(
    api: &Api,
    vm: &Object<Vm>,
    to_client: &mut ToClient,
    from_client: &mut FromClient,
) -> Result<()> {
    let program = match timeout(CLIENT_TIMEOUT, from_client.next()).await {
        Ok(Some(Ok(Message::Text(text)))) => Some(parse_control(&text)?),
        _ => None,
    };
    let Some(ExecControl::Start(program)) = program else {
        return Err(Error::new(Code::Invalid, "the first message must be `start`"));
    };
    program.validate()?;

    let (stdin, stdin_receiver) = mpsc::channel(INPUT_WINDOW);
    let (signals, signal_receiver) = mpsc::channel(8);
    // Declared before `items` and so dropped after it: a disconnect is not an end of the input.
    let mut stdin = Some(stdin);
    let mut items = api.agents.exec_stream(vm, program, stdin_receiver, signal_receiver).await?;

    tokio::select! {
        () = send_output(&mut items, to_client) => Ok(()),
        result = receive_input(from_client, &mut stdin, &signals) => result,
    }
}

async fn send_output(items: &mut Receiver<ExecItem>, to_client: &mut ToClient) {
    let mut next = Some(ExecItem::Event(ExecEvent::Started));
    while let Some(item) = next {
        if to_client.send(frame(item)).await.is_err() {
            return;
        }
        next = items.recv().await;
    }
}

/// Passes the client's input and signals to the program. Returns when the client disconnects. Input
/// for a program that has exited is discarded.
async fn receive_input(
    from_client: &mut FromClient,
    stdin: &mut Option<Sender<Vec<u8>>>,
    signals: &Sender<u8>,
) -> Result<()> {
    while let Some(Ok(message)) = from_client.next().await {
        match message {
            Message::Binary(bytes) => {
                let Some(sender) = stdin.as_ref() else {
                    return Err(Error::new(Code::Invalid, "input was sent after `eof`"));
                };
                let _ = sender.send(bytes.into()).await;
            }
            Message::Text(text) => match parse_control(&text)? {
                ExecControl::Eof => *stdin = None,
                ExecControl::Signal { number: number @ 1..=SIGNAL_MAX } => {
                    let _ = signals.send(number).await;
                }
                ExecControl::Signal { .. } | ExecControl::Start(_) => {
                    let message = "expected `eof`, or `signal` with a number from 1 to 64";
                    return Err(Error::new(Code::Invalid, message));
                }
            },
            Message::Close(_) => break,
            Message::Ping(_) | Message::Pong(_) => {}
        }
    }
    Ok(())
}

fn parse_control(text: &str) -> Result<ExecControl> {
    serde_json::from_str(text)
        .map_err(|error| Error::new(Code::Invalid, format!("invalid exec message: {error}")))
}

fn frame(item: ExecItem) -> Message {
    match item {
        ExecItem::Output(stream, mut bytes) => {
            bytes.insert(0, stream);
            Message::Binary(bytes.into())
        }
        ExecItem::Event(event) => Message::Text(serde_json::json!(event).to_string().into()),
    }
}
