//! The privileged side of a load balancer, which runs in the daemon.

pub mod firewall;
pub(crate) mod instance;
pub mod neighbours;
pub mod process;
mod sockets;
