//! Services that run only on the Raft leader.
//!
//! ```text
//!  lead ─▶ for each term ─┬─▶ control_loop: commits the planners' plans
//!                         ├─▶ leases: grants node leases and records node health
//!                         ├─▶ meters: records the resource usage of projects
//!                         └─▶ steward: reconciles Raft members and voters
//! ```
//!
//! The `control` crate makes the decisions. Clocks and the transport to the leader are injected, so
//! the daemon and simulated clusters run the same code.

pub mod control_loop;
mod leases;
mod meters;
mod steward;
mod term;

pub use leases::{Clocks, Leases, Told};
pub use steward::listens_to;
pub use term::lead;
