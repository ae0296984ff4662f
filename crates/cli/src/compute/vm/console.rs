//! `console`: attaches the user's terminal to the guest's serial console.
//!
//! ```text
//!  keys ──▶ until Ctrl-] ──▶ WebSocket ──▶ guest
//!  screen ◀── replay, then live ◀── WebSocket ◀── guest
//! ```
//!
//! Without a terminal (in a pipe), all bytes pass through and there is no detach key. The command
//! then exits when the console closes or on a signal.

use clap::Args;
use futures::{SinkExt, StreamExt};
use novacron_model::Bytes;
use tokio_tungstenite::tungstenite::{Error, Message};

use super::NOUN;
use super::terminal::{RawModeGuard, keyboard};
use crate::args::typed;
use crate::client::path::query;
use crate::failure::{Failure, Result};
use crate::output;
use crate::session::Session;
use crate::signals::Signals;
use crate::websocket::{CloseReason, Socket, failure};

/// Ctrl-]
const DETACH_KEY: u8 = 0x1d;

#[derive(Debug, Clone, Args)]
pub struct ConsoleArgs {
    /// Name of the VM
    #[arg(value_name = "VM")]
    name: String,
    /// Replay up to this much earlier console output
    #[arg(long, value_name = "SIZE", default_value = "64KiB", value_parser = typed::<Bytes>)]
    replay: Bytes,
}

pub async fn console(session: &Session, args: &ConsoleArgs) -> Result<()> {
    let replay = args.replay.0.to_string();
    let path = NOUN.path(&session.project, &args.name) + "/serial" + &query([("replay", &*replay)]);
    let socket = crate::websocket::open(&session.client, &path).await?;

    let mut signals = Signals::watch()?;
    let raw = RawModeGuard::enter()?;
    let detach_hint = if raw.is_some() { "; Ctrl-] detaches" } else { "" };
    output::note(format!("serial console of {}{detach_hint}\r", NOUN.display_name(&args.name)));
    let end = relay(socket, raw.is_some(), &mut signals).await;
    drop(raw);

    match end? {
        End::Detached => output::note(format!("\ndetached from {}", NOUN.display_name(&args.name))),
        End::Closed(close_reason) => {
            output::note(format!("\n{}", close_reason.read_message("the console")?));
        }
        End::Signal(number) => return Err(Failure::signalled(number)),
    }
    Ok(())
}

enum End {
    Detached,
    /// The server closed the connection.
    Closed(CloseReason),
    Signal(u8),
}

/// Relays keys and output until the user detaches, the server closes or a signal arrives.
async fn relay(mut socket: Socket, detach_key: bool, signals: &mut Signals) -> Result<End> {
    let mut keys = keyboard();
    let mut has_input = true;

    loop {
        tokio::select! {
            message = socket.next() => match message {
                Some(Ok(Message::Binary(bytes))) => output::bytes(&bytes)?,
                Some(Ok(Message::Text(text))) => output::bytes(text.as_bytes())?,
                Some(Ok(Message::Close(frame))) => return Ok(End::Closed(CloseReason::of(frame))),
                Some(Ok(_)) => {}
                None | Some(Err(Error::ConnectionClosed)) => return Ok(End::Closed(CloseReason::silent())),
                Some(Err(error)) => return Err(failure(error)),
            },
            typed = keys.recv(), if has_input => match typed {
                // The guest's output is still shown after the end of stdin.
                None => has_input = false,
                Some(bytes) => {
                    let (send, detach) = split_at_detach(&bytes, detach_key);
                    if !send.is_empty() {
                        socket.send(Message::binary(send.to_vec())).await.map_err(failure)?;
                    }
                    if detach {
                        // A courtesy only: the connection closes when the process exits.
                        let _ = socket.close(None).await;
                        return Ok(End::Detached);
                    }
                }
            },
            number = signals.next() => return Ok(End::Signal(number)),
        }
    }
}

/// Splits input at the detach key. Returns the bytes for the guest and whether the user detached.
fn split_at_detach(bytes: &[u8], detach_key: bool) -> (&[u8], bool) {
    match bytes.iter().position(|byte| detach_key && *byte == DETACH_KEY) {
        Some(end) => (&bytes[..end], true),
        None => (bytes, false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_before_the_detach_key_is_sent() {
        assert_eq!(split_at_detach(b"ls\r\x1drest", true), (b"ls\r".as_slice(), true));
        assert_eq!(split_at_detach(b"ls\r", true), (b"ls\r".as_slice(), false));
        assert_eq!(split_at_detach(b"\x1d\x00\xff", false), (b"\x1d\x00\xff".as_slice(), false));
    }
}
