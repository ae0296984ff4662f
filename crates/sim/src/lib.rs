//! Whole clusters in one process: agents with simulated guests and pools on one store.
//!
//! Used by `--sim`, for console and CLI development, and by tests that need many nodes or injected
//! faults. Everything above the drivers is production code: the same store, admission, planners and
//! agents. State that survives a daemon's exit (guests, files) lives in [`SimNode`], so an agent
//! can be killed and another started on the same node.

mod cluster;
mod fixtures;
mod hand;
mod keeper;
mod neighbours;
mod planners;
mod pool;

pub use cluster::{Options, SimCluster, SimNode, SystemClock, start};
pub use fixtures::fixtures;
pub use hand::Hand;
pub use keeper::SimKeeper;
pub use neighbours::Neighbourhood;
pub use planners::run_planners;
pub use pool::{SharedPools, SimPools};
