//! Reports the server's state to the service manager, like `sd_notify(3)`, if `NOTIFY_SOCKET` is
//! set.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Reports that the server is accepting requests.
pub fn ready() {
    notify_state("READY=1");
}

pub fn stopping() {
    notify_state("STOPPING=1");
}

fn notify_state(state: &str) {
    let Ok(name) = std::env::var("NOTIFY_SOCKET") else { return };
    if let Err(error) = send(&name, state) {
        tracing::warn!(%error, "failed to notify the service manager: {state}");
    }
}

fn send(name: &str, state: &str) -> io::Result<()> {
    let address = match name.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}
