//! Services that run only on the Raft leader.
//!
//! ```text
//!  lead ─▶ for each term ─┬─▶ control_loop: commits the planners' plans
//!                         ├─▶ leases: grants node leases and records node health
//!                         ├─▶ meters: records the resource usage of projects
//!                         └─▶ membership: reconciles Raft members and voters
//! ```
//!
//! The `control` crate makes the decisions. Clocks and the transport to the leader are injected, so
//! the daemon and simulated clusters run the same code.

mod autoscaler;
pub mod control_loop;
mod leases;
mod membership;
mod meters;
mod term;

pub use autoscaler::Autoscaler;
pub use leases::{Clocks, LeaseResponse, Leases};
pub use membership::accepts_raft_from;
pub use term::lead;
