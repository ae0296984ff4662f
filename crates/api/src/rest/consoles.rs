//! Serial consoles and screens: WebSockets with binary frames, and the tickets that open them.

use std::sync::Arc;

use axum::Json;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures::{SinkExt, StreamExt};
use novacron_model::request::{GuestStream, Ticket, TicketRequest};
use novacron_model::{Code, Error};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::context::RequestContext;
use super::guests::vm;
use super::payload::Payload;
use crate::auth::Caller;
use crate::auth::stream_expiry::{self, Ended};
use crate::entropy;
use crate::gateway::Duplex;
use crate::problem::{ApiError, ApiResult};
use crate::resource::{Target, body};
use crate::state::Api;

const REPLAY: u64 = 64 << 10;
const REPLAY_MAX: u64 = 1 << 20;
/// Largest frame that a client may send.
const FRAME_MAX: usize = 1 << 20;

/// RFC 6455 close code: the server is going away and the client may reconnect.
const GOING_AWAY: u16 = 1001;
/// The equivalent of HTTP 401 in RFC 6455's application range; GraphQL over WebSocket uses the same
/// code.
const UNAUTHENTICATED: u16 = 4401;

pub(super) type Upgrade = Result<WebSocketUpgrade, WebSocketUpgradeRejection>;

pub async fn ticket(call: RequestContext, payload: Payload) -> ApiResult<Response> {
    call.params(&[])?;
    let ticket = create_ticket(&call.api, &call.caller, call.target(), payload.required()?)?;
    Ok((StatusCode::CREATED, Json(ticket)).into_response())
}

/// Creates a ticket; `body` is a [`TicketRequest`].
pub fn create_ticket(
    api: &Api,
    caller: &Caller,
    target: Target<'_>,
    body: Value,
) -> ApiResult<Ticket> {
    let TicketRequest { stream } = body::strict(body)?;
    vm(api, target)?;
    let stream = match stream {
        GuestStream::Serial => "serial",
        GuestStream::Screen => "screen",
    };
    let project = target.project.unwrap_or_default();
    let path = format!("/v1/projects/{project}/vms/{}/{stream}", target.name);
    let (ticket, expires) = api.tickets.issue(caller, &path, entropy::now())?;
    let url = format!("{path}?ticket={ticket}");
    Ok(Ticket { ticket, url, expires })
}

pub async fn serial(call: RequestContext, upgrade: Upgrade) -> ApiResult<Response> {
    let params = call.params(&["replay", "ticket"])?;
    let replay = params.number("replay", 0..=REPLAY_MAX)?.unwrap_or(REPLAY);
    let vm = vm(&call.api, call.target())?;
    let upgrade = websocket(upgrade)?;
    let stream = call.api.gateway.serial(&vm, replay).await?;
    Ok(open(upgrade, call, stream))
}

pub async fn screen(call: RequestContext, upgrade: Upgrade) -> ApiResult<Response> {
    call.params(&["ticket"])?;
    let vm = vm(&call.api, call.target())?;
    let upgrade = websocket(upgrade)?;
    let stream = call.api.gateway.screen(&vm).await?;
    Ok(open(upgrade, call, stream))
}

pub(super) fn websocket(upgrade: Upgrade) -> ApiResult<WebSocketUpgrade> {
    upgrade.map_err(|_| {
        let error = Error::new(Code::Invalid, "only WebSockets are served here");
        ApiError::new(StatusCode::UPGRADE_REQUIRED, error)
    })
}

fn open(upgrade: WebSocketUpgrade, call: RequestContext, stream: Box<dyn Duplex>) -> Response {
    upgrade
        .protocols(["binary"])
        .max_message_size(FRAME_MAX)
        .on_upgrade(move |socket| bridge(socket, call.api, call.caller, stream))
}

/// Copies bytes in both directions until either side closes or the caller's credential becomes
/// invalid.
async fn bridge(socket: WebSocket, api: Arc<Api>, caller: Caller, stream: Box<dyn Duplex>) {
    let (mut to_client, mut from_client) = socket.split();
    let (mut from_guest, mut to_guest) = tokio::io::split(stream);
    let outward = async {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(count @ 1..) = from_guest.read(&mut buffer).await {
            let bytes = bytes::Bytes::copy_from_slice(&buffer[..count]);
            if to_client.send(Message::Binary(bytes)).await.is_err() {
                return;
            }
        }
    };
    let inward = async {
        while let Some(Ok(message)) = from_client.next().await {
            let bytes = match message {
                Message::Binary(bytes) => bytes,
                Message::Text(text) => text.into(),
                Message::Close(_) => return,
                Message::Ping(_) | Message::Pong(_) => continue,
            };
            if to_guest.write_all(&bytes).await.is_err() || to_guest.flush().await.is_err() {
                return;
            }
        }
    };
    let frame = tokio::select! {
        () = outward => None,
        () = inward => None,
        ended = stream_expiry::ended(api, caller) => Some(close_frame(ended)),
    };
    // Both halves are dropped first if the client has gone; a failed close changes nothing.
    let _ = to_client.send(Message::Close(frame)).await;
}

pub(super) fn close_frame(ended: Ended) -> CloseFrame {
    let (code, reason) = match ended {
        Ended::Closing => (GOING_AWAY, "the server is shutting down"),
        Ended::Expired => (UNAUTHENTICATED, "the token has expired"),
        Ended::Revoked => (UNAUTHENTICATED, "the token was revoked"),
        Ended::Changed => (GOING_AWAY, "your permissions have changed"),
    };
    CloseFrame { code, reason: reason.into() }
}
