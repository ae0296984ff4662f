//! The load balancer's data plane. It knows addresses and ports, and neither the store nor VMs.
//!
//! ```text
//!  daemon: Instance ── control socket: Config, listening sockets ──▶ proxy process: serve
//!             └─ nftables, neighbour table, ACME                 ◀── Status
//! ```
//!
//! Each load balancer has its own unprivileged process. The daemon binds the sockets and keeps a
//! copy, so connections queue in the kernel while a process is replaced.

pub mod acme;
pub mod certificate;
pub mod config;
mod control;
pub mod host;
mod server;
pub mod status;

pub use config::Config;
pub use host::instance::{Instance, Launcher};
pub use server::serve;
pub use status::Status;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configuration cannot be used. The previous one stays in effect.
    #[error("{0}")]
    Refused(String),
    /// The proxy process cannot be started or does not respond.
    #[error("the proxy is unavailable: {0}")]
    Unavailable(#[from] std::io::Error),
}

/// Milliseconds since the Unix epoch.
fn unix_millis() -> i64 {
    let elapsed = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX)
}
