//! Whole clusters in one process: agents with simulated guests and pools on one store.
//!
//! Used by `--sim`, for console and CLI development, and by tests that need many nodes or injected
//! faults. Everything above the drivers is production code: the same store, admission, planners and
//! agents. State that survives a daemon's exit (guests, files) lives in [`SimNode`], so an agent
//! can be killed and another started on the same node.

mod cluster;
mod drbd;
mod fixtures;
mod network;
mod planners;
mod pool;
mod user;
mod watchdog;

pub use cluster::{Options, SimCluster, SimNode, SystemClock, start};
pub use drbd::SimDrbd;
pub use fixtures::fixtures;
pub use network::SimPeerNetwork;
pub use planners::run_planners;
pub use pool::{SharedPools, SimPools};
pub use user::SimUser;
pub use watchdog::SimWatchdog;
