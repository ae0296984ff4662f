//! What the leader does for the cluster, and no one else.
//!
//! ```text
//!  lead ─▶ for each term ─┬─▶ control_loop: commits what planners want
//!                         ├─▶ leases: answers nodes, and says which of them are there
//!                         ├─▶ meters: counts what projects use
//!                         └─▶ steward: makes those members and voters who should be
//! ```
//!
//! Decisions are `control`'s. Clocks, and the way from a node to its leader, are given from outside: the daemon and
//! simulated clusters run the same code.

pub mod control_loop;
mod leases;
mod meters;
mod steward;
mod term;

pub use leases::{Clocks, Leases, Told};
pub use steward::listens_to;
pub use term::lead;
