//! The Network Block Device protocol: a client that reads disks and dirty bitmaps from QEMU, and a
//! read-only server. Both use fixed newstyle negotiation, without TLS or extended headers.

mod client;
mod client_handshake;
mod protocol;
mod replies;
mod server;
mod server_handshake;

pub use client::NbdClient;
pub use server::{serve, serve_unix};
