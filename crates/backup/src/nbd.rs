//! The Network Block Device protocol: a client for the disks and dirty bitmaps of QEMU, and a
//! read-only server. Both use fixed newstyle negotiation, without TLS or extended headers.

mod client;
mod client_handshake;
mod disk_server;
mod protocol;
mod replies;
mod server;
mod server_handshake;

pub use client::NbdClient;
pub use disk_server::{DiskServerConfig, serve_until_idle};
pub use server::{serve, serve_unix};
