//! `screen`: proxies the guest's RFB (VNC) screen to a local TCP port or unix socket.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use futures::{SinkExt, StreamExt};
use novacron_base::task::spawn;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UnixListener};
use tokio_tungstenite::tungstenite::Message;

use super::{NOUN, peer};
use crate::failure::{Failure, Result};
use crate::output;
use crate::session::Session;
use crate::signals::Signals;
use crate::transport::Stream;
use crate::websocket::{CloseReason, Socket};

#[derive(Debug, Clone, Args)]
pub struct ScreenArgs {
    /// Name of the VM
    #[arg(value_name = "VM")]
    name: String,
    /// Loopback address to listen on; port 0 picks a free port
    #[arg(long, value_name = "ADDR:PORT", default_value = "127.0.0.1:0")]
    listen: SocketAddr,
    /// Listen on a unix socket that only you can open, instead of a port
    #[arg(long, value_name = "PATH", conflicts_with = "listen")]
    socket: Option<PathBuf>,
}

/// The number of SIGINT, which Ctrl-C sends.
const INTERRUPT: u8 = 2;

/// Serves viewers until Ctrl-C.
pub async fn screen(session: &Session, args: &ScreenArgs) -> Result<()> {
    let path = NOUN.path(&session.project, &args.name) + "/screen";
    // Connect once now, so that an error reaches the user rather than a viewer.
    drop(crate::websocket::open(&session.client, &path).await?);

    let display_name = NOUN.display_name(&args.name);
    let mut signals = Signals::watch()?;
    tokio::select! {
        end = async {
            match &args.socket {
                Some(socket) => serve_socket(session, &path, socket, &display_name).await,
                None => serve_port(session, &path, args.listen, &display_name).await,
            }
        } => end,
        number = signals.next() => match number {
            INTERRUPT => Ok(()),
            number => Err(Failure::signalled(number)),
        },
    }
}

/// Serves this user's viewers on a loopback port.
async fn serve_port(
    session: &Session,
    path: &str,
    listen: SocketAddr,
    display_name: &str,
) -> Result<()> {
    if !listen.ip().is_loopback() {
        return Err(Failure::usage(format!(
            "{listen} is not a loopback address, and VNC has no password here"
        ))
        .hint("listen on 127.0.0.1 and reach it through an SSH port forward"));
    }

    let listener = TcpListener::bind(listen).await?;
    let address = listener.local_addr()?;
    announce(
        display_name,
        &address.to_string(),
        &format!("vncviewer {}::{}", address.ip(), address.port()),
    )?;

    loop {
        let (viewer, from) = listener.accept().await?;
        // Every local user can reach the port, and no password protects it.
        if !peer::is_own_user(from, address) {
            output::note(format!("refused {from}: it belongs to another user"));
            continue;
        }
        serve(session, path, viewer).await;
    }
}

async fn serve_socket(
    session: &Session,
    path: &str,
    socket: &PathBuf,
    display_name: &str,
) -> Result<()> {
    let mask = rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o177));
    let listener = UnixListener::bind(socket);
    rustix::process::umask(mask);
    let listener =
        listener.map_err(|error| Failure::failed(format!("{}: {error}", socket.display())))?;
    let _guard = SocketFileGuard(socket.clone());
    let shown = socket.display().to_string();
    announce(display_name, &shown, &format!("vncviewer {shown}"))?;
    loop {
        let (viewer, _) = listener.accept().await?;
        serve(session, path, viewer).await;
    }
}

/// Removes the socket file on drop.
struct SocketFileGuard(PathBuf);

impl Drop for SocketFileGuard {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

fn announce(display_name: &str, address: &str, command: &str) -> Result<()> {
    output::note(format!(
        "serving the screen of {display_name} over VNC until Ctrl-C; for example:\n  {command}\n\
         `novacron web` shows it in a browser"
    ));
    output::line(address)
}

async fn serve(session: &Session, path: &str, viewer: impl Stream + 'static) {
    match crate::websocket::open(&session.client, path).await {
        Ok(guest) => drop(spawn(relay(viewer, guest))),
        Err(failure) => output::note(failure.to_string()),
    }
}

/// Relays data until either side closes, then closes the other.
async fn relay(viewer: impl Stream, guest: Socket) {
    let (mut viewer_in, mut viewer_out) = tokio::io::split(viewer);
    let (mut guest_out, mut guest_in) = guest.split();

    let to_guest = async {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(count @ 1..) = viewer_in.read(&mut buffer).await {
            let message = Message::binary(buffer[..count].to_vec());
            if guest_out.send(message).await.is_err() {
                return;
            }
        }
    };

    let to_viewer = async {
        while let Some(Ok(message)) = guest_in.next().await {
            let written = match message {
                Message::Binary(bytes) => viewer_out.write_all(&bytes).await,
                Message::Close(frame) => {
                    let suffix = CloseReason::of(frame).suffix;
                    if !suffix.is_empty() {
                        output::note(format!("the screen was closed{suffix}"));
                    }
                    return;
                }
                _ => Ok(()),
            };
            if written.is_err() {
                return;
            }
        }
    };

    tokio::select! {
        () = to_guest => {}
        () = to_viewer => {}
    }
}
