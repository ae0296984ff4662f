//! Serial consoles and screens: WebSockets with binary frames, and the tickets that open them.

use std::sync::Arc;

use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use futures::{SinkExt, StreamExt};
use novacron_model::request::{GuestStream, Ticket, TicketRequest};
use novacron_model::{Code, Error, Vm};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::guests::on_guest;
use crate::agents::Duplex;
use crate::auth::Caller;
use crate::auth::stream_expiry::{self, Ended};
use crate::entropy;
use crate::forward::Owner;
use crate::operation::{Operation, Param, Schema};
use crate::problem::{ApiError, ApiResult};
use crate::rest::context::RequestContext;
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

pub(crate) fn operations() -> Vec<Operation> {
    let socket = |stream: &str, summary| {
        on_guest(Method::GET, stream, "vm:console")
            .doc("guests", format!("open_{stream}"), summary)
            .describe("A WebSocket with binary frames. A ticket replaces other credentials.")
            .param(Param::text("ticket", "From `tickets`."))
            .forwarded_to(Owner::Vm)
            .problems(&[426])
            .response(101, "The WebSocket is open.")
            .graphql_url_on(&Schema::object::<Vm>())
    };
    let replay = "Bytes of earlier output to send first. Default: 65536.";
    let ticket = "Creates a ticket that opens one WebSocket within 30 seconds.";

    vec![
        on_guest(Method::POST, "tickets", "vm:console")
            .doc("guests", "create_ticket", ticket)
            .returns(201, "The ticket.", create_ticket)
            .graphql_mutation("createTicket"),
        socket("serial", "Opens the serial console.")
            .param(Param::integer("replay", 0..=REPLAY_MAX, replay))
            .audited("vm.serial")
            .served_by(serial),
        socket("screen", "Opens the graphical console (RFB).")
            .audited("vm.screen")
            .served_by(screen),
    ]
}

async fn create_ticket(call: RequestContext, request: TicketRequest) -> ApiResult<Ticket> {
    call.find::<Vm>()?;

    let stream = match request.stream {
        GuestStream::Serial => "serial",
        GuestStream::Screen => "screen",
    };
    let project = call.project().unwrap_or_default();
    let path = format!("/v1/projects/{project}/vms/{}/{stream}", call.name);

    let (ticket, expires) = call.api.tickets.issue(&call.caller, &path, entropy::now())?;
    let url = format!("{path}?ticket={ticket}");
    Ok(Ticket { ticket, url, expires })
}

async fn serial(call: RequestContext, upgrade: Upgrade) -> ApiResult<Response> {
    let replay = call.params.number("replay").unwrap_or(REPLAY);
    let vm = call.find::<Vm>()?;
    let upgrade = websocket(upgrade)?;
    let stream = call.api.agents.serial(&vm, replay).await?;
    Ok(open(upgrade, call, stream))
}

async fn screen(call: RequestContext, upgrade: Upgrade) -> ApiResult<Response> {
    let vm = call.find::<Vm>()?;
    let upgrade = websocket(upgrade)?;
    let stream = call.api.agents.screen(&vm).await?;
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

    let copy_output = async {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(count @ 1..) = from_guest.read(&mut buffer).await {
            let bytes = bytes::Bytes::copy_from_slice(&buffer[..count]);
            if to_client.send(Message::Binary(bytes)).await.is_err() {
                return;
            }
        }
    };

    let copy_input = async {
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
        () = copy_output => None,
        () = copy_input => None,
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
